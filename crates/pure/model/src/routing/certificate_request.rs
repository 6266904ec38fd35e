//! The compiled form of cert-manager's Certificates and issuers, which the leader reads.
//!
//! Each compiled record has the same name as its Kubernetes object. A record refers to a Secret by kind, namespace and
//! name, as in `secrets/shop/tls`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::routing::certificate::FailedOrder;
use crate::{Labels, Timestamp};

/// The keys of a Secret with a certificate.
pub const CHAIN: &str = "tls.crt";
pub const PRIVATE_KEY: &str = "tls.key";
pub const AUTHORITY: &str = "ca.crt";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub enum CertificateIssuer {
    SelfSigned,
    /// The authority whose key is in this Secret signs.
    Authority {
        secret: String,
    },
    /// `roots` has the server's root certificates as PEM, and is empty for those of the host.
    Acme {
        roots: String,
        solvers: Vec<AcmeSolver>,
    },
}

/// A way to prove names. An empty condition is met by all.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct AcmeSolver {
    pub names: Vec<String>,
    pub zones: Vec<String>,
    /// The labels that a Certificate must have.
    pub labels: Labels,
    /// The options of a resolver, as in the proxy's settings.
    pub options: Labels,
    /// Further options, each with the Secret and the key that have its value.
    pub secret_options: BTreeMap<String, (String, String)>,
}

/// The leader's last try of an issuer, or of an order from it.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct IssuerAttempt {
    /// The newest log index of the issuer and its Secrets at that time. Zero before the first try.
    pub basis: u64,
    pub failure: Option<FailedOrder>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct CertificateRequest {
    #[serde(rename = "wish")]
    pub requested: RequestedCertificate,
    pub renew_before: Option<RenewBefore>,
    /// A renewal takes the key that is in the Secret.
    pub keeps_key: bool,
    /// An admin has made the request. Only then does it reach an authority that others trust.
    pub is_approved: bool,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum RenewBefore {
    Seconds(u64),
    Percent(u32),
}

/// The part of a request whose change asks for a new certificate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "CertificateWish")]
pub struct RequestedCertificate {
    pub issuer: String,
    pub secret: String,
    pub subject: Vec<(SubjectPart, String)>,
    pub hosts: Vec<String>,
    pub addresses: Vec<IpAddr>,
    pub uris: Vec<String>,
    pub emails: Vec<String>,
    pub usages: BTreeSet<KeyUsage>,
    pub is_authority: bool,
    pub lifetime_seconds: u64,
    pub key_type: KeyType,
    /// False for the older encodings of a key, PKCS #1 and SEC 1.
    pub is_pkcs8: bool,
}

/// The number of each is the last one of its OID, after `2.5.4`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum SubjectPart {
    CommonName = 3,
    SerialNumber = 5,
    Country = 6,
    Locality = 7,
    Province = 8,
    Street = 9,
    Organization = 10,
    Unit = 11,
    PostalCode = 17,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum KeyUsage {
    DigitalSignature,
    ContentCommitment,
    KeyEncipherment,
    DataEncipherment,
    KeyAgreement,
    CertSign,
    CrlSign,
    Any,
    ServerAuth,
    ClientAuth,
    CodeSigning,
    EmailProtection,
    Timestamping,
    OcspSigning,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum KeyType {
    Ec256,
    Ec384,
    Ec521,
    Ed25519,
    Rsa2048,
    Rsa3072,
    Rsa4096,
    Rsa8192,
}

/// Status of a [`CertificateRequest`].
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RequestProgress {
    pub granted: Option<Box<GrantedCertificate>>,
    pub attempt: IssuerAttempt,
    /// The Secret is older than the request and was made with the same settings, so its certificate may stay.
    pub may_adopt: bool,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct GrantedCertificate {
    #[serde(rename = "wish")]
    pub requested: RequestedCertificate,
    pub content: SignedKey,
    pub revision: u32,
    pub at: Timestamp,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    /// It was written to the Secret, which may have changed since.
    pub is_delivered: bool,
    /// The leader sets this, because a status is computed without a clock.
    pub is_expired: bool,
}

/// The values of a certificate's Secret, as PEM.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct SignedKey {
    pub key: String,
    pub chain: String,
    /// Empty if the root is not known.
    pub authority: String,
}

impl RequestedCertificate {
    pub fn common_name(&self) -> Option<&str> {
        self.subject.iter().find(|(part, _)| *part == SubjectPart::CommonName).map(|(_, name)| name.as_str())
    }
}

impl GrantedCertificate {
    pub fn lifetime(&self) -> Duration {
        self.not_after.since(self.not_before)
    }
}

/// Leaves out the key.
impl std::fmt::Debug for SignedKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SignedKey(..)")
    }
}
