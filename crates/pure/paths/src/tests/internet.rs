//! A simulated internet: hosts, their routers, TLS connections to the managers, delay and loss.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use skep_model::NodeId;
use skep_model::networking::anywhere::{HostNumber, PathPlan, PeerPath, TunnelHost};
use skep_model::networking::network::NetworkKeys;

use crate::{Message, Paths, TICK};

pub(super) const PORT: u16 = 4790;
const STEP: Duration = Duration::from_millis(10);
/// Time after which a router forgets a silent flow.
const FLOW_LIFE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Manager,
    Public,
    /// Behind a router that gives the host one port for all destinations.
    Home,
    /// Behind a router that takes another port for each destination.
    Random,
    NoUdp,
}

pub(super) struct Host {
    pub(super) place: Place,
    pub(super) paths: Paths,
    pub(super) is_up: bool,
    /// Hosts with the same one share a private network.
    pub(super) public: Ipv4Addr,
    /// The router's port and the time of the last packet, by destination.
    flows: BTreeMap<SocketAddrV4, (u16, Duration)>,
}

#[derive(Clone)]
struct Packet {
    from: usize,
    to: usize,
    bytes: u16,
    /// `None` for traffic of containers.
    message: Option<Vec<u8>>,
}

pub(super) struct Internet {
    pub(super) hosts: Vec<Host>,
    pub(super) now: Duration,
    pub(super) delay: Duration,
    pub(super) loss_percent: u64,
    pub(super) mtu: u16,
    /// True if all hosts send traffic to all others.
    pub(super) is_busy: bool,
    pub(super) packets: u64,
    /// By the time of arrival: the receiver, the source address and the packet.
    flying: BTreeMap<(Duration, u64), (usize, SocketAddrV4, Packet)>,
    /// Time at which traffic last arrived, by its sender and receiver.
    arrived: BTreeMap<(usize, usize), Duration>,
    dice: u64,
}

pub(super) fn number(host: usize) -> HostNumber {
    HostNumber(host as u16)
}

fn private(host: usize) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::new(192, 168, 0, host as u8 + 1), PORT)
}

fn tls_end(peer: usize) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::LOCALHOST, peer as u16 + 1)
}

impl Internet {
    pub(super) fn new(places: &[Place], seed: u64) -> Self {
        let hosts = places.iter().zip(1..).map(|(place, last)| Host {
            place: *place,
            paths: Paths::new(PORT, 1500, u64::MAX - seed),
            is_up: true,
            public: Ipv4Addr::new(192, 0, 2, last),
            flows: BTreeMap::new(),
        });
        let mut internet = Self {
            hosts: hosts.collect(),
            now: Duration::ZERO,
            delay: STEP * 2,
            loss_percent: 0,
            mtu: 1500,
            is_busy: true,
            packets: 0,
            flying: BTreeMap::new(),
            arrived: BTreeMap::new(),
            dice: seed,
        };
        (0..places.len()).for_each(|host| internet.restart(host));
        internet
    }

