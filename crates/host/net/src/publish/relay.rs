//! Relay from an IPv6 port of the host to a container's IPv4 address, for what no rule can translate: packets to
//! another IP version, or from `::1`. As with Docker's userland proxy, the container sees the host as its client.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use rustix::net::sockopt::{set_ipv6_v6only, set_socket_reuseaddr};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, listen, socket_with};
use skep_model::plan::Backend;
use skep_model::service::Protocol;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use crate::datagrams;

const BACKLOG: i32 = 1024;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed `accept`, for example if no descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Ends with all its connections when dropped.
pub(super) type Relay = AbortOnDropHandle<()>;

/// Binds `address`, for IPv6 only, and relays everything to `inside`.
pub(super) fn start(protocol: Protocol, address: Ipv6Addr, port: u16, inside: SocketAddr) -> io::Result<Relay> {
    let (kind, stream) = match protocol {
        Protocol::Tcp => (SocketType::STREAM, true),
        Protocol::Udp => (SocketType::DGRAM, false),
        Protocol::Sctp => return Err(io::ErrorKind::Unsupported.into()),
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket: OwnedFd = socket_with(AddressFamily::INET6, kind, flags, None)?;
    set_ipv6_v6only(&socket, true)?;
    if stream {
        set_socket_reuseaddr(&socket, true)?;
    }
    bind(&socket, &SocketAddr::from((address, port)))?;
    let task = if stream {
        listen(&socket, BACKLOG)?;
        let listener = TcpListener::from_std(socket.into())?;
        tokio::spawn(relay_streams(listener, inside))
    } else {
        let socket = Arc::new(datagrams::prepare(socket)?);
        // A container without IPv4 gets datagrams by the rules alone, which cannot translate those from `::1`.
        let backends = match inside {
            SocketAddr::V4(inside) => vec![Backend { address: *inside.ip(), port: inside.port() }],
            SocketAddr::V6(_) => Vec::new(),
        };
        let (keep, ring) = watch::channel(backends.into());
        tokio::spawn(async move {
            datagrams::relay(socket, ring, Arc::new(Semaphore::new(datagrams::MAX_CLIENTS))).await;
            drop(keep);
        })
    };
    Ok(AbortOnDropHandle::new(task))
}

async fn relay_streams(listener: TcpListener, inside: SocketAddr) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((client, _)) => _ = connections.spawn(relay_stream(client, inside)),
                Err(error) => {
                    tracing::debug!(%error, "could not accept a connection to a published port");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn relay_stream(mut client: TcpStream, inside: SocketAddr) {
    // If the container does not answer, the client's connection ends, too.
    let Ok(Ok(mut server)) = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(inside)).await else { return };
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
}
