//! `Paths`, the state of one host's paths to all its peers. It handles pings, and says where to send or relay traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::time::Duration;

use skep_model::networking::anywhere::{HostNumber, HostPaths, PathKind, PathPlan, PeerPath, TunnelHost, is_candidate};

use crate::candidate::{Candidate, Route};
use crate::message::Message;
use crate::peer::{Cause, Peer};

/// Packet size that every path must carry.
const SMALL_PACKET: u16 = 1280;
/// Shortest pause between pings to a silent candidate that messages of the peer cause.
const REPLY_PAUSE: Duration = Duration::from_millis(20);

/// The first step of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hop {
    pub address: SocketAddrV4,
    /// True if packets must leave from the address that stands for the advertised one. Otherwise the kernel chooses.
    pub is_public: bool,
    /// Largest packet on the whole path, with the headers of IP and UDP.
    pub packet_bytes: u16,
}

#[derive(Clone, Debug)]
pub struct Outgoing {
    pub to: HostNumber,
    pub hop: Hop,
    pub message: Message,
    /// Size of the packet, if the message must be padded.
    pub padded_to: Option<u16>,
}

pub struct Paths {
    /// The tunnel's UDP port on every host.
    port: u16,
    /// Largest packet of this host's link.
    full_packet: u16,
    is_relay: bool,
    peers: BTreeMap<HostNumber, Peer>,
    /// This host's addresses as managers see them.
    public: BTreeSet<SocketAddrV4>,
    last_ping: u64,
    relayed_bytes: u64,
    outgoing: Vec<Outgoing>,
    changed: BTreeSet<HostNumber>,
}

impl Paths {
    /// Pings are numbered from `random`, so that answers to an earlier process fit none.
    pub fn new(port: u16, full_packet: u16, random: u64) -> Self {
        Self {
            port,
            full_packet,
            is_relay: false,
            peers: BTreeMap::new(),
            public: BTreeSet::new(),
            last_ping: random,
            relayed_bytes: 0,
            outgoing: Vec::new(),
            changed: BTreeSet::new(),
        }
    }

    pub fn follow(&mut self, plan: &PathPlan, now: Duration) {
        self.is_relay = plan.own.is_relay;
        self.peers.retain(|number, peer| plan.peers.get(&peer.node_id).is_some_and(|host| host.number == *number));
        let relays = Vec::from_iter(plan.peers.values().filter(|host| host.is_relay).map(|host| host.number));
        for (node_id, host) in &plan.peers {
            let planned = self.planned(&plan.own, host, &relays);
            let peer = self.peers.entry(host.number).or_insert_with(|| Peer::new(node_id.clone(), host.clone(), now));
            peer.host.clone_from(host);
            for route in peer.plan(&planned, now) {
                self.ping(host.number, route, now);
            }
        }
    }

    fn planned(&self, own: &TunnelHost, peer: &TunnelHost, relays: &[HostNumber]) -> BTreeMap<Route, PathKind> {
        // Many hosts have the same address on docker0.
        let local = peer.local_addresses.iter().filter(|address| !own.local_addresses.contains(address));
        let addresses = local.map(|address| (*address, PathKind::Private)).chain([(peer.address, PathKind::Direct)]);
        let direct = addresses.map(|(address, kind)| (Route::Address(SocketAddrV4::new(address, self.port)), kind));
        let relays = relays.iter().filter(|relay| **relay != peer.number);
        direct.chain(relays.map(|relay| (Route::Relay(*relay), PathKind::Relayed))).collect()
    }

    /// Must be called every [`crate::TICK`].
    pub fn tick(&mut self, now: Duration) {
        let due = Vec::from_iter(self.peers.iter_mut().map(|(number, peer)| (*number, peer.due(now))));
        for (number, routes) in due {
            for route in routes {
                self.ping(number, route, now);
            }
            self.choose(number, now);
        }
    }

