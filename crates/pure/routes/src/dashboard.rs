//! Decides which requests go to skep's dashboard.
//!
//! The dashboard may share its port with the routes of applications, but never a host name. An application's page under
//! the same host name could use the dashboard's session.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use http::HeaderMap;

use crate::config::{Config, EntryPoint, Traffic};
use crate::header;
use crate::settings::{DEFAULT, Listen, Side};

/// Name of the dashboard's own entry point, which listens only if no other one has its port. The dot keeps the name
/// apart from those of users' entry points.
pub const ENTRY_POINT: &str = "skep.dashboard";

/// Whether `name` means this host itself: its hostname, `localhost` or an address. The empty name counts, because a TLS
/// client that connects to an address sends none.
pub fn names_host(name: &str, hostname: &str) -> bool {
    matches!(name, "" | "localhost") || name.eq_ignore_ascii_case(hostname) || name.parse::<IpAddr>().is_ok()
}

/// Returns the address by which the dashboard knows a client: behind trusted proxies, the last one that they forward.
/// Earlier ones in the header are the client's own word.
pub fn visitor(listen: &Listen, headers: &HeaderMap, peer: IpAddr) -> IpAddr {
    let is_trusted = |address: &IpAddr| listen.trusted_forwarders.iter().any(|network| network.contains(address));
    let mut forwarded = Vec::from_iter(header::items(headers, header::FORWARDED_FOR));
    let mut address = peer;
    while is_trusted(&address)
        && let Some(Ok(earlier)) = forwarded.pop().map(str::parse)
    {
        address = earlier;
    }
    address
}

impl Config {
    /// Adds the dashboard. `site` has its port and domain as the leader assigns them, and is empty if it is off.
    #[must_use]
    pub fn with_dashboard(mut self, site: &BTreeMap<u16, String>) -> Self {
        let Some((&port, domain)) = site.first_key_value() else { return self };
        let listen = Listen::new((Ipv6Addr::UNSPECIFIED, port).into(), Side::Public);
        self.entry_points.insert(ENTRY_POINT.to_owned(), EntryPoint { listen, indexes: Default::default() });
        if !domain.is_empty() {
            self.certificates.insert(domain.clone(), DEFAULT.to_owned());
        }
        Self { dashboard: Some((port, domain.clone())), ..self }
    }

    /// Whether a request for the host name `name` goes to the dashboard. On a port of its own, every request does. On a
    /// port that it shares with routers, it gets its domain, and those names of this host that no router could match.
    pub fn is_dashboard(&self, entry_point: &str, name: &str, hostname: &str) -> bool {
        let Some((port, domain)) = &self.dashboard else { return false };
        let Some(entry) = self.entry_points.get(entry_point) else { return false };
        let is_free = |traffic: Traffic| {
            let index = &entry.indexes[traffic as usize];
            index.others.is_empty() && !index.by_host.contains_key(name)
        };
        let has_port = entry.listen.side == Side::Public && entry.listen.address.port() == *port;
        let is_own_domain = !domain.is_empty() && name == domain;
        let is_unrouted_host = || names_host(name, hostname) && is_free(Traffic::Https) && is_free(Traffic::Tls);
        has_port && (entry_point == ENTRY_POINT || is_own_domain || is_unrouted_host())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_trusted_proxy_says_who_visits_the_dashboard() {
        let mut listen = Listen::new((Ipv6Addr::UNSPECIFIED, 443).into(), Side::Public);
        listen.trusted_forwarders = vec!["10.0.0.0/8".parse().unwrap()];
        let cases = [
            ("192.0.2.1", "198.51.100.1", "192.0.2.1"),
            ("10.0.0.1", "198.51.100.1", "198.51.100.1"),
            ("10.0.0.1", "203.0.113.9, 198.51.100.1, 10.0.0.2", "198.51.100.1"),
            ("10.0.0.1", "198.51.100.1, unknown", "10.0.0.1"),
        ];
        for (peer, forwarded, expected) in cases {
            let headers = HeaderMap::from_iter([(header::FORWARDED_FOR, forwarded.parse().unwrap())]);
            assert_eq!(visitor(&listen, &headers, peer.parse().unwrap()).to_string(), expected);
        }
    }
}
