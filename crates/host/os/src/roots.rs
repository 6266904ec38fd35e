//! The certificate authorities that this host trusts.

use rustls_pki_types::CertificateDer;

/// Hosts without the package `ca-certificates` get Mozilla's list from the time of the build.
pub fn load() -> Vec<CertificateDer<'static>> {
    let found = of_system();
    if found.is_empty() { webpki_root_certs::TLS_SERVER_ROOT_CERTS.to_vec() } else { found }
}

#[cfg(not(target_os = "macos"))]
fn of_system() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

/// Linking to the keychain would need Apple's SDK, so this reads the file that macOS has for its own curl.
#[cfg(target_os = "macos")]
fn of_system() -> Vec<CertificateDer<'static>> {
    use rustls_pki_types::pem::PemObject;
    let file = std::env::var_os("SSL_CERT_FILE").unwrap_or_else(|| "/etc/ssl/cert.pem".into());
    CertificateDer::pem_slice_iter(&std::fs::read(file).unwrap_or_default()).flatten().collect()
}
