//! The TLS certificates that the swarm orders for its built-in proxy, with their keys and ACME challenges.
//!
//! A certificate that a user supplies is stored as a Swarm secret instead: see [`crate::routing::proxy::Purpose`].

use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// Name of the swarm's own authority for private host names.
pub const LOCAL_ISSUER: &str = "local";
/// Name of the swarm's own authority for the identities of services.
pub const EAST_WEST_ISSUER: &str = "east-west";
/// Beginning of the reason that is shown for a name whose order a rate limit delays.
pub const WAITS: &str = "the order waits until";

/// A certificate that the swarm has ordered. The resource is named after the host name, which may be a wildcard.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Certificate {
    /// The authority of the last order: one of the swarm's own, or the URL of an ACME directory.
    pub issuer: String,
}

/// Status of a [`Certificate`].
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Issuance {
    /// Result of the last order that succeeded. Proxies keep serving it while later orders fail.
    pub issued: Option<Issued>,
    /// Set while the last order has failed.
    pub failure: Option<FailedOrder>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Issued {
    /// See [`Certificate::issuer`].
    pub issuer: String,
    /// The private key and the chain, in PEM.
    pub bundle: String,
}

impl Issued {
    /// Whether the certificate identifies a service in east-west calls.
    pub fn is_identity(&self) -> bool {
        self.issuer == EAST_WEST_ISSUER
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FailedOrder {
    /// Number of orders that failed in a row.
    pub count: u32,
    pub error: String,
    pub at: Timestamp,
    /// Time before which the authority has asked for no further order (`Retry-After`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after: Option<Timestamp>,
}

/// Whether everybody may read this reason for a missing certificate. Only the ACME server's answers and the swarm's
/// waits are public: other errors can quote the proxy's settings, or the output of a hook.
pub fn is_public_reason(reason: &str) -> bool {
    reason.starts_with("API error") || reason.starts_with(WAITS)
}

/// The answer to an ACME challenge, which every proxy gives while the order is open. The resource is named after the
/// challenge's token or host name.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Challenge {
    pub answer: String,
}

/// A private key that stays on the managers: that of an ACME account, or of one of the swarm's own authorities.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Signer {
    /// An authority's key and certificate in PEM, or an account's credentials in JSON.
    pub key: String,
}
