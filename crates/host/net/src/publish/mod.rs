//! Published ports of containers: chooses a host port, reserves it by binding a socket, and releases it.
//!
//! The IPv4 socket receives nothing, because the nftables rules in [`crate::bridge::rules`] redirect packets before
//! they reach the socket. Binding the socket only keeps other programs from taking the port, and fails if another
//! program already has the port. The IPv6 socket does receive the traffic that nftables cannot forward, and the
//! userland proxy ([`crate::relay`]) serves that traffic. This module must not know about the rules.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, TcpListener, UdpSocket};
use std::sync::Arc;

use skep_model::routing::take_over::CededPorts;
use skep_model::services::service::Protocol;
use skep_model::worker::sandbox::{PublishRequest, PublishedPort};
use skep_model::{ContainerId, EndpointId};

use crate::bridge::rules::Published;
use crate::error::{NetError, Result};
use crate::proxy_sockets::ProxySockets;
use crate::relay::{Owner, Relay};

pub(crate) mod ceded;
mod relayed;
#[cfg(test)]
mod tests;

/// Docker's range for random ports, if the kernel does not name one.
const DEFAULT_RANGE: (u16, u16) = (49153, 65535);
/// Ports that the host's admin keeps for programs that ask for them by number, such as `8080,40000-40100`.
const KEPT_PORTS: &str = "/proc/sys/net/ipv4/ip_local_reserved_ports";

/// A bound socket, which reserves a port until it is closed.
#[derive(Debug)]
#[expect(dead_code, reason = "held, never used")]
enum BoundSocket {
    Tcp(TcpListener),
    Udp(UdpSocket),
    Relayed(relayed::RelayedPort),
    /// For SCTP: a socket would load the kernel's module, which the rules do not need. Also for a port whose
    /// socket the proxy has.
    None,
}

#[derive(Debug)]
struct ReservedPort {
    container: ContainerId,
    name: String,
    inside: SocketAddr,
    published: Published,
    socket: BoundSocket,
}

type Key = (Protocol, u16, IpAddr);

#[derive(Debug)]
pub(crate) struct Ports {
    reserved: BTreeMap<Key, ReservedPort>,
    ephemeral: (u16, u16),
    next: u16,
    ceded: CededPorts,
    relay: Relay,
    pub(crate) proxy: Arc<ProxySockets>,
}

/// The endpoint that ports are published for.
pub(crate) struct Target<'a> {
    pub(crate) container: &'a ContainerId,
    pub(crate) name: &'a str,
    pub(crate) endpoint_id: &'a EndpointId,
    pub(crate) address: Option<Ipv4Addr>,
    pub(crate) address6: Option<Ipv6Addr>,
    /// Host address for requests that name none.
    pub(crate) binding: Ipv4Addr,
}

impl Ports {
    pub(crate) fn new(relay: Relay) -> Self {
        let ephemeral = ephemeral_range().unwrap_or(DEFAULT_RANGE);
        Self {
            reserved: BTreeMap::new(),
            ephemeral,
            next: ephemeral.0,
            ceded: CededPorts::default(),
            relay,
            proxy: Arc::default(),
        }
    }

    /// Reserves all requested ports, or none. A port without a host address is published for both IP versions, as in
    /// Docker.
    pub(crate) fn publish(&mut self, target: &Target<'_>, requests: &[PublishRequest]) -> Result<Vec<PublishedPort>> {
        let mut taken = Vec::new();
        for request in requests {
            match self.publish_one(target, request) {
                Ok(keys) => taken.extend(keys),
                Err(error) => {
                    for key in taken {
                        self.reserved.remove(&key);
                    }
                    self.update_relay();
                    return Err(error);
                }
            }
        }
        self.update_relay();
        Ok(taken
            .iter()
            .filter_map(|key| self.reserved.get(key))
            .map(|reserved| PublishedPort {
                container_port: reserved.published.port,
                protocol: reserved.published.protocol,
                host_ip: reserved.published.host_ip,
                host_port: reserved.published.host_port,
            })
            .collect())
    }

    /// Releases a container's ports, and returns them so that their connections can be forgotten.
    pub(crate) fn release(&mut self, container: &ContainerId) -> Vec<Published> {
        let mut released = Vec::new();
        self.reserved.retain(|_, reserved| {
            let keep = reserved.container != *container;
            if !keep {
                released.push(reserved.published);
            }
            keep
        });
        self.update_relay();
        released
    }

