//! Reservation of published ports. The daemon binds them, so that another process that wants one gets an error instead
//! of no connections. These sockets receive only what no rule translates.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::BindToDevice;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};
use skep_model::service::Protocol;

use super::Ports;
use crate::link::Namespace;

type Port = (Protocol, u16);

/// Ports reserved by this daemon.
#[derive(Debug, Default)]
pub struct ReservedPorts {
    reserved: BTreeMap<Port, ReservedPort>,
    /// Ports that other processes have. Every call tries them again.
    taken: BTreeSet<Port>,
    wanted: BTreeSet<Port>,
}

#[derive(Debug)]
struct ReservedPort {
    /// For TCP, the socket of both IP versions. For UDP, that of IPv6, or `None` on a host without it.
    relayed: Option<OwnedFd>,
    /// UDP socket of IPv4.
    _four: Option<OwnedFd>,
}

impl ReservedPorts {
    /// Reserves exactly these ports. Returns the number of ports reserved or released, and the failures in words.
    pub fn reserve(&mut self, host: &Namespace, leg: &str, wanted: &Ports) -> (usize, Vec<String>) {
        let mut failures = Vec::new();
        if self.wanted.iter().eq(wanted.keys()) && self.taken.is_empty() {
            return (0, failures);
        }
        let before = self.reserved.len();
        self.reserved.retain(|port, _| wanted.contains_key(port));
        let mut changes = before - self.reserved.len();
        let missing: Vec<Port> = wanted.keys().filter(|port| !self.reserved.contains_key(*port)).copied().collect();
        self.taken.clear();
        // All in one visit to the namespace, because a visit costs a thread.
        let bound = host.run(|| missing.iter().map(|port| (*port, bind_port(*port, leg))).collect::<Vec<_>>());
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

impl ReservedPorts {
    /// Socket that receives what no rule translates.
    pub fn socket(&self, port: Port) -> Option<&OwnedFd> {
        self.reserved.get(&port)?.relayed.as_ref()
    }
}

fn failure_text((protocol, port): &Port, reason: &str) -> String {
    format!("published port {port}/{protocol} could not be reserved on this host: {reason}")
}

/// Makes the kernel refuse datagrams to a bound socket, at once and as if there were none, while the socket keeps the
/// port. It is bound to the mesh's leg, which has no IPv6 and takes no new connections.
pub(super) fn refuse(socket: &impl AsFd, leg: &str) {
    if let Err(error) = setsockopt(socket, BindToDevice, &leg.into()) {
        tracing::debug!(%error, "cannot refuse datagrams that reach no task; they are lost");
    }
}

/// Lets a socket receive from all interfaces, or only at loopback addresses. Undoes [`refuse`].
pub(super) fn accept(socket: &impl AsFd, loopback_only: bool) -> io::Result<()> {
    Ok(setsockopt(socket, BindToDevice, &OsString::from(if loopback_only { "lo" } else { "" }))?)
}

/// Binds without listening, for both IP versions if the host has them. SCTP ports are not reserved.
fn bind_port((protocol, port): Port, leg: &str) -> io::Result<Option<ReservedPort>> {
    let (six, four) =
        (SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)), SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)));
    // An IP version may be missing, but a taken port is an error.
    let there = |bound: rustix::io::Result<OwnedFd>| match bound {
        Err(rustix::io::Errno::ADDRINUSE) => Err(rustix::io::Errno::ADDRINUSE),
        bound => Ok(bound.ok()),
    };
    match protocol {
        Protocol::Tcp => {
            let both = there(bind_stream(six))?;
            let socket = both.map_or_else(|| bind_stream(four), Ok)?;
            Ok(Some(ReservedPort { relayed: Some(socket), _four: None }))
        }
        // Two sockets, since one for both IP versions could not refuse the datagrams of only one.
        Protocol::Udp => {
            let _four = Some(bind_datagrams(four)?);
            // Nobody reads it, so a datagram that no rule translates must be refused.
            _four.iter().for_each(|socket| refuse(socket, leg));
            let relayed = there(bind_datagrams(six))?;
            relayed.iter().for_each(|socket| refuse(socket, leg));
            Ok(Some(ReservedPort { relayed, _four }))
        }
        Protocol::Sctp => Ok(None),
    }
}

fn bind_stream(address: SocketAddr) -> rustix::io::Result<OwnedFd> {
    let socket = socket_with(family(address), SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    match bind(&socket, &address) {
        // With this option, ending connections that an earlier daemon relayed do not block the port. Another listener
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
