//! Binds the published IPv6 ports of containers, and hands them to skep's userland proxy (the relay). The relay carries
//! the traffic that nftables cannot forward: from IPv6 to IPv4, or from `::1`. As with Docker's userland proxy, the
//! container sees the host as its client.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::net::sockopt::{set_ipv6_v6only, set_socket_reuseaddr};
use rustix::net::{self, AddressFamily, SocketFlags, SocketType};
use skep_model::services::service::Protocol;

use crate::relay::{Owner, Relay, Route, socket_name};

const BACKLOG: i32 = 1024;

/// A port that the relay has. Once the value is dropped, the next commit ends it with all its connections.
#[derive(Debug)]
pub(super) struct RelayedPort {
    relay: Relay,
    name: String,
}

impl Drop for RelayedPort {
    fn drop(&mut self) {
        self.relay.remove(&self.name);
    }
}

/// Binds a TCP or UDP port for IPv6 only. From the next commit on, its clients reach `inside`.
pub(super) fn bind(relay: &Relay, protocol: Protocol, at: SocketAddr, inside: SocketAddr) -> io::Result<RelayedPort> {
    let name = socket_name(Owner::Container, protocol, at);
    let socket = relay.socket(&name).map_or_else(|| bind_new(protocol, at).map(Arc::new), Ok)?;
    // A container without IPv4 gets datagrams by the rules alone, which cannot translate those from `::1`.
    let backends = if protocol == Protocol::Tcp || inside.is_ipv4() { vec![inside] } else { Vec::new() };
    relay.put(name.clone(), socket, Route::new(Owner::Container, protocol, backends));
    Ok(RelayedPort { relay: relay.clone(), name })
}

fn bind_new(protocol: Protocol, at: SocketAddr) -> io::Result<OwnedFd> {
    let is_stream = protocol == Protocol::Tcp;
    let kind = if is_stream { SocketType::STREAM } else { SocketType::DGRAM };
    let socket = net::socket_with(AddressFamily::INET6, kind, SocketFlags::CLOEXEC, None)?;
    set_ipv6_v6only(&socket, true)?;
    set_socket_reuseaddr(&socket, is_stream)?;
    net::bind(&socket, &at)?;
    if is_stream {
        // Only listening shows that another program has the port with SO_REUSEADDR.
        net::listen(&socket, BACKLOG)?;
    }
    Ok(socket)
}
