//! The HTTP proxies and private certificate authorities that this process uses for outgoing connections, and how a
//! child process inherits them.

use std::sync::{Arc, LazyLock, RwLock};

use skep_os::{read_locked, write_locked};

use crate::Proxies;

/// The variable that takes the setting `trusted-ca` to a child process of skep.
const TRUSTED_CA_VARIABLE: &str = "SKEP_TRUSTED_CA";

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