    /// Releases the ports that the relay has kept for containers which have ended since the last daemon.
    pub(crate) fn release_stale(&self) {
        self.relay.remove_stale(Owner::Container);
        self.update_relay();
    }

    /// A failure does not fail the container, whose other clients are served by the rules.
    fn update_relay(&self) {
        if let Err(error) = self.relay.commit() {
            tracing::warn!(%error, "cannot relay published ports, so IPv6 clients may not reach them");
        }
    }

    pub(crate) fn published(&self) -> impl Iterator<Item = Published> {
        let has_rules = |reserved: &&ReservedPort| self.ceded.keeps_rules || !reserved.is_in(&self.ceded);
        self.reserved.values().filter(has_rules).map(|reserved| reserved.published)
    }

    /// Closes the sockets of the ports that go to the proxy, and binds those again that come back. Returns `None` if
    /// nothing has changed, and else the failures in words.
    pub(crate) fn cede(&mut self, ceded: &CededPorts) -> Option<Vec<String>> {
        if self.ceded == *ceded {
            return None;
        }
        let before = std::mem::replace(&mut self.ceded, ceded.clone());
        let mut failures = Vec::new();
        for (key, reserved) in &mut self.reserved {
            if reserved.is_in(ceded) {
                reserved.socket = BoundSocket::None;
            } else if reserved.is_in(&before) {
                match occupy(&self.proxy, &self.relay, *key, reserved.inside) {
                    Ok(socket) => reserved.socket = socket,
                    Err(error) => {
                        failures.push(format!("cannot give port {} back to {}: {error}", key.1, reserved.name))
                    }
                }
            }
        }
        self.update_relay();
        Some(failures)
    }

    fn publish_one(&mut self, target: &Target<'_>, request: &PublishRequest) -> Result<Vec<Key>> {
        let host_ip = request.host_ip.unwrap_or(if target.address.is_some() {
            target.binding.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        });
        // IPv6 clients reach a container without IPv6 through a relay, which has no SCTP.
        let reaches6 = target.address6.is_some() || request.protocol != Protocol::Sctp;
        let both = request.host_ip.is_none() && host_ip == Ipv4Addr::UNSPECIFIED && reaches6;
        let unreachable = match host_ip {
            IpAddr::V4(_) => target.address.is_none(),
            IpAddr::V6(_) => !reaches6,
        };
        if unreachable {
            return Err(NetError::Invalid(format!(
                "cannot publish a port on {host_ip}: the container has no address of that IP version"
            )));
        }
        let (first, last) = request.host_ports;
        let mut refusal = format!("Bind for {host_ip}:0 failed: all ports are allocated");
        let candidates: Vec<u16> = match first {
            0 => self.ephemeral_candidates(&skep_os::file::text_or_empty(KEPT_PORTS)),
            _ => (first..=last).collect(),
        };
        for port in candidates {
            match self.reserve_all(target, request, host_ip, both, port) {
                Ok(keys) => {
                    if first == 0 {
                        self.next = port.checked_add(1).unwrap_or(self.ephemeral.0);
                    }
                    return Ok(keys);
                }
                Err(reason) => refusal = reason,
            }
        }
        Err(NetError::Publish {
            endpoint: target.name.to_owned(),
            endpoint_id: target.endpoint_id.to_string(),
            reason: refusal,
        })
    }

    fn reserve_all(
        &mut self,
        target: &Target<'_>,
        request: &PublishRequest,
        host_ip: IpAddr,
        both: bool,
        port: u16,
    ) -> std::result::Result<Vec<Key>, String> {
        let mut keys = vec![self.reserve(target, request, host_ip, port)?];
        if both && has_ipv6() {
            match self.reserve(target, request, Ipv6Addr::UNSPECIFIED.into(), port) {
                Ok(key) => keys.push(key),
                Err(reason) => {
                    self.reserved.remove(&keys[0]);
                    return Err(reason);
                }
            }
        }
        Ok(keys)
    }

