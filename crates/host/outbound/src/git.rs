//! Passes the daemon's HTTP proxies and private certificate authorities to git, and recognises which of git's failures
//! are temporary.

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

/// Whether git may leave the resolution of a name to a proxy.
pub fn git_has_proxy() -> bool {
    let proxies = proxies();
    !proxies.http.is_empty() || !proxies.https.is_empty()
}

/// Whether git's error output says that the server was busy, slow or away. git passes on the texts of curl and ssh.
pub fn git_may_succeed_later(errors: &str) -> bool {
    const SIGNS: [&str; 12] = [
        "Failed to connect",
        "Connection refused",
        "Connection reset",
        "timed out",
        "Operation too slow",
        "Empty reply from server",
        "transfer closed",
        "non-properly terminated",
        "unexpected disconnect",
        "early EOF",
        "CONNECT aborted",
        "Temporary failure",
    ];
    /// The texts before the status of a server, and before that of a proxy in newer and older versions of curl.
    const BEFORE_STATUS: [&str; 3] = ["returned error: ", "CONNECT tunnel failed, response ", "Received HTTP code "];
    let status = BEFORE_STATUS.iter().find_map(|text| errors.split_once(text)?.1.get(..3)?.parse().ok());
    match status {
        Some(status) => crate::retry::is_temporary(status),
        None => SIGNS.iter().any(|sign| errors.contains(sign)),
    }
}

fn pem(certificate: &[u8]) -> String {
    let lines = certificate.chunks(PEM_LINE_BYTES).map(|line| base64::prelude::BASE64_STANDARD.encode(line) + "\n");
    format!("-----BEGIN CERTIFICATE-----\n{}-----END CERTIFICATE-----\n", String::from_iter(lines))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_server_is_told_from_a_missing_repository() {
        for (said, may_succeed) in [
            ("The requested URL returned error: 429", true),
            ("The requested URL returned error: 503", true),
            ("CONNECT tunnel failed, response 503", true),
            ("CONNECT tunnel failed, response 407", false),
            ("Recv failure: Connection reset by peer", true),
            ("Failed to connect to git.test port 443 after 0 ms: Couldn't connect to server", true),
            ("The requested URL returned error: 403; unexpected disconnect while reading", false),
            ("The requested URL returned error: 404", false),
            ("server certificate verification failed", false),
        ] {
            let errors = format!("unable to access 'https://git.test/r/': {said}");
            assert_eq!(git_may_succeed_later(&errors), may_succeed, "{said}");
        }
    }
}
