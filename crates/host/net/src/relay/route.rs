//! The routing table of the relay (the userland proxy): the backends of each port, and the choice of a backend for a
//! client. The choice works as in the nftables rules that balance all other ports.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};
use skep_model::kubernetes::policies::AddressRange;
use skep_model::services::service::Protocol;

/// Backends tried for one connection.
const TRIES: usize = 3;

/// Routes by the name of their socket.
pub(super) type Routes = BTreeMap<String, Route>;

/// A message to the relay's process that comes without sockets.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Replaces the routes of these sockets.
    Reroute(Routes),
    /// Resets the connections to these dead backends.
    Cut(Vec<IpAddr>),
}

/// The publisher of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Owner {
    Mesh,
    Container,
}

impl Owner {
    /// Prefix of the names of its sockets.
    pub(super) fn prefix(self) -> &'static str {
        match self {
            Self::Mesh => "mesh ",
            Self::Container => "container ",
        }
    }
}

/// Backends and options of one relayed port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Route {
    pub(crate) owner: Owner,
    pub(crate) protocol: Protocol,
    /// Addresses as this host reaches them, in balancing order. One can occur more than once.
    pub(crate) backends: Vec<SocketAddr>,
    /// True if a hash of the client's address selects the backend.
    pub(crate) by_client: bool,
    pub(crate) proxy_protocol: bool,
    pub(crate) loopback_only: bool,
    /// Interface for [`super::refuse_datagrams`].
    pub(crate) mesh_leg: Option<String>,
    /// Only these clients are served. The mesh's rules say so too, but other programs can remove those.
    #[serde(default)]
    pub(crate) clients: Option<Vec<AddressRange>>,
    /// Unless empty, clients are served only at these addresses of the host.
    #[serde(default)]
    pub(crate) addresses: Vec<Ipv4Addr>,
}

impl Route {
    pub(crate) fn new(owner: Owner, protocol: Protocol, backends: Vec<SocketAddr>) -> Self {
        Self {
            owner,
            protocol,
            backends,
            by_client: false,
            proxy_protocol: false,
            loopback_only: false,
            mesh_leg: None,
            clients: None,
            addresses: Vec::new(),
        }
    }

    /// Whether to serve a client that has called this host at `called`.
    pub(super) fn admits(&self, client: IpAddr, called: SocketAddr) -> bool {
        let called = SocketAddr::new(called.ip().to_canonical(), called.port());
        let has_client =
            |range: &AddressRange| matches!(client.to_canonical(), IpAddr::V4(client) if range.contains(client));
        let is_allowed = self.clients.as_ref().is_none_or(|ranges| ranges.iter().any(has_client));
        let is_open_here = self.addresses.is_empty() || self.addresses.iter().any(|address| called.ip() == *address);
        // A backend that is the port itself would be called without end.
        is_allowed && is_open_here && !self.backends.contains(&called)
    }

    /// Returns the backends to try for one connection, in order.
    pub(super) fn order(&self, turn: usize, client: IpAddr) -> Vec<SocketAddr> {
        let length = self.backends.len().max(1);
        let first = if self.by_client { hash_of(client) % length } else { turn % length };
        let mut order = Vec::new();
        for backend in self.backends[first..].iter().chain(&self.backends[..first]) {
            if !order.contains(backend) {
                order.push(*backend);
            }
            if order.len() == TRIES {
                break;
            }
        }
        order
    }
}

/// FNV-1a hash of the client's address, the same on every host.
fn hash_of(client: IpAddr) -> usize {
    let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    let hash = match client {
        IpAddr::V4(ip) => ip.octets().iter().fold(0x811c_9dc5, step),
        IpAddr::V6(ip) => ip.octets().iter().fold(0x811c_9dc5, step),
    };
    (hash ^ (hash >> 15)) as usize
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn backend(last: u8) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, last], 80))
    }

    #[test]
    fn a_route_admits_only_its_clients_at_its_addresses_and_never_itself() {
        let allowed = Ipv4Addr::new(192, 0, 2, 7);
        let mut route = Route::new(Owner::Mesh, Protocol::Tcp, vec![backend(1)]);
        assert!(!route.admits(allowed.into(), "[::ffff:127.0.0.1]:80".parse().unwrap()));
        route.clients = Some(vec![AddressRange { first: allowed, last: allowed }]);
        route.addresses = vec![Ipv4Addr::new(127, 0, 0, 2)];
        assert!(route.admits(allowed.to_ipv6_mapped().into(), backend(2)));
        assert!(!route.admits(allowed.into(), backend(3)));
        for other in ["192.0.2.8", "2001:db8::7"] {
            assert!(!route.admits(other.parse().unwrap(), backend(2)));
        }
    }

    #[test]
    fn connections_take_turns_and_a_hashed_client_keeps_its_backend() {
        let client = "192.0.2.7".parse().unwrap();
        let mut route = Route::new(Owner::Mesh, Protocol::Tcp, vec![backend(1), backend(2), backend(1), backend(3)]);
        assert_eq!(route.order(1, client), [backend(2), backend(1), backend(3)]);
        assert_eq!(route.order(6, client), [backend(1), backend(3), backend(2)]);
        route.by_client = true;
        assert_eq!(route.order(1, client), route.order(2, client));
        let firsts: BTreeSet<_> =
            (1..50).map(|last| route.order(1, Ipv4Addr::new(192, 0, 2, last).into())[0]).collect();
        assert_eq!(firsts.len(), 3, "other clients begin with others");
        route.backends.clear();
        assert!(route.order(1, client).is_empty());
    }
}