    pub(super) fn draw(&mut self, below: u64) -> u64 {
        self.dice = self.dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.dice >> 33) % below
    }

    pub(super) fn plan(&self, own: usize) -> PathPlan {
        let host = |index: usize| TunnelHost {
            number: number(index),
            name: format!("n{index}"),
            address: self.hosts[index].public,
            local_addresses: vec![*private(index).ip()],
            is_relay: self.hosts[index].place == Place::Manager,
            is_distant: true,
        };
        let others = (0..self.hosts.len()).filter(|index| *index != own);
        let peers = others.map(|index| (NodeId::from_bits(index as u128), host(index))).collect();
        PathPlan { own: host(own), peers, keys: NetworkKeys::default() }
    }

    pub(super) fn restart(&mut self, host: usize) {
        let mut paths = Paths::new(PORT, 1500, self.draw(u64::MAX));
        paths.follow(&self.plan(host), self.now);
        self.hosts[host].paths = paths;
    }

    /// Gives a host's router another address. No leader tells the peers.
    pub(super) fn readdress(&mut self, host: usize) {
        let host = &mut self.hosts[host];
        host.public = Ipv4Addr::from(u32::from(host.public) + 256);
        host.flows.clear();
    }

    pub(super) fn path(&self, from: usize, to: usize) -> PeerPath {
        self.hosts[from].paths.report(self.now).peers[NodeId::from_bits(to as u128).as_str()].clone()
    }

    /// Pairs of different hosts that are up.
    pub(super) fn pairs(&self) -> Vec<(usize, usize)> {
        let up = || (0..self.hosts.len()).filter(|host| self.hosts[*host].is_up);
        up().flat_map(|from| up().map(move |to| (from, to))).filter(|(from, to)| from != to).collect()
    }

    /// Pairs between which no traffic has arrived in the last second.
    pub(super) fn cut_off(&self) -> Vec<(usize, usize)> {
        let is_cut = |pair: &(usize, usize)| self.arrived.get(pair).is_none_or(|at| *at + TICK * 2 < self.now);
        self.pairs().into_iter().filter(is_cut).collect()
    }

    pub(super) fn run(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            self.now += STEP;
            while let Some(entry) = self.flying.first_entry().filter(|entry| entry.key().0 <= self.now) {
                let (host, source, packet) = entry.remove();
                self.deliver(host, source, packet);
            }
            for host in 0..self.hosts.len() {
                let own_time = self.now + STEP * 7 * host as u32;
                if own_time.as_millis().is_multiple_of(TICK.as_millis()) {
                    self.tick(host);
                }
                for sent in self.hosts[host].paths.take_outgoing() {
                    let message = Some(sent.message.to_bytes());
                    let packet =
                        Packet { from: host, to: sent.to.0.into(), bytes: sent.padded_to.unwrap_or(0), message };
                    self.send(host, sent.hop.address, packet);
                }
            }
        }
    }

    fn tick(&mut self, from: usize) {
        self.hosts[from].paths.tick(self.now);
        for to in 0..self.hosts.len() {
            if self.hosts[to].place == Place::Manager {
                self.hosts[from].paths.connected(number(to), tls_end(to), self.now);
            }
            if self.is_busy
                && let Some(hop) = self.hosts[from].paths.send_to(number(to))
            {
                self.send(from, hop.address, Packet { from, to, bytes: hop.packet_bytes, message: None });
            }
        }
    }

    fn send(&mut self, sender: usize, to: SocketAddrV4, packet: Packet) {
        self.packets += 1;
        let mut neighbours = (0..self.hosts.len()).filter(|host| self.hosts[*host].public == self.hosts[sender].public);
        let arrival = if to.ip().is_loopback() {
            Some((usize::from(to.port() - 1), tls_end(sender)))
        } else if to.ip().is_private() {
            neighbours.find(|host| private(*host) == to).map(|host| (host, private(sender)))
        } else {
            let is_lost = packet.bytes > self.mtu || self.draw(100) < self.loss_percent;
            self.cross(sender, to).filter(|_| !is_lost)
        };
        if let Some((host, source)) = arrival.filter(|(host, _)| self.hosts[*host].is_up && self.hosts[sender].is_up) {
            self.flying.insert((self.now + self.delay, self.packets), (host, source, packet));
        }
    }

    /// Passes both routers. Returns the receiver, and the source address that it sees.
    fn cross(&mut self, sender: usize, to: SocketAddrV4) -> Option<(usize, SocketAddrV4)> {
        let now = self.now;
        let flow = |host: &Host, peer| host.flows.get(&peer).filter(|flow| now < flow.1 + FLOW_LIFE).map(|flow| flow.0);
        let port = match self.hosts[sender].place {
            Place::Manager | Place::Public => PORT,
            Place::Home => 10_000 + sender as u16,
            Place::Random => flow(&self.hosts[sender], to).unwrap_or_else(|| 20_000 + self.draw(40_000) as u16),
            Place::NoUdp => return None,
        };
        self.hosts[sender].flows.insert(to, (port, now));
        let source = SocketAddrV4::new(self.hosts[sender].public, port);
        let admits = |host: &Host| match host.place {
            Place::Manager | Place::Public => to.port() == PORT,
            Place::Home | Place::Random => flow(host, source) == Some(to.port()),
            Place::NoUdp => false,
        };
        Some((self.hosts.iter().position(|host| host.public == *to.ip() && admits(host))?, source))
    }

    fn deliver(&mut self, host: usize, source: SocketAddrV4, packet: Packet) {
        let paths = &mut self.hosts[host].paths;
        if packet.to != host {
            if let Some(hop) = paths.relay(number(packet.from), source, number(packet.to), packet.bytes.into()) {
                self.send(host, hop.address, packet);
            }
        } else if let Some(message) = &packet.message {
            paths.receive(number(packet.from), source, Message::read(message).unwrap(), self.now);
        } else {
            self.arrived.insert((packet.from, host), self.now);
        }
    }
}
