//! Choice of a proxy for each connection, with the rules of Go's `httpproxy`, as in dockerd.

use std::net::IpAddr;

use ipnet::IpNet;
use reqwest::Url;

/// Proxy URLs of the daemon; empty if there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxies {
    /// Proxy for `http` URLs.
    pub http: String,
    /// Proxy for `https` URLs.
    pub https: String,
    /// Hosts that are reached directly, separated by commas.
    pub no_proxy: String,
    /// Proxy for the URLs whose scheme has none.
    pub fallback: String,
}

impl Proxies {
    /// Reads `HTTP_PROXY`, `HTTPS_PROXY`, `NO_PROXY` and `ALL_PROXY`, or the same names in lower case.
    pub fn from_environment() -> Self {
        let read = |name: &str| {
            let value = |name: String| std::env::var(name).ok().filter(|value| !value.is_empty());
            value(name.to_owned()).or_else(|| value(name.to_ascii_lowercase())).unwrap_or_default()
        };
        Self {
            http: read("HTTP_PROXY"),
            https: read("HTTPS_PROXY"),
            no_proxy: read("NO_PROXY"),
            fallback: read("ALL_PROXY"),
        }
    }

    pub(crate) fn proxy_of(&self, url: &Url) -> Option<&str> {
        self.unless_direct(if url.scheme() == "https" { &self.https } else { &self.http }, url)
    }

    pub(crate) fn fallback_of(&self, url: &Url) -> Option<&str> {
        self.unless_direct(&self.fallback, url)
    }

    fn unless_direct<'a>(&self, proxy: &'a str, url: &Url) -> Option<&'a str> {
        let host = url.host_str()?.trim_matches(['[', ']']);
        let direct = is_direct(&self.no_proxy, host, url.port_or_known_default()?);
        Some(proxy).filter(|proxy| !proxy.is_empty() && !direct)
    }
}

/// Loopback addresses never use a proxy.
fn is_direct(no_proxy: &str, host: &str, port: u16) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let address = host.parse::<IpAddr>().ok();
    if host == "localhost" || address.is_some_and(|address| address.is_loopback()) {
        return true;
    }
    no_proxy.split(',').map(|entry| entry.trim().to_ascii_lowercase()).any(|entry| match entry.as_str() {
        "" => false,
        "*" => true,
        entry => covers(entry, &host, address, port),
    })
}

/// Matches `10.0.0.0/8`, `10.0.0.1`, `example.com` (with its subdomains), and `.example.com` or `*.example.com` (only
/// subdomains). All except networks may have a port.
fn covers(entry: &str, host: &str, address: Option<IpAddr>, port: u16) -> bool {
    if let Ok(network) = entry.parse::<IpNet>() {
        return address.is_some_and(|address| network.contains(&address));
    }
    let (name, wanted) = match entry.rsplit_once(':') {
        Some((name, number)) if !name.contains(':') || name.ends_with(']') => match number.parse::<u16>() {
            Ok(number) => (name, Some(number)),
            Err(_) => (entry, None),
        },
        _ => (entry, None),
    };
    if wanted.is_some_and(|wanted| wanted != port) {
        return false;
    }
    let name = name.trim_matches(['[', ']']);
    if let Ok(wanted) = name.parse::<IpAddr>() {
        return address == Some(wanted);
    }
    let name = name.strip_prefix('*').unwrap_or(name);
    match name.strip_prefix('.') {
        Some(domain) => host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.')),
        None => host == name || host.strip_suffix(name).is_some_and(|rest| rest.ends_with('.')),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_bypass_the_proxy_as_in_go() {
        for (no_proxy, url, direct) in [
            ("", "https://reg.example.com", false),
            ("", "https://localhost:5000", true),
            ("", "https://127.8.0.1", true),
            ("", "https://[::1]:5000", true),
            ("*", "https://reg.example.com", true),
            ("example.com", "https://reg.example.com", true),
            ("example.com", "https://example.com", true),
            ("example.com", "https://badexample.com", false),
            (".example.com", "https://example.com", false),
            ("*.example.com", "https://reg.example.com", true),
            ("other, Example.COM ", "https://reg.example.com", true),
            ("example.com:5000", "https://example.com:5000", true),
            ("example.com:5000", "https://example.com", false),
            ("10.0.0.0/8", "https://10.1.2.3", true),
            ("10.0.0.0/8", "https://11.1.2.3", false),
            ("10.0.0.1", "https://10.0.0.1:5000", true),
            ("fd00::/8", "https://[fd00::1]:5000", true),
            ("fd00::1", "https://[fd00::1]", true),
        ] {
            let proxies = Proxies { https: "http://p:3128".into(), no_proxy: no_proxy.into(), ..Proxies::default() };
            let url: Url = url.parse().unwrap();
            assert_eq!(proxies.proxy_of(&url).is_none(), direct, "{no_proxy:?} {url}");
            assert_eq!(proxies.proxy_of(&"http://reg.example.com".parse().unwrap()), None);
        }
    }
}