    /// Handles an authentic message. It may be a recorded one.
    pub fn receive(&mut self, from: HostNumber, source: SocketAddrV4, message: Message, now: Duration) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        match message {
            Message::Ping { number, relay, invites, public } => {
                let used = relay.is_none().then_some(source);
                for address in public.into_iter().filter(|address| is_candidate(*address)).chain(used) {
                    peer.learn(address, now);
                }
                if invites {
                    peer.search(Cause::Invited);
                }
                let route = relay.map_or(Route::Address(source), Route::Relay);
                let message = Message::Pong { number, seen: used.filter(|address| is_candidate(*address)) };
                let hop = self.hop(from, route);
                self.outgoing.extend(hop.map(|hop| Outgoing { to: from, hop, message, padded_to: None }));
                self.ping_if_silent(from, route, now);
            }
            Message::Pong { number, seen } => {
                let is_relay = peer.host.is_relay;
                if peer.candidates.values_mut().any(|candidate| candidate.answered(number, seen, now)) {
                    self.choose(from, now);
                    if is_relay {
                        self.update_public();
                    }
                }
            }
        }
    }

    /// Records that datagrams to the loopback address `end` travel to `peer` in a TLS connection.
    pub fn connected(&mut self, peer: HostNumber, end: SocketAddrV4, now: Duration) {
        if let Some(known) = self.peers.get_mut(&peer).filter(|_| end.ip().is_loopback()) {
            known.learn(end, now);
            self.ping_if_silent(peer, Route::Address(end), now);
        }
    }

    /// Returns where traffic to a peer goes now.
    pub fn send_to(&mut self, to: HostNumber) -> Option<Hop> {
        let peer = self.peers.get_mut(&to)?;
        peer.is_used = true;
        let route = peer.chosen?;
        self.hop(to, route)
    }

    /// Returns where to pass on datagrams for another host. Only a manager relays, only from an address at which the
    /// sender has answered, and never to a second relay.
    pub fn relay(&mut self, from: HostNumber, source: SocketAddrV4, to: HostNumber, bytes: usize) -> Option<Hop> {
        let is_member = self.peers.get(&from)?.candidates.get(&Route::Address(source))?.works();
        if !self.is_relay || !is_member || from == to || self.peers.get(&to)?.kind() >= PathKind::Relayed {
            return None;
        }
        self.relayed_bytes = self.relayed_bytes.saturating_add(bytes as u64);
        self.send_to(to)
    }

    /// Returns the messages to send.
    pub fn take_outgoing(&mut self) -> Vec<Outgoing> {
        std::mem::take(&mut self.outgoing)
    }

    /// Returns the paths that have changed since the last call.
    pub fn take_changes(&mut self, now: Duration) -> Vec<(HostNumber, PeerPath)> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.filter_map(|number| Some((number, self.describe(self.peers.get(&number)?, now)))).collect()
    }

    pub fn report(&self, now: Duration) -> HostPaths {
        let peers = self.peers.values().map(|peer| (peer.node_id.to_string(), self.describe(peer, now)));
        HostPaths { peers: peers.collect(), relayed_bytes: self.relayed_bytes }
    }

    fn describe(&self, peer: &Peer, now: Duration) -> PeerPath {
        let name = |route: &Route| match route {
            Route::Address(address) => (!address.ip().is_loopback()).then(|| address.to_string()),
            Route::Relay(relay) => self.peers.get(relay).map(|relay| relay.host.name.clone()),
        };
        let round_trip = peer.path().and_then(|path| path.round_trip).unwrap_or_default();
        let hop = peer.chosen.and_then(|route| self.hop(peer.host.number, route));
        let silent = peer.candidates.iter().filter(|(_, candidate)| candidate.is_udp() && !candidate.works());
        PeerPath {
            peer: peer.host.name.clone(),
            kind: peer.kind(),
            via: peer.chosen.as_ref().and_then(name).unwrap_or_default(),
            round_trip_us: u64::try_from(round_trip.as_micros()).unwrap_or(u64::MAX),
            packet_bytes: hop.map_or(0, |hop| hop.packet_bytes),
            age_seconds: now.saturating_sub(peer.chosen_at).as_secs(),
            changes: peer.changes,
            silent: silent.filter_map(|(route, _)| name(route)).collect(),
        }
    }

    fn hop(&self, to: HostNumber, route: Route) -> Option<Hop> {
        match route {
            Route::Address(address) => {
                let candidate = self.peers.get(&to)?.candidates.get(&route)?;
                let packet_bytes = if candidate.carries_full_size() { self.full_packet } else { SMALL_PACKET };
                Some(Hop { address, is_public: candidate.kind == PathKind::Direct, packet_bytes })
            }
            Route::Relay(relay) => {
                let to_relay = self.peers.get(&relay)?.chosen.filter(|route| matches!(route, Route::Address(_)))?;
                Some(Hop { packet_bytes: SMALL_PACKET, ..self.hop(relay, to_relay)? })
            }
        }
    }

    fn ping_if_silent(&mut self, to: HostNumber, route: Route, now: Duration) {
        let candidate = self.peers.get(&to).and_then(|peer| peer.candidates.get(&route));
        if candidate.is_some_and(|candidate| !candidate.works() && candidate.has_rested(REPLY_PAUSE, now)) {
            self.ping(to, route, now);
        }
    }

    /// The chosen path also gets a ping of full size. A ping for a relay that is out of reach counts as lost.
    fn ping(&mut self, to: HostNumber, route: Route, now: Duration) {
        let hop = self.hop(to, route);
        let Some(peer) = self.peers.get_mut(&to) else { return };
        let Some(candidate) = peer.candidates.get_mut(&route) else { return };
        let relay = if let Route::Relay(relay) = route { Some(relay) } else { None };
        let full_size = (candidate.is_udp() && peer.chosen == Some(route)).then_some(Some(self.full_packet));
        for padded_to in [None].into_iter().chain(full_size) {
            self.last_ping = self.last_ping.wrapping_add(1);
            candidate.pinged(self.last_ping, padded_to.is_some(), now);
            let public = self.public.iter().copied().collect();
            let message = Message::Ping { number: self.last_ping, relay, invites: peer.invites, public };
            self.outgoing.extend(hop.map(|hop| Outgoing { to, hop, message, padded_to }));
        }
    }

    fn choose(&mut self, number: HostNumber, now: Duration) {
        let Some(peer) = self.peers.get_mut(&number) else { return };
        if !peer.choose(now) {
            return;
        }
        self.changed.insert(number);
        let opens_relay = peer.host.is_relay && peer.kind() < PathKind::Relayed;
        // This finds the packet size without waiting for the next period.
        if let Some(route) = peer.chosen.filter(|_| peer.path().is_some_and(Candidate::is_udp)) {
            self.ping(number, route, now);
        }
        if opens_relay {
            let unreached = self.peers.iter().filter(|(_, peer)| peer.chosen.is_none());
            for other in Vec::from_iter(unreached.map(|(other, _)| *other)) {
                self.ping(other, Route::Relay(number), now);
            }
        }
    }

    /// A new public address means that the router has forgotten all flows, so every path is checked.
    fn update_public(&mut self) {
        let relays = self.peers.values().filter(|peer| peer.host.is_relay);
        let public = BTreeSet::from_iter(relays.filter_map(|relay| relay.path()?.seen));
        if !public.is_subset(&self.public) {
            self.peers.values_mut().for_each(|peer| peer.search(Cause::Own));
        }
        self.public = public;
    }
}
