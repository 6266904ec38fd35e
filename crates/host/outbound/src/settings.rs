//! The proxies and the private authorities of this process, and how a child process gets them.

use std::io;
use std::path::Path;
use std::sync::{Arc, LazyLock, RwLock};

use base64::Engine as _;
use skep_os::{read_locked, write_locked};

use crate::Proxies;

/// The variable that takes the setting `trusted-ca` to a child process of skep.
const TRUSTED_CA_VARIABLE: &str = "SKEP_TRUSTED_CA";
/// Bytes in one line of a PEM file.
const PEM_LINE_BYTES: usize = 48;

static PROXIES: LazyLock<RwLock<Arc<Proxies>>> = LazyLock::new(|| Arc::new(Proxies::from_environment()).into());
static TRUSTED_CA: LazyLock<RwLock<Arc<str>>> =
    LazyLock::new(|| RwLock::new(std::env::var(TRUSTED_CA_VARIABLE).unwrap_or_default().into()));

pub fn set_proxies(proxies: Proxies) {
    *write_locked(&PROXIES) = Arc::new(proxies);
}

pub(crate) fn proxies() -> Arc<Proxies> {
    read_locked(&PROXIES).clone()
}

/// Sets the PEM text of the authorities that are trusted besides the host's: the swarm's setting `trusted-ca`.
pub fn set_trusted_ca(pem: &str) {
    *write_locked(&TRUSTED_CA) = pem.into();
}

pub fn trusted_ca() -> Arc<str> {
    read_locked(&TRUSTED_CA).clone()
}

/// Returns the variables that give a child process of skep these settings.
pub fn environment() -> Vec<(&'static str, String)> {
    let Proxies { http, https, no_proxy, .. } = Proxies::clone(&proxies());
    let trusted = trusted_ca().to_string();
    vec![("HTTP_PROXY", http), ("HTTPS_PROXY", https), ("NO_PROXY", no_proxy), (TRUSTED_CA_VARIABLE, trusted)]
}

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
