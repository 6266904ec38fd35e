//! Steers the tunnel's traffic between hosts behind NAT, as [`skep_paths`] decides. It sends the pings that test paths,
//! relays datagrams for other hosts, and tells the tunnel each peer's present address.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Mutex;
use std::time::Instant;

use arc_swap::ArcSwap;
use skep_model::networking::anywhere::{HostNumber, HostPaths, PathKind, PathPlan};
use skep_model::networking::network::NetworkKeys;
use skep_os::locked;
use skep_paths::{Hop, Paths};

use super::label::{Cargo, Label};
use super::ping;
use super::socket::{Destination, Socket, UNDERLAY_OVERHEAD};

pub(super) struct Steering {
    pub(super) own: HostNumber,
    began: Instant,
    paths: Mutex<Paths>,
    keys: ArcSwap<NetworkKeys>,
    /// The local address that stands for the advertised one. A router admits answers only from that address.
    source: Mutex<Option<Ipv4Addr>>,
}

fn datagram_size(packet_bytes: u16) -> usize {
    usize::from(packet_bytes).saturating_sub(UNDERLAY_OVERHEAD)
}

impl Steering {
    pub(super) fn new(own: HostNumber, port: u16, link_mtu: usize) -> Self {
        let paths = Mutex::new(Paths::new(port, u16::try_from(link_mtu).unwrap_or(u16::MAX), rand::random()));
        Self { own, began: Instant::now(), paths, keys: ArcSwap::default(), source: Mutex::default() }
    }

    pub(super) fn follow(&self, plan: &PathPlan, source: Ipv4Addr) {
        self.keys.store(plan.keys.clone().into());
        *locked(&self.source) = Some(source);
        locked(&self.paths).follow(plan, self.began.elapsed());
    }

    pub(super) fn tick(&self) {
        locked(&self.paths).tick(self.began.elapsed());
    }

    pub(super) fn report(&self) -> HostPaths {
        locked(&self.paths).report(self.began.elapsed())
    }

    /// Returns `None` while there is no path.
    pub(super) fn destination(&self, peer: HostNumber) -> Option<Destination> {
        let hop = locked(&self.paths).send_to(peer)?;
        Some(self.of_hop(hop))
    }

    fn of_hop(&self, hop: Hop) -> Destination {
        let source = locked(&self.source).filter(|_| hop.is_public);
        Destination { address: hop.address, source, size: datagram_size(hop.packet_bytes) }
    }

    /// Returns where to pass on `bytes` of datagrams with this label, if they may be relayed.
    pub(super) fn relay(&self, label: Label, source: SocketAddrV4, bytes: usize) -> Option<Destination> {
        if label.cargo == Cargo::TlsEnd {
            return None;
        }
        let hop = locked(&self.paths).relay(label.from, source, label.to, bytes)?;
        Some(self.of_hop(hop))
    }

    /// Handles a datagram for this host that belongs to no network.
    pub(super) fn receive(&self, label: Label, source: SocketAddrV4, datagram: &mut [u8]) {
        let now = self.began.elapsed();
        if label.cargo == Cargo::TlsEnd {
            locked(&self.paths).connected(label.from, source, now);
        } else if let Some(message) = ping::open(&self.keys.load(), datagram) {
            locked(&self.paths).receive(label.from, source, message, now);
        }
    }

    /// Sends the messages that are due. Returns the peers that have a new path.
    pub(super) fn flush(&self, socket: &Socket) -> Vec<HostNumber> {
        let mut paths = locked(&self.paths);
        let outgoing = paths.take_outgoing();
        let changes = paths.take_changes(self.began.elapsed());
        drop(paths);
        for sent in outgoing {
            let label = Label { cargo: Cargo::Ping, from: self.own, to: sent.to };
            let size = sent.padded_to.map_or(0, datagram_size);
            if let Some(datagram) = ping::seal(&self.keys.load(), label, &sent.message, size) {
                socket.send(&datagram, Destination { size: datagram.len(), ..self.of_hop(sent.hop) });
            }
        }
        for (_, path) in &changes {
            tracing::info!(peer = path.peer, path = path.to_string(), "the path to a host has changed");
        }
        changes.into_iter().filter(|(_, path)| path.kind != PathKind::None).map(|(peer, _)| peer).collect()
    }
}
