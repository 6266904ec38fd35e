//! When a node dials its own advertised address, this module sends the connection to the local listener instead.
//!
//! A manager's agent dials its own manager like any other, at the advertised address. Behind NAT that address is a
//! router's, and many routers do not send a host's packets back to it. Such connections go to the listener directly.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use skep_os::locked;

/// Local addresses of a member's listeners, by the addresses that other hosts dial. Clones share them.
#[derive(Clone, Default)]
pub struct OwnPorts(Arc<Mutex<BTreeMap<SocketAddr, SocketAddr>>>);

impl OwnPorts {
    /// Makes connections to `advertised` go to the listener at `listen`.
    pub fn add(&self, advertised: SocketAddr, listen: SocketAddr) {
        locked(&self.0).insert(advertised, reachable(listen));
    }

    /// Returns the local address to dial instead of `address`, if that is one of this member's own.
    pub(super) fn local(&self, address: &str) -> Option<SocketAddr> {
        locked(&self.0).get(&address.parse().ok()?).copied()
    }
}

fn reachable(listen: SocketAddr) -> SocketAddr {
    match listen.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => (Ipv4Addr::LOCALHOST, listen.port()).into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => (Ipv6Addr::LOCALHOST, listen.port()).into(),
        _ => listen,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_members_own_ports_are_dialled_locally() {
        let own = OwnPorts::default();
        own.add("192.0.2.7:2378".parse().unwrap(), "0.0.0.0:2377".parse().unwrap());
        own.add("192.0.2.7:7946".parse().unwrap(), "10.0.0.2:7946".parse().unwrap());
        let local = |address| own.local(address).map(|local| local.to_string());
        assert_eq!(local("192.0.2.7:2378").unwrap(), "127.0.0.1:2377");
        assert_eq!(local("192.0.2.7:7946").unwrap(), "10.0.0.2:7946");
        assert_eq!([local("192.0.2.7:2377"), local("192.0.2.8:2378"), local("manager:2378")], [None, None, None]);
    }
}
