//! Chooses the base URLs to try for a registry, including mirrors, and decides which registries may be used without
//! certificate checks or without TLS.

use std::net::IpAddr;

use super::Settings;
use crate::{ImageError, Result};

const HUB: &str = "docker.io";
/// Host of Docker Hub's API.
const HUB_HOST: &str = "registry-1.docker.io";

/// A base URL to try, without a trailing slash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    pub(super) base: String,
    /// True if certificates are not checked.
    pub(super) insecure: bool,
    /// The addresses for whose sake it is insecure. Its name must lead to no others, or a false answer of DNS with one
    /// loopback address would switch the checks off for any server.
    pub(super) addresses: Vec<IpAddr>,
}

impl Endpoint {
    /// Returns host and port, which are also the names of subdirectories in `certs.d`.
    pub(super) fn host(&self) -> &str {
        host_and_port(&self.base)
    }
}

pub(super) fn host_and_port(url: &str) -> &str {
    url.split("://").nth(1).unwrap_or(url).split('/').next().unwrap_or_default()
}

/// An entry of `--insecure-registry`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Insecure {
    Host(String),
    Network { address: IpAddr, prefix: u8 },
}

impl Insecure {
    /// Ignores a scheme before the host, as in Docker.
    pub(super) fn parse(text: &str) -> Result<Self> {
        let host = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://")).unwrap_or(text);
        if host.contains("://") {
            return Err(ImageError::Invalid(format!("insecure registry {text} should not contain '://'")));
        }
        let network = host.split_once('/').and_then(|(address, prefix)| {
            let (address, prefix) = (address.parse::<IpAddr>().ok()?, prefix.parse().ok()?);
            (prefix <= if address.is_ipv4() { 32 } else { 128 }).then_some(Self::Network { address, prefix })
        });
        match network {
            Some(network) => Ok(network),
            None if host.contains('/') || host.is_empty() => {
                Err(ImageError::Invalid(format!("insecure registry {text} is not valid: invalid host {host:?}")))
            }
            None => Ok(Self::Host(host.to_ascii_lowercase())),
        }
    }
}

fn in_network(ip: IpAddr, network: IpAddr, prefix: u8) -> bool {
    let (ip, network, width) = match (ip, network) {
        (IpAddr::V4(ip), IpAddr::V4(net)) => (u128::from(ip.to_bits()), u128::from(net.to_bits()), 32),
        (IpAddr::V6(ip), IpAddr::V6(net)) => (ip.to_bits(), net.to_bits(), 128),
        _ => return false,
    };
    let shift = width - u32::from(prefix).min(width);
    shift == 128 || ip >> shift == network >> shift
}

/// Returns the host without port and brackets.
pub(super) fn host_of(domain: &str) -> &str {
    if let Some(rest) = domain.strip_prefix('[') {
        return rest.split(']').next().unwrap_or(rest);
    }
    domain.rsplit_once(':').map_or(domain, |(host, _)| host)
}

/// Returns `None` for a secure registry. An insecure one has the addresses that make it so, or none if its name does.
fn insecure_addresses(domain: &str, addresses: &[IpAddr], entries: &[Insecure]) -> Option<Vec<IpAddr>> {
    if entries.contains(&Insecure::Host(domain.to_owned())) {
        return Some(Vec::new());
    }
    let is_listed = |ip: IpAddr| {
        entries
            .iter()
            .any(|entry| matches!(entry, Insecure::Network { address, prefix } if in_network(ip, *address, *prefix)))
    };
    let matching = Vec::from_iter(addresses.iter().copied().filter(|ip| ip.is_loopback() || is_listed(*ip)));
    (!matching.is_empty()).then_some(matching)
}

/// Returns no addresses if the name cannot be resolved.
async fn addresses_of(domain: &str) -> Vec<IpAddr> {
    let host = host_of(domain);
    if let Ok(address) = host.parse() {
        return vec![address];
    }
    let found = tokio::time::timeout(skep_outbound::CONNECT_TIMEOUT, tokio::net::lookup_host((host, 0))).await;
    found.ok().and_then(Result::ok).into_iter().flatten().map(|address| address.ip()).collect()
}

