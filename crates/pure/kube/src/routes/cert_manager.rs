//! cert-manager's kinds. The leader signs or orders what they are compiled to, and its sweep writes the Secrets.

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
