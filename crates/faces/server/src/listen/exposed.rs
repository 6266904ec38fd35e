//! Warns when the API listens on TCP without verifying client certificates, which gives root access to anyone who can
//! connect.
//!
//! Like dockerd, skep also waits 15 seconds before it answers on such an address, so that the user notices the
//! warnings. There is no wait on loopback, with TLS, or if the user has passed `--tls=false` or `--tlsverify=false`.
//!
//! skep omits one of dockerd's warnings: the announcement that a future release will refuse such an address.

use std::time::Duration;

use super::address::{self, Address};
use crate::tls::TlsFiles;

/// Time for users to read the warnings. Only this address waits; the others answer at once.
const PAUSE: Duration = Duration::from_secs(15);

/// Returns warnings for the log, and the time until the address answers.
///
/// `on_purpose`: the user wrote `--tls=false` or `--tlsverify=false`.
pub(super) fn judge(is_loopback: bool, tls: Option<&TlsFiles>, on_purpose: bool) -> (Vec<&'static str>, Duration) {
    if tls.is_some_and(|files| files.client_ca.is_some()) {
        return (Vec::new(), Duration::ZERO);
    }
    let mut warnings = vec![
        "Binding to IP address without --tlsverify is insecure and gives root access on this machine to everyone who has access \
         to your network.",
        "Binding to an IP address, even on localhost, can also give access to scripts run in a browser. Be safe out there!",
    ];
    if is_loopback || tls.is_some() || on_purpose {
        return (warnings, Duration::ZERO);
    }
    warnings.extend([
        "Binding to an IP address without --tlsverify is deprecated. Startup is intentionally being slowed down to show this \
         message",
        "Please consider generating tls certificates with client validation to prevent exposing unauthenticated root access to \
         your network",
        "You can override this by explicitly specifying '--tls=false' or '--tlsverify=false'",
    ]);
    (warnings, PAUSE)
}

/// The warning that `docker info` shows about a `--host` address, if it needs one.
pub fn exposure(host: &str, tls: Option<&TlsFiles>) -> Option<String> {
    let Ok(Address::Tcp(address)) = address::parse(host, tls.is_some()) else { return None };
    let how = match tls {
        None => format!("http://{address} without encryption"),
        Some(files) if files.client_ca.is_none() => format!("https://{address} without TLS client verification"),
        Some(_) => return None,
    };
    Some(format!(
        "WARNING: API is accessible on {how}.
         Access to the remote API is equivalent to root access on the host. Refer
         to the 'Docker daemon attack surface' section in the documentation for
         more information: https://docs.docker.com/go/attack-surface/"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tls(client_ca: Option<&str>) -> TlsFiles {
        TlsFiles { certificate: "c".into(), key: "k".into(), client_ca: client_ca.map(Into::into) }
    }

    #[test]
    fn an_open_address_is_warned_about_and_answers_late() {
        let judged = |is_loopback, tls: Option<&TlsFiles>, on_purpose| {
            let (warnings, pause) = judge(is_loopback, tls, on_purpose);
            (warnings.len(), pause)
        };
        assert_eq!(judged(false, None, false), (5, PAUSE));
        for (is_loopback, tls, on_purpose) in
            [(true, None, false), (false, None, true), (false, Some(tls(None)), false)]
        {
            assert_eq!(judged(is_loopback, tls.as_ref(), on_purpose), (2, Duration::ZERO));
        }
        assert_eq!(judged(false, Some(&tls(Some("ca"))), false), (0, Duration::ZERO));
    }

    #[test]
    fn docker_info_names_open_addresses() {
        let shown = exposure("tcp://:2375", None).unwrap();
        assert!(
            shown.starts_with("WARNING: API is accessible on http://0.0.0.0:2375 without encryption.\n"),
            "{shown}"
        );
        let shown = exposure("tcp://10.0.0.1", Some(&tls(None))).unwrap();
        assert!(shown.contains(" https://10.0.0.1:2376 without TLS client verification."), "{shown}");
        assert_eq!(exposure("tcp://10.0.0.1", Some(&tls(Some("ca")))), None);
        assert_eq!(exposure("unix:///run/docker.sock", None), None);
    }
}
