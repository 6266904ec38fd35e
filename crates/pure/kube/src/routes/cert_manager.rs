//! A built-in replacement for cert-manager: Certificate, Issuer and `ClusterIssuer`. The leader signs or orders the
//! certificates, and then writes them to their Secrets.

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
