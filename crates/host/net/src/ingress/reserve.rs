//! Reserves the published ports by binding sockets to them. Another process that tries to bind such a port then gets an
//! error, instead of a socket that never receives a connection.
//!
//! These sockets receive only the traffic that nftables cannot forward, such as that of IPv6 clients. skep's userland
//! proxy (the relay) serves that traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};
use skep_model::services::service::Protocol;
use skep_model::worker::plan::MeshPort;

use super::limits::is_limited;
use super::{Ports, alias};
use crate::link::Namespace;
use crate::relay::{Owner, Relay, Route, refuse_datagrams, socket_name};

type Port = (Protocol, u16);

/// Ports reserved by this daemon.
#[derive(Debug)]
pub(super) struct ReservedPorts {
    relay: Relay,
    reserved: BTreeMap<Port, ReservedPort>,
    /// Ports that other processes have. Every call tries them again.
    taken: BTreeSet<Port>,
    wanted: BTreeSet<Port>,
}

#[derive(Debug)]
struct ReservedPort {
    /// For TCP, the socket of both IP versions. For UDP, that of IPv6, or `None` on a host without it.
    relayed: Option<Arc<OwnedFd>>,
    /// The plan that the relay has for the port.
    plan: Option<MeshPort>,
    /// UDP socket of IPv4. The relay gets it when the port first has a backend outside the swarm.
    four: Option<Arc<OwnedFd>>,
}

impl ReservedPorts {
    pub(super) fn new(relay: Relay) -> Self {
        Self { relay, reserved: BTreeMap::new(), taken: BTreeSet::new(), wanted: BTreeSet::new() }
    }

    /// Reserves and relays exactly these ports. Returns the number of ports reserved or released, and the failures in
    /// words.
    pub(super) fn update(&mut self, host: &Namespace, leg: &str, wanted: &Ports) -> (usize, Vec<String>) {
        let (changes, mut failures) = self.reserve(host, leg, wanted);
        // Both are sorted, and every reserved port is wanted.
        let mut plans = wanted.iter();
        for (port, reserved) in &mut self.reserved {
            let plan = plans.find_map(|(wanted, plan)| (wanted == port).then_some(plan));
            let Some(plan) = plan.filter(|plan| reserved.plan.as_ref() != Some(plan)) else { continue };
            let [name, name_of_four] = names_of(*port);
            if let Some(socket) = &reserved.relayed {
                self.relay.put(name, socket.clone(), route_of(port.0, plan, leg));
            }
            if let Some(socket) = &reserved.four
                && (!plan.outside.is_empty() || self.relay.socket(&name_of_four).is_some())
            {
                self.relay.put(name_of_four, socket.clone(), route_of(port.0, plan, leg));
            }
            reserved.plan = Some(plan.clone());
        }
        failures.extend(self.commit().err().map(|error| format!("cannot relay published ports: {error}")));
        (changes, failures)
    }

    /// Resets relayed connections to dead backends.
    pub(super) fn cut(&self, dead: &BTreeSet<Ipv4Addr>) {
        self.relay.cut(&dead.iter().map(|backend| alias::of(*backend).into()).collect::<Vec<_>>());
    }

    /// Releases all ports. Dropping the value leaves them with the relay, for the next daemon.
    pub(super) fn release(self) -> io::Result<()> {
        self.reserved.keys().copied().flat_map(names_of).for_each(|name| self.relay.remove(&name));
        self.commit()
    }

    fn commit(&self) -> io::Result<()> {
        self.relay.remove_stale(Owner::Mesh);
        self.relay.commit()
    }

    fn reserve(&mut self, host: &Namespace, leg: &str, wanted: &Ports) -> (usize, Vec<String>) {
        let mut failures = Vec::new();
        if self.wanted.iter().eq(wanted.keys()) && self.taken.is_empty() {
            return (0, failures);
        }
        let mut changes = 0;
        for (port, _) in self.reserved.extract_if(.., |port, _| !wanted.contains_key(port)) {
            names_of(port).iter().for_each(|name| self.relay.remove(name));
            changes += 1;
        }
        let missing: Vec<Port> = wanted.keys().filter(|port| !self.reserved.contains_key(*port)).copied().collect();
        self.taken.clear();
        let bind = |port: &Port| (*port, bind_port(*port, leg, names_of(*port).map(|name| self.relay.socket(&name))));
        // All in one visit to the namespace, because a visit costs a thread.
        let bound = host.run(|| missing.iter().map(bind).collect::<Vec<_>>());
        match bound {
            Ok(bound) => {
                for (port, result) in bound {
                    match result {
                        Ok(Some(reserved)) => {
                            self.reserved.insert(port, reserved);
                            changes += 1;
                        }
                        Ok(None) => {}
                        Err(error) => {
                            self.taken.insert(port);
                            failures.push(failure_text(&port, &error.to_string()));
                        }
                    }
                }
                self.wanted = wanted.keys().copied().collect();
            }
            Err(error) => failures.push(format!("failed to reserve the published ports: {error}")),
        }
        (changes, failures)
    }
}