impl Settings {
    /// Whether a host is insecure by its name alone, without asking DNS.
    pub(super) fn is_named_insecure(&self, domain: &str) -> bool {
        let domain = domain.to_ascii_lowercase();
        let host = host_of(&domain).replace("localhost", "127.0.0.1");
        insecure_addresses(&domain, &Vec::from_iter(host.parse()), &self.insecure).is_some()
    }

    async fn endpoint(&self, base: String) -> Endpoint {
        let domain = host_and_port(&base).to_ascii_lowercase();
        // Docker Hub is secure, whatever its addresses are.
        let found = match domain.as_str() {
            HUB | HUB_HOST => None,
            domain => insecure_addresses(domain, &addresses_of(domain).await, &self.insecure),
        };
        Endpoint { base, insecure: found.is_some(), addresses: found.unwrap_or_default() }
    }

    /// Returns the mirrors of Docker Hub, in the order in which they are tried.
    pub(super) async fn mirrors(&self, domain: &str) -> Vec<Endpoint> {
        let mut endpoints = Vec::new();
        for mirror in self.config.mirrors.iter().filter(|_| domain == HUB) {
            let mirror = mirror.trim_end_matches('/');
            let base = if mirror.contains("://") { mirror.to_owned() } else { format!("https://{mirror}") };
            endpoints.push(self.endpoint(base).await);
        }
        endpoints
    }

    /// Returns the URLs of the registry itself, in the order in which they are tried.
    pub(super) async fn endpoints(&self, domain: &str) -> Vec<Endpoint> {
        let host = if domain == HUB { HUB_HOST } else { domain };
        let with_tls = self.endpoint(format!("https://{host}")).await;
        let without = with_tls.insecure.then(|| Endpoint { base: format!("http://{host}"), ..with_tls.clone() });
        [with_tls].into_iter().chain(without).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RegistryConfig;

    #[test]
    fn registries_are_insecure_by_name_and_by_address() {
        let entries = ["reg.local:5000", "10.9.0.0/16", "fd00::/8", "http://old.local"];
        let entries: Vec<Insecure> = entries.iter().map(|text| Insecure::parse(text).unwrap()).collect();
        for (domain, addresses, insecure) in [
            ("localhost:5000", vec!["127.0.0.1"], true),
            ("registry.test", vec!["127.0.0.1"], true),
            ("reg.local:5000", vec![], true),
            ("old.local", vec![], true),
            ("reg.local", vec!["192.0.2.1"], false),
            ("named.example", vec!["192.0.2.1", "10.9.1.1"], true),
            ("named.example", vec!["fd00::1"], true),
            ("10.10.0.1:5000", vec!["10.10.0.1"], false),
        ] {
            let addresses: Vec<IpAddr> = addresses.iter().map(|text| text.parse().unwrap()).collect();
            assert_eq!(insecure_addresses(domain, &addresses, &entries).is_some(), insecure, "{domain} {addresses:?}");
        }
        for bad in ["ftp://x", "a/b", "", "10.0.0.0/33"] {
            assert!(Insecure::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_loopback_address_in_an_answer_makes_no_other_address_insecure() {
        let answer = ["192.0.2.1", "127.0.0.1"].map(|text| text.parse().unwrap());
        assert_eq!(insecure_addresses("named.example", &answer, &[]), Some(vec![answer[1]]));
        let settings = Settings::new(RegistryConfig::default()).unwrap();
        let hosts = ["localhost:5000", "[::1]:5000", "named.example"];
        assert_eq!(hosts.map(|host| settings.is_named_insecure(host)), [true, true, false]);
    }

    #[tokio::test]
    async fn insecure_registries_fall_back_to_http() {
        let config = RegistryConfig { mirrors: vec!["http://127.0.0.1:6000/".into()], ..RegistryConfig::default() };
        let settings = Settings::new(config).unwrap();
        let bases = |endpoints: Vec<Endpoint>| endpoints.into_iter().map(|e| e.base).collect::<Vec<_>>();
        assert_eq!(bases(settings.mirrors("docker.io").await), ["http://127.0.0.1:6000"]);
        assert_eq!(bases(settings.endpoints("docker.io").await), ["https://registry-1.docker.io"]);
        assert!(settings.mirrors("127.0.0.1:5000").await.is_empty());
        let local = bases(settings.endpoints("127.0.0.1:5000").await);
        assert_eq!(local, ["https://127.0.0.1:5000", "http://127.0.0.1:5000"]);
    }
}
