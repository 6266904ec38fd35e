//! The TLS configuration with which the proxy verifies the certificates of its backends.

use std::sync::{Arc, LazyLock};

use rustls::{ClientConfig, RootCertStore};

use super::pem;

static HOST_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| pem::roots(skep_os::roots::load()));

/// Returns a configuration that verifies servers against the PEM text `roots`, or the host's roots if that is empty.
pub(crate) fn verifying(roots: &str) -> ClientConfig {
    let roots = if roots.is_empty() { HOST_ROOTS.clone() } else { pem::roots(pem::chain(roots)) };
    ClientConfig::builder().with_root_certificates(roots).with_no_client_auth()
}
