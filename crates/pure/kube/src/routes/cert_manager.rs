//! A built-in replacement for cert-manager, with its kinds Certificate, Issuer and `ClusterIssuer`.
//!
//! The swarm's leader signs each certificate itself or orders it from an ACME server, and then writes the certificate
//! to a Secret.

mod annotated;
mod certificates;
mod issuers;
mod request;
mod secrets;
mod status;
#[cfg(test)]
mod tests;

pub(super) use self::annotated::{keep_certificates, resolver};
pub(crate) use self::certificates::Certificates;
pub(crate) use self::issuers::Issuers;
pub(crate) use self::secrets::undelivered;
