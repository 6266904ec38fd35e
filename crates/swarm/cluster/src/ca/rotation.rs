//! Rotation of the root certificate (`docker swarm ca --rotate`).
//!
//! The old root CA cross-signs the new root CA, and the new CA signs all node certificates from then on. Nodes still
//! trust the old CA, and accept the new node certificates through the cross-signed certificate. When every node has a
//! new certificate, the new CA replaces the old CA, and nodes are told to trust the new CA. The rules are swarmkit's
//! (`manager/controlapi/ca_rotation.go`).

use std::time::Duration;

use rcgen::{KeyPair, PublicKeyData};
use skep_model::nodes::cluster::{Cluster, ClusterSpec, JoinTokens, RootCa, RootRotation};
use skep_model::nodes::node::Role;
use skep_model::{NodeId, Timestamp};

use super::certificate::{CaCertificate, check_chain};
use super::root::{NodeKey, Signer, root_digest};
use super::token::new_tokens;
use crate::error::{NodeError, Result};

/// swarmkit's `minRootExpiration`.
const MIN_ROOT_LIFE: Duration = Duration::from_secs(365 * 24 * 3600);

/// A root that the user provides, as PEM; both fields are empty if there is none.
#[derive(Clone, Default)]
pub struct RootRequest {
    pub cert_pem: String,
    pub key_pem: String,
}

impl std::fmt::Debug for RootRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RootRequest(..)")
    }
}

fn invalid<T>(text: impl ToString) -> Result<T> {
    Err(NodeError::Invalid(text.to_string()))
}

/// Turns an error in the user's certificate into a bad request.
fn of_user(error: NodeError) -> NodeError {
    match error {
        NodeError::Certificate(text) => NodeError::Invalid(text),
        other => other,
    }
}

/// Returns the root after an update to `spec` with this request, unchanged if the update does not concern it. If the
/// new root's key is not here, the caller has to check that an external CA has it.
pub fn next_root(cluster: &Cluster, spec: &ClusterSpec, request: &RootRequest, now: Timestamp) -> Result<RootCa> {
    let old = &cluster.root_ca;
    if !request.key_pem.is_empty() && request.cert_pem.is_empty() {
        return invalid("if a signing CA key is provided, the signing CA cert must also be provided");
    }
    if request.cert_pem.is_empty() {
        if old.last_forced_rotation == spec.force_rotate {
            return Ok(old.clone());
        }
        let fresh = Signer::create_root()?;
        return rotate(old, &CaCertificate::parse(&fresh.cert_pem)?, fresh.key_pem, spec.force_rotate);
    }
    let (wanted, key_pem) = read(request, now)?;
    let current = CaCertificate::parse(&old.cert_pem)?;
    if current.pem == wanted.pem {
        // Back to the current root, perhaps with its key in another place.
        return Ok(RootCa { key_pem, rotation: None, last_forced_rotation: spec.force_rotate, ..old.clone() });
    }
    if current.raw_key == wanted.raw_key {
        return invalid("Cannot update to a cert with an identical key");
    }
    match &old.rotation {
        Some(next) if next.cert_pem == wanted.pem => {
            let rotation = Some(RootRotation { key_pem, ..next.clone() });
            Ok(RootCa { rotation, last_forced_rotation: spec.force_rotate, ..old.clone() })
        }
        Some(_) | None => rotate(old, &wanted, key_pem, spec.force_rotate).map_err(of_user),
    }
}

/// Returns the root of a new swarm: the user's, or a fresh one.
pub fn first_root(request: &RootRequest, now: Timestamp) -> Result<RootCa> {
    let fresh = Signer::create_root()?;
    match (request.cert_pem.is_empty(), request.key_pem.is_empty()) {
        (true, true) => Ok(fresh),
        (false, false) => {
            let (wanted, key_pem) = read(request, now)?;
            // A test rotation proves that the root can issue certificates that nodes accept.
            rotate(&fresh, &wanted, key_pem.clone(), 0).map_err(of_user)?;
            Ok(RootCa { digest: root_digest(&wanted.pem), cert_pem: wanted.pem, key_pem, ..fresh })
        }
        _ => invalid("a new swarm needs both the signing CA cert and its key"),
    }
}

/// Checks the user's certificate and key. The key is empty if an external CA has it.
fn read(request: &RootRequest, now: Timestamp) -> Result<(CaCertificate, String)> {
    let wanted = CaCertificate::parse(&request.cert_pem).map_err(of_user)?;
    let key_pem = match request.key_pem.is_empty() {
        true => String::new(),
        false => {
            let key = KeyPair::from_pem(&request.key_pem)
                .map_err(|error| NodeError::Invalid(format!("could not parse the desired CA key: {error}")))?;
            if key.subject_public_key_info() != wanted.raw_key {
                return invalid("certificate key mismatch");
            }
            key.serialize_pem()
        }
    };
    if wanted.not_after < now.plus(MIN_ROOT_LIFE).0 / 1_000_000_000 {
        return invalid("CA certificate expires too soon");
    }
    Ok((wanted, key_pem))
}

fn rotate(old: &RootCa, new: &CaCertificate, key_pem: String, forced: u64) -> Result<RootCa> {
    if old.key_pem.is_empty() {
        return invalid(match key_pem.is_empty() {
            true => "rotating from one external CA to a different external CA is not supported",
            false => "rotating away from an external CA needs its key: give it with --ca-cert and --ca-key first",
        });
    }
    // Signed by the current root, not by one that is being rotated in: nodes trust only the current one.
    let cross_signed_pem = Signer::new(&old.cert_pem, &old.key_pem, "")?.cross_sign(new)?;
    if !key_pem.is_empty() {
        // Test first that a certificate of the new root is valid for nodes that trust the old root, and for those that
        // trust the new one.
        let test_signer = Signer::new(&new.pem, &key_pem, &cross_signed_pem)?;
        let request = NodeKey::generate()?.request_pem()?;
        let (node, cluster) = (NodeId::from_bits(0), skep_model::ClusterId::from_bits(0));
        let leaf = test_signer.sign(&request, &node, Role::Worker, &cluster, Duration::from_secs(60))?;
        for root in [&old.cert_pem, &new.pem] {
            check_chain(root, &leaf.cert_pem)
                .map_err(|error| NodeError::Invalid(format!("error while validating Root CA Certificate: {error}")))?;
        }
    }
    let rotation = Some(RootRotation { cert_pem: new.pem.clone(), key_pem, cross_signed_pem });
    Ok(RootCa { rotation, last_forced_rotation: forced, ..old.clone() })
}

/// Returns the new root in place of the old one, with join tokens that contain its digest, or `None` without a
/// rotation.
pub fn finish(root: &RootCa) -> Result<Option<(RootCa, JoinTokens)>> {
    let Some(next) = root.rotation.clone() else { return Ok(None) };
    let digest = root_digest(&next.cert_pem);
    let tokens = new_tokens(&digest)?;
    let new = RootCa {
        cert_pem: next.cert_pem,
        key_pem: next.key_pem,
        digest,
        cross_signed_pem: next.cross_signed_pem,
        rotation: None,
        last_forced_rotation: root.last_forced_rotation,
    };
    Ok(Some((new, tokens)))
}
