//! Decides which requests go to the dashboard. It may share its port with routers, but never a host name: a page
//! under the same name could use the dashboard's session.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use crate::config::{Config, EntryPoint, Traffic};
use crate::settings::{DEFAULT, Listen, Side};

/// An entry point without routers, which listens if no other has the port. No user's entry point has a dot.
pub const ENTRY_POINT: &str = "skep.dashboard";

/// Whether a client has asked for the host itself. A TLS client that uses an address sends no name.
pub fn names_host(name: &str, hostname: &str) -> bool {
    matches!(name, "" | "localhost") || name.eq_ignore_ascii_case(hostname) || name.parse::<IpAddr>().is_ok()
}

impl Config {
    /// `site` is [`skep_model::assignment::AssignmentSet::dashboard`].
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

    /// The dashboard has all names on a port of its own. Beside routers it has its domain, and those names of the host
    /// that no router could match.
    pub fn is_dashboard(&self, entry_point: &str, name: &str, hostname: &str) -> bool {
        let Some((port, domain)) = &self.dashboard else { return false };
        let Some(entry) = self.entry_points.get(entry_point) else { return false };
        let is_free = |traffic: Traffic| {
            let index = &entry.indexes[traffic as usize];
            index.others.is_empty() && !index.by_host.contains_key(name)
        };
        (entry.listen.side, entry.listen.address.port()) == (Side::Public, *port)
            && (entry_point == ENTRY_POINT
                || (!domain.is_empty() && name == domain)
                || (names_host(name, hostname) && is_free(Traffic::Https) && is_free(Traffic::Tls)))
    }
}
