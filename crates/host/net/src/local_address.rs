//! Finds the local address that corresponds to this host's advertised address.
//!
//! Other hosts know a host by its advertised address. Behind one-to-one NAT, as in most clouds, no interface has that
//! address: a router translates it. Sockets, VXLAN links and rules then need the local address.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};

use skep_os::locked;

use crate::link::Namespace;

/// Finds the local address of one host. Clones share what they know.
#[derive(Clone, Debug)]
pub(crate) struct LocalAddress {
    host: Namespace,
    known: Arc<Mutex<Known>>,
}

#[derive(Debug, Default)]
struct Known {
    /// `--listen-addr`, unless it stands for all addresses.
    listen: Option<Ipv4Addr>,
    /// An advertised address that an interface has had. If it is missing for a moment, that is not NAT.
    on_interface: Option<Ipv4Addr>,
}

impl LocalAddress {
    pub(crate) fn new(host: Namespace) -> Self {
        Self { host, known: Arc::default() }
    }

    /// Called when the host enters a swarm. Its network may have changed since the last one.
    pub(crate) fn set_listen_address(&self, address: Option<Ipv4Addr>) {
        let listen = address.filter(|address| !address.is_unspecified() && !address.is_loopback());
        *locked(&self.known) = Known { listen, on_interface: None };
    }

    /// Returns the advertised address if this host has it. Otherwise returns the listen address, or the source address
    /// of the route to the advertised address or to one of `peers`. Blocks, and sends nothing.
    pub(crate) fn of(&self, advertised: Ipv4Addr, peers: &[Ipv4Addr]) -> Ipv4Addr {
        let mut known = locked(&self.known);
        if known.on_interface == Some(advertised) {
            return advertised;
        }
        let Ok(addresses) = self.host.links().addresses() else { return advertised };
        let has = |address: &Ipv4Addr| addresses.iter().any(|(_, own)| own.addr() == *address);
        if has(&advertised) {
            known.on_interface = Some(advertised);
            return advertised;
        }
        let by_route = || self.host.run(|| [advertised].iter().chain(peers).find_map(|to| source_toward(*to))).ok()?;
        known.listen.filter(has).or_else(by_route).unwrap_or(advertised)
    }
}

/// Source address of the route to `to` in this thread's namespace.
fn source_toward(to: Ipv4Addr) -> Option<Ipv4Addr> {
    const ANY_PORT: u16 = 9;
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((to, ANY_PORT)).ok()?;
    match socket.local_addr().ok()? {
        SocketAddr::V4(own) if !own.ip().is_loopback() => Some(*own.ip()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::Route;

    #[test]
    fn the_local_address_is_the_advertised_one_or_the_listen_address_or_that_of_the_route() {
        // Only this thread enters the new namespace.
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        let host = Namespace::current().unwrap();
        let link = host.links().add_bridge("eth0", [2, 0, 0, 0, 0, 1], None).unwrap();
        host.links().set_up(link).unwrap();
        let [router, first, second, peer] = [1, 2, 3, 4].map(|last| Ipv4Addr::new(10, 0, 0, last));
        let on_link = |address| ipnet::Ipv4Net::new(address, 24).unwrap();
        [first, second].into_iter().for_each(|address| host.links().add_address(link, on_link(address)).unwrap());
        let public = Ipv4Addr::new(192, 0, 2, 7);
        let local = LocalAddress::new(host.clone());
        assert_eq!(local.of(public, &[]), public, "there is no route yet");
        assert_eq!(local.of(public, &[peer]), first);
        host.links().add_route(&Route::default_via(router, link)).unwrap();
        assert_eq!(local.of(public, &[]), first);
        local.set_listen_address(Some(second));
        assert_eq!(local.of(public, &[]), second);
        local.set_listen_address(Some(Ipv4Addr::UNSPECIFIED));
        assert_eq!(local.of(public, &[]), first);

        assert_eq!(local.of(second, &[]), second);
        host.links().delete_address(link, on_link(second)).unwrap();
        assert_eq!(local.of(second, &[]), second, "an address that is gone for a moment is waited for");
        local.set_listen_address(None);
        assert_eq!(local.of(second, &[]), first, "in the next swarm it is a router's");
    }
}
