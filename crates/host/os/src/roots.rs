//! The certificate authorities that this host trusts.

use rustls_pki_types::CertificateDer;

/// Hosts without the package `ca-certificates` get Mozilla's list from the time of the build.
pub fn load() -> Vec<CertificateDer<'static>> {
    let found = rustls_native_certs::load_native_certs().certs;
    if found.is_empty() { webpki_root_certs::TLS_SERVER_ROOT_CERTS.to_vec() } else { found }
}
