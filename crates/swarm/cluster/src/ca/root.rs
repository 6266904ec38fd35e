//! The key of the swarm's root CA, and the signing of node certificates with that key.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SerialNumber,
};
use sha2::{Digest, Sha256};
use skep_model::clock::authority_dates;
use skep_model::nodes::cluster::RootCa;
use skep_model::nodes::node::Role;
use skep_model::{ClusterId, NodeId, Timestamp};
use skep_os::clock::now;

use super::certificate::{BACKDATE, CaCertificate, hex_of};
use super::identity::role_ou;
use crate::error::{NodeError, Result};

/// swarmkit's `rootCN` and `RootCAExpiration`.
const ROOT_CN: &str = "swarm-ca";
const ROOT_LIFE: Duration = Duration::from_secs(630_720_000);

impl From<rcgen::Error> for NodeError {
    fn from(error: rcgen::Error) -> Self {
        Self::Certificate(error.to_string())
    }
}

/// Returns `sha256:<hex>` of a root certificate's PEM, which is in join tokens.
pub fn root_digest(cert_pem: &str) -> String {
    format!("sha256:{}", hex_of(&Sha256::digest(cert_pem.trim().as_bytes())))
}

fn set_validity(params: &mut CertificateParams, life: Duration) {
    let now = now();
    set_dates(params, (now.minus(BACKDATE), now.plus(life)));
}

fn set_dates(params: &mut CertificateParams, (start, end): (Timestamp, Timestamp)) {
    [params.not_before, params.not_after] =
        [start, end].map(|time| rcgen::date_time_ymd(1970, 1, 1) + time.since(Timestamp::ZERO));
}

fn random_serial() -> SerialNumber {
    let mut bytes: [u8; 16] = rand::random();
    bytes[0] &= 0x7f; // a positive ASN.1 integer
    SerialNumber::from_slice(&bytes)
}

/// A member's private key. A manager issues the certificate for it.
pub struct NodeKey(KeyPair);

impl NodeKey {
    pub fn generate() -> Result<Self> {
        Ok(Self(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?))
    }

    /// Returns a certificate request. It only proves possession of the key, because the signer decides everything else.
    pub fn request_pem(&self) -> Result<String> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        Ok(params.serialize_request(&self.0)?.pem()?)
    }

    pub fn pem(&self) -> String {
        self.0.serialize_pem()
    }
}

pub struct SignedCertificate {
    /// The certificate, followed by its links to older roots.
    pub cert_pem: String,
}

/// Returns the DNS names in a certificate, as in swarmkit: the role and the node's id, and for managers also the CA's
/// name.
pub(super) fn names_of(node_id: &NodeId, role: Role) -> Vec<String> {
    let mut names = vec![role_ou(role).to_owned(), node_id.to_string()];
    if role == Role::Manager {
        names.push(ROOT_CN.to_owned());
    }
    names
}

/// The signing key; only managers have it.
pub struct Signer {
    issuer: Issuer<'static, KeyPair>,
    intermediates: String,
}

impl Signer {
    /// Creates the root of a new swarm.
    pub fn create_root() -> Result<RootCa> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, ROOT_CN);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.serial_number = Some(random_serial());
        set_dates(&mut params, authority_dates(now(), ROOT_LIFE));
        let cert_pem = params.self_signed(&key)?.pem();
        Ok(RootCa { digest: root_digest(&cert_pem), key_pem: key.serialize_pem(), cert_pem, ..RootCa::default() })
    }

    /// Returns the swarm's current signer. From the start of a rotation, that is the new root.
    pub fn of(root: &RootCa) -> Result<Self> {
        let (cert_pem, key_pem) = root.signing();
        Self::new(cert_pem, key_pem, root.intermediates())
    }

    pub(super) fn new(cert_pem: &str, key_pem: &str, intermediates: &str) -> Result<Self> {
        let issuer = Issuer::from_ca_cert_pem(cert_pem, KeyPair::from_pem(key_pem)?)?;
        Ok(Self { issuer, intermediates: intermediates.to_owned() })
    }

    /// Signs the other root's name and key with this one. A node that trusts only this root then accepts what the other
    /// one has signed.
    pub(super) fn cross_sign(&self, other: &CaCertificate) -> Result<String> {
        let mut params = other.params.clone();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.serial_number = Some(random_serial());
        Ok(params.signed_by(&other.key, &self.issuer)?.pem())
    }

    /// Makes a key and a certificate for a TLS server, and returns them as one PEM. It is no node's identity: it has no
    /// role and no swarm in its subject, and cannot authenticate a client.
    pub fn sign_server(&self, common_name: &str, names: Vec<String>, life: Duration) -> Result<String> {
        let key = NodeKey::generate()?;
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        // Python's strict verification demands it.
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(random_serial());
        set_validity(&mut params, life);
        Ok(key.pem() + &params.signed_by(&key.0, &self.issuer)?.pem() + &self.intermediates)
    }

    /// Signs the key in a request. The names in the request are ignored: the caller decides who the node is.
    pub fn sign(
        &self,
        request_pem: &str,
        node_id: &NodeId,
        role: Role,
        cluster_id: &ClusterId,
        life: Duration,
    ) -> Result<SignedCertificate> {
        let request = CertificateSigningRequestParams::from_pem(request_pem)?;
        if request.public_key.algorithm() != &PKCS_ECDSA_P256_SHA256 {
            return Err(NodeError::Certificate("the key of a request must be ECDSA P-256".into()));
        }
        let mut params = CertificateParams::new(names_of(node_id, role))?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, cluster_id.as_str());
        params.distinguished_name.push(DnType::OrganizationalUnitName, role_ou(role));
        params.distinguished_name.push(DnType::CommonName, node_id.as_str());
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.serial_number = Some(random_serial());
        set_validity(&mut params, life);
        let leaf = params.signed_by(&request.public_key, &self.issuer)?.pem();
        Ok(SignedCertificate { cert_pem: leaf + &self.intermediates })
    }
}
