//! Passes the proxies and the private authorities to git.

use std::io;
use std::path::Path;

use base64::Engine as _;

use crate::Proxies;
use crate::settings::{proxies, trusted_ca};

/// Bytes in one line of a PEM file.
const PEM_LINE_BYTES: usize = 48;

/// Returns the variables that give git these settings. Private authorities need a file, which is written to
/// `authorities`. It has the host's too, because git takes it in their place.
pub fn git_environment(authorities: &Path) -> io::Result<Vec<(&'static str, String)>> {
    let Proxies { http, https, no_proxy, .. } = Proxies::clone(&proxies());
    let mut variables = vec![("http_proxy", http), ("https_proxy", https), ("no_proxy", no_proxy)];
    let trusted = trusted_ca();
    if !trusted.is_empty() {
        std::fs::write(authorities, String::from_iter(crate::tls::authorities(&trusted).map(|root| pem(&root))))?;
        variables.push(("GIT_SSL_CAINFO", authorities.to_string_lossy().into_owned()));
    }
    Ok(variables)
}

fn pem(certificate: &[u8]) -> String {
    let lines = certificate.chunks(PEM_LINE_BYTES).map(|line| base64::prelude::BASE64_STANDARD.encode(line) + "\n");
    format!("-----BEGIN CERTIFICATE-----\n{}-----END CERTIFICATE-----\n", String::from_iter(lines))
}