/// The names of the port's sockets of IPv6 and of IPv4.
fn names_of((protocol, port): Port) -> [String; 2] {
    let addresses = [SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)), SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))];
    addresses.map(|address| socket_name(Owner::Mesh, protocol, address))
}

fn relayed_backends(plan: &MeshPort) -> Vec<SocketAddr> {
    let inside = plan.ring.backends.iter().map(|backend| SocketAddr::from((alias::of(backend.address), backend.port)));
    if plan.outside.is_empty() {
        // The limits name IPv4 addresses, and the relay's clients have IPv6.
        return if is_limited(plan) { Vec::new() } else { inside.collect() };
    }
    // A ring repeats its backends, which would outweigh the others.
    let outside = plan.outside.iter().map(|backend| SocketAddr::from((backend.address, backend.port)));
    BTreeSet::from_iter(inside.chain(outside)).into_iter().collect()
}

fn route_of(protocol: Protocol, plan: &MeshPort, leg: &str) -> Route {
    Route {
        owner: Owner::Mesh,
        protocol,
        backends: relayed_backends(plan),
        clients: plan.clients.clone(),
        addresses: plan.addresses.clone(),
        by_client: plan.ring.by_client,
        proxy_protocol: plan.proxy_protocol,
        loopback_only: plan.loopback_only,
        mesh_leg: Some(leg.to_owned()),
    }
}

fn failure_text((protocol, port): &Port, reason: &str) -> String {
    format!("published port {port}/{protocol} could not be reserved on this host: {reason}")
}

/// Binds without listening, for both IP versions if the host has them. SCTP ports are not reserved. `kept` has the
/// sockets that the relay has kept for an earlier daemon.
fn bind_port((protocol, port): Port, leg: &str, kept: [Option<Arc<OwnedFd>>; 2]) -> io::Result<Option<ReservedPort>> {
    let [kept, kept_four] = kept;
    let (six, four) =
        (SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)), SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)));
    // An IP version may be missing, but a taken port is an error.
    let there = |bound: rustix::io::Result<OwnedFd>| match bound {
        Err(rustix::io::Errno::ADDRINUSE) => Err(rustix::io::Errno::ADDRINUSE),
        bound => Ok(bound.ok()),
    };
    match protocol {
        Protocol::Tcp => {
            let socket = match kept {
                Some(kept) => kept,
                None => Arc::new(there(bind_stream(six))?.map_or_else(|| bind_stream(four), Ok)?),
            };
            Ok(Some(ReservedPort { relayed: Some(socket), plan: None, four: None }))
        }
        // Two sockets, since one for both IP versions could not refuse the datagrams of only one.
        Protocol::Udp => {
            let four = match kept_four {
                Some(kept) => kept,
                // Nobody reads it yet, so a datagram that no rule translates must be refused.
                None => Arc::new(bind_datagrams(four).inspect(|socket| refuse_datagrams(socket, leg))?),
            };
            let relayed = match kept {
                Some(kept) => Some(kept),
                None => there(bind_datagrams(six))?.inspect(|socket| refuse_datagrams(socket, leg)).map(Arc::new),
            };
            Ok(Some(ReservedPort { relayed, plan: None, four: Some(four) }))
        }
        Protocol::Sctp => Ok(None),
    }
}

fn bind_stream(address: SocketAddr) -> rustix::io::Result<OwnedFd> {
    let socket = socket_with(family(address), SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    match bind(&socket, &address) {
        // With this option, ending connections that were relayed earlier do not block the port. Another listener
        // still does.
        Err(rustix::io::Errno::ADDRINUSE) => {
            sockopt::set_socket_reuseaddr(&socket, true)?;
            bind(&socket, &address)?;
        }
        other => other?,
    }
    Ok(socket)
}

fn bind_datagrams(address: SocketAddr) -> rustix::io::Result<OwnedFd> {
    let socket = socket_with(family(address), SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, true)?;
    }
    bind(&socket, &address)?;
    Ok(socket)
}

fn family(address: SocketAddr) -> AddressFamily {
    if address.is_ipv6() { AddressFamily::INET6 } else { AddressFamily::INET }
}