    fn reserve(
        &mut self,
        target: &Target<'_>,
        request: &PublishRequest,
        host_ip: IpAddr,
        port: u16,
    ) -> std::result::Result<Key, String> {
        let least = Ipv4Addr::UNSPECIFIED.into();
        let most = Ipv6Addr::from(u128::MAX).into();
        let of_port = (request.protocol, port, least)..=(request.protocol, port, most);
        let clash = |other: &IpAddr| {
            other.is_ipv4() == host_ip.is_ipv4()
                && (*other == host_ip || other.is_unspecified() || host_ip.is_unspecified())
        };
        if self.reserved.range(of_port).any(|((_, _, other), _)| clash(other)) {
            return Err(format!("Bind for {} failed: port is already allocated", SocketAddr::new(host_ip, port)));
        }
        let address =
            target.address.map(IpAddr::V4).or(target.address6.map(IpAddr::V6)).ok_or("the container has no address")?;
        let inside = SocketAddr::new(address, request.container_port);
        let key = (request.protocol, port, host_ip);
        let is_ceded = request.protocol == Protocol::Tcp && self.ceded.includes(target.name, port);
        let bound = if is_ceded { Ok(BoundSocket::None) } else { occupy(&self.proxy, &self.relay, key, inside) };
        let socket = bound.map_err(|error| {
            let host = SocketAddr::new(host_ip, port);
            let protocol = request.protocol.as_str();
            format!("failed to bind host port for {host}:{inside}/{protocol}: {}", reason(&error))
        })?;
        let published = Published {
            protocol: request.protocol,
            host_ip,
            host_port: port,
            address: target.address,
            address6: target.address6,
            port: request.container_port,
        };
        let name = target.name.to_owned();
        self.reserved
            .insert(key, ReservedPort { container: target.container.clone(), name, inside, published, socket });
        Ok(key)
    }

    /// All ports of the range once, starting after the last one used: a released port is not given out again while
    /// clients may still remember its container. `kept` is the text of [`KEPT_PORTS`], which are left out.
    fn ephemeral_candidates(&self, kept: &str) -> Vec<u16> {
        let range = |entry: &str| {
            let (first, last) = entry.split_once('-').unwrap_or((entry, entry));
            Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
        };
        let kept: Vec<_> = kept.trim().split(',').filter_map(range).collect();
        let (first, last) = self.ephemeral;
        let start = self.next.clamp(first, last);
        (start..=last).chain(first..start).filter(|port| !kept.iter().any(|range| range.contains(port))).collect()
    }
}

impl ReservedPort {
    fn is_in(&self, ceded: &CededPorts) -> bool {
        self.published.protocol == Protocol::Tcp && ceded.includes(&self.name, self.published.host_port)
    }
}

/// Binds a port of the host, which the proxy gives up if it has it.
fn occupy(
    proxy: &ProxySockets,
    relay: &Relay,
    (protocol, port, host_ip): Key,
    inside: SocketAddr,
) -> io::Result<BoundSocket> {
    if protocol == Protocol::Tcp {
        proxy.reclaim(&[port]);
    }
    match host_ip {
        IpAddr::V4(address) => bind(protocol, SocketAddrV4::new(address, port)),
        IpAddr::V6(_) if protocol == Protocol::Sctp => Ok(BoundSocket::None),
        IpAddr::V6(address) => relayed::bind(relay, protocol, (address, port).into(), inside).map(BoundSocket::Relayed),
    }
}

/// Returns false if IPv6 is turned off in the kernel.
fn has_ipv6() -> bool {
    UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok()
}

fn bind(protocol: Protocol, address: SocketAddrV4) -> io::Result<BoundSocket> {
    match protocol {
        // The socket also listens. Another program that binds with SO_REUSEADDR, as servers do, is refused only by a
        // listening one.
        Protocol::Tcp => TcpListener::bind(address).map(BoundSocket::Tcp),
        Protocol::Udp => UdpSocket::bind(address).map(BoundSocket::Udp),
        Protocol::Sctp => Ok(BoundSocket::None),
    }
}

/// The kernel's error in Go's words.
fn reason(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(code) => nix::Error::from_raw(code).desc().to_lowercase(),
        None => error.to_string(),
    }
}

fn ephemeral_range() -> Option<(u16, u16)> {
    let text = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
    let mut numbers = text.split_whitespace().map(str::parse);
    match (numbers.next()?, numbers.next()?) {
        (Ok(first), Ok(last)) if 0 < first && first <= last => Some((first, last)),
        _ => None,
    }
}
