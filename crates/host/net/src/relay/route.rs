//! Routes of relayed ports, and the choice of a client's backend. It works like the rules that balance all others.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};
use skep_model::service::Protocol;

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
        }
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
    use std::net::Ipv4Addr;

    use super::*;

    fn backend(last: u8) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, last], 80))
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
