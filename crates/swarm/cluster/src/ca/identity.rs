//! Reads a node's identity from its certificate: the node's id, its role, and the id of its swarm.

use sha2::{Digest, Sha256};
use skep_model::nodes::node::Role;
use skep_model::{ClusterId, NodeId, Timestamp};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::error::{NodeError, Result};

/// swarmkit's `ManagerRole` and `WorkerRole`.
const MANAGER_OU: &str = "swarm-manager";
const WORKER_OU: &str = "swarm-worker";

pub(super) fn role_ou(role: Role) -> &'static str {
    match role {
        Role::Manager => MANAGER_OU,
        Role::Worker => WORKER_OU,
    }
}

pub(super) fn role_from_ou(ou: &str) -> Option<Role> {
    match ou {
        MANAGER_OU => Some(Role::Manager),
        WORKER_OU => Some(Role::Worker),
        _ => None,
    }
}

/// Identity of a member, from a certificate whose chain was verified in the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub node_id: NodeId,
    pub role: Role,
    pub cluster_id: ClusterId,
    /// Seconds since 1970.
    pub not_before: i64,
    pub not_after: i64,
    /// SHA-256 of the certificate in hex, which tells a node's certificates apart.
    pub certificate: String,
}

impl Identity {
    pub fn from_der(der: &[u8]) -> Result<Self> {
        let bad = |what: &str| NodeError::Certificate(format!("{what} is missing or malformed"));
        let (_, certificate) = X509Certificate::from_der(der).map_err(|e| NodeError::Certificate(e.to_string()))?;
        let subject = certificate.subject();
        let text = |mut values: Box<dyn Iterator<Item = &x509_parser::x509::AttributeTypeAndValue<'_>> + '_>, name| {
            values.next().and_then(|v| v.as_str().ok()).map(str::to_owned).ok_or_else(|| bad(name))
        };
        Ok(Self {
            node_id: text(Box::new(subject.iter_common_name()), "node id")?.parse().map_err(|_| bad("node id"))?,
            role: role_from_ou(&text(Box::new(subject.iter_organizational_unit()), "role")?)
                .ok_or_else(|| bad("role"))?,
            cluster_id: text(Box::new(subject.iter_organization()), "cluster id")?
                .parse()
                .map_err(|_| bad("cluster id"))?,
            not_before: certificate.validity().not_before.timestamp(),
            not_after: certificate.validity().not_after.timestamp(),
            certificate: super::certificate::hex_of(&Sha256::digest(der)),
        })
    }

    /// Returns the time of signing in seconds since 1970. The certificate is valid from a little earlier.
    pub fn issued_at(&self) -> i64 {
        self.not_before.saturating_add(super::certificate::BACKDATE.as_secs().cast_signed())
    }

    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.not_after < now.0 / 1_000_000_000
    }

    /// False if it has expired or has not begun. TLS accepts such a certificate from a client, which may only renew it.
    pub fn is_valid(&self, now: Timestamp) -> bool {
        (self.not_before..=self.not_after).contains(&(now.0 / 1_000_000_000))
    }
}
