//! Parses the daemon's `--host` flags. Each flag names a unix socket's path, a TCP address, or a socket that is already
//! open (`fd://`).

use std::path::PathBuf;

use super::ListenError;

const DEFAULT_SOCKET: &str = "/var/run/docker.sock";
const PORT: u16 = 2375;
const TLS_PORT: u16 = 2376;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Address {
    Unix(PathBuf),
    Tcp(String),
    /// The part after `fd://`.
    Passed(String),
}

/// Parses by dockerd's rules, with its error texts.
pub(super) fn parse(host: &str, tls: bool) -> Result<Address, ListenError> {
    let invalid = |reason: String| ListenError::Address { host: host.to_owned(), reason };
    match host.split_once("://") {
        Some(("unix", path)) if path.contains("://") => Err(invalid(format!("invalid unix address: {path}"))),
        Some(("unix", "")) => Ok(Address::Unix(DEFAULT_SOCKET.into())),
        Some(("unix", path)) => Ok(Address::Unix(path.into())),
        Some(("fd", which)) => Ok(Address::Passed(which.to_owned())),
        // Without a host part this listens on every address. dockerd does not, but a released build did.
        Some(("tcp", address)) => tcp(address.trim_end_matches('/'), "0.0.0.0", tls).map(Address::Tcp).map_err(invalid),
        None if !host.is_empty() => tcp(host, "localhost", tls).map(Address::Tcp).map_err(invalid),
        other => Err(invalid(format!("unsupported proto '{}'", other.map_or("", |(proto, _)| proto)))),
    }
}

fn tcp(address: &str, default_host: &str, tls: bool) -> Result<String, String> {
    if address.contains('/') {
        return Err("should not contain a path element".to_owned());
    }
    // The colons in `[::1]` do not separate a port.
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port),
        _ => (address, ""),
    };
    let host = if host.is_empty() { default_host } else { host };
    let port = match port {
        "" if tls => TLS_PORT,
        "" => PORT,
        port => port.parse().map_err(|_| format!("invalid port: {port}"))?,
    };
    Ok(format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed_as_in_dockerd() {
        let tcp = |host, tls| match parse(host, tls) {
            Ok(Address::Tcp(address)) => address,
            other => panic!("{host}: {other:?}"),
        };
        for (host, address) in [
            ("127.0.0.1:2375", "127.0.0.1:2375"),
            ("127.0.0.1", "127.0.0.1:2375"),
            ("localhost:", "localhost:2375"),
            (":5555", "localhost:5555"),
            ("[::1]", "[::1]:2375"),
            ("[::1]:5555", "[::1]:5555"),
            ("tcp://10.0.0.1:80", "10.0.0.1:80"),
            ("tcp://:5555", "0.0.0.0:5555"),
            ("tcp://", "0.0.0.0:2375"),
        ] {
            assert_eq!(tcp(host, false), address, "{host}");
        }
        assert_eq!(tcp("10.0.0.1", true), "10.0.0.1:2376");
        assert_eq!(parse("unix:///run/x.sock", false).unwrap(), Address::Unix("/run/x.sock".into()));
        assert_eq!(parse("unix://", false).unwrap(), Address::Unix(DEFAULT_SOCKET.into()));
        assert_eq!(parse("fd://tls", true).unwrap(), Address::Passed("tls".into()));
    }

    #[test]
    fn invalid_addresses_get_dockerds_errors() {
        for (host, reason) in [
            ("udp://127.0.0.1", "unsupported proto 'udp'"),
            ("", "unsupported proto ''"),
            ("/run/docker.sock", "should not contain a path element"),
            ("unix://tcp://127.0.0.1", "invalid unix address: tcp://127.0.0.1"),
            ("127.0.0.1:http", "invalid port: http"),
        ] {
            let error = parse(host, false).unwrap_err().to_string();
            assert_eq!(error, format!("invalid bind address ({host}): {reason}"));
        }
    }
}
