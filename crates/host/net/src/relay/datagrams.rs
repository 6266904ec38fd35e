//! Relays UDP datagrams from ports of the host to IPv4 backends when nftables cannot forward them. As with Docker's
//! userland proxy, the backend sees the host as its client. The client gets answers from the address that it wrote to.
//!
//! A client keeps its backend while datagrams flow and the port still has that backend.

use std::collections::BTreeMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;

use super::route::Route;

/// Clients relayed at one time, each with a socket.
pub(super) const MAX_CLIENTS: usize = 4096;
/// Time after which a client without datagrams is forgotten (as in Docker's proxy).
const IDLE: Duration = Duration::from_secs(90);
/// Datagrams queued per client.
const QUEUE: usize = 64;
const DATAGRAM: usize = 65_536;

/// A client and the host's address that it writes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Flow {
    client: SocketAddr,
    host: IpAddr,
    /// Index of the interface for link-local addresses, otherwise 0.
    link: u32,
}

struct Client {
    backend: SocketAddr,
    queue: mpsc::Sender<Vec<u8>>,
}

/// Prepares a bound socket for [`relay`]. Must be called within a runtime.
pub(super) fn prepare(socket: OwnedFd) -> io::Result<UdpSocket> {
    let socket = std::net::UdpSocket::from(socket);
    if socket.local_addr()?.is_ipv6() {
        setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
    } else {
        setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?;
    }
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

/// Runs until the sender of `route` is dropped. Each client takes a permit of `permits`; without one its datagrams are
/// lost.
pub(super) async fn relay(socket: UdpSocket, mut route: watch::Receiver<Route>, permits: Arc<Semaphore>) {
    let port = socket.local_addr().map_or(0, |address| address.port());
    let admits = |route: &Route, flow: &Flow| route.admits(flow.client.ip(), SocketAddr::new(flow.host, port));
    let socket = Arc::new(socket);
    let mut clients: BTreeMap<Flow, Client> = BTreeMap::new();
    let mut tasks = JoinSet::new();
    let mut buffer = vec![0; DATAGRAM];
    let (mut turn, mut full) = (0_usize, false);
    loop {
        tokio::select! {
            // Changes come first, so that no datagram goes to a backend that was removed.
            biased;
            changed = route.changed() => {
                if changed.is_err() {
                    // The clients' tasks have the socket, too.
                    return tasks.shutdown().await;
                }
                let route = route.borrow_and_update();
                clients.retain(|flow, entry| route.backends.contains(&entry.backend) && admits(&route, flow));
            }
            Some(ended) = tasks.join_next() => {
                if let Ok(flow) = ended && clients.get(&flow).is_some_and(|entry| entry.queue.is_closed()) {
                    clients.remove(&flow);
                }
            }
            received = receive(&socket, &mut buffer) => {
                // An error reports an earlier datagram.
                let Ok((length, flow)) = received else { continue };
                let datagram = buffer[..length].to_vec();
                if let Some(entry) = clients.get(&flow).filter(|entry| !entry.queue.is_closed()) {
                    // A full queue loses the datagram.
                    let _ = entry.queue.try_send(datagram);
                    continue;
                }
                if !admits(&route.borrow(), &flow) {
                    continue;
                }
                let Ok(place) = Arc::clone(&permits).try_acquire_owned() else {
                    if !std::mem::replace(&mut full, true) {
                        tracing::warn!("too many clients on relayed UDP ports; dropping datagrams of new ones");
                    }
                    continue;
                };
                full = false;
                turn = turn.wrapping_add(1);
                let first = route.borrow().order(turn, flow.client.ip().to_canonical()).first().copied();
                let Some(backend) = first else { continue };
                let (queue, queued) = mpsc::channel(QUEUE);
                let _ = queue.try_send(datagram);
                clients.insert(flow, Client { backend, queue });
                let socket = Arc::clone(&socket);
                tasks.spawn(async move {
                    if let Err(error) = serve(&socket, flow, backend, queued).await {
                        tracing::debug!(%error, client = %flow.client, "could not relay datagrams of a client");
                    }
                    drop(place);
                    flow
                });
            }
        }
    }
}

/// Relays one client's datagrams until the client has been idle or the backend refuses one. Then the client's next
/// datagram may go to another backend.
async fn serve(
    socket: &UdpSocket,
    flow: Flow,
    backend: SocketAddr,
    mut queued: mpsc::Receiver<Vec<u8>>,
) -> io::Result<()> {
    let own = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    own.connect(backend).await?;
    let mut buffer = Vec::with_capacity(DATAGRAM);
    loop {
        buffer.clear();
        let step = async {
            tokio::select! {
                datagram = queued.recv() => match datagram {
                    Some(datagram) => own.send(&datagram).await.map(|_| true),
                    None => Ok(false),
                },
                received = own.recv_buf(&mut buffer) => {
                    received?;
                    // A full send buffer loses the datagram, as any network may.
                    let _ = answer(socket, &flow, &buffer);
                    Ok(true)
                }
            }
        };
        match tokio::time::timeout(IDLE, step).await {
            Ok(Ok(true)) => {}
            Ok(Err(error)) => return Err(error),
            Ok(Ok(false)) | Err(_) => return Ok(()),
        }
    }
}

async fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, Flow)> {
    socket
        .async_io(Interest::READABLE, || {
            let mut control = nix::cmsg_space!(libc::in6_pktinfo);
            let mut parts = [IoSliceMut::new(buffer)];
            let fd = socket.as_raw_fd();
            let flags = MsgFlags::MSG_DONTWAIT;
            let message = recvmsg::<SockaddrStorage>(fd, &mut parts, Some(&mut control), flags)?;
            let to = message.cmsgs()?.find_map(|control| destination(&control));
            let client = message.address.and_then(|address| {
                let six = address.as_sockaddr_in6().copied().map(SocketAddr::from);
                six.or_else(|| address.as_sockaddr_in().copied().map(SocketAddr::from))
            });
            let (Some(client), Some((host, link))) = (client, to) else {
                return Err(io::ErrorKind::InvalidData.into());
            };
            Ok((message.bytes, Flow { client, host, link }))
        })
        .await
}

/// Returns [`Flow::host`] and [`Flow::link`].
fn destination(control: &ControlMessageOwned) -> Option<(IpAddr, u32)> {
    match control {
        // The two differ in a broadcast, of which every host would pass on a copy.
        ControlMessageOwned::Ipv4PacketInfo(info) if info.ipi_addr.s_addr == info.ipi_spec_dst.s_addr => {
            Some((info.ipi_spec_dst.s_addr.to_ne_bytes().into(), 0))
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => {
            let host = Ipv6Addr::from(info.ipi6_addr.s6_addr);
            Some((host.into(), if host.is_unicast_link_local() { info.ipi6_ifindex } else { 0 }))
        }
        _ => None,
    }
}

/// Sends from the address that the client wrote to: it may accept answers from no other.
fn answer(socket: &UdpSocket, flow: &Flow, datagram: &[u8]) -> io::Result<()> {
    let to = SockaddrStorage::from(flow.client);
    let send = |from: ControlMessage<'_>| {
        sendmsg(socket.as_raw_fd(), &[IoSlice::new(datagram)], &[from], MsgFlags::MSG_DONTWAIT, Some(&to))
    };
    match flow.host {
        IpAddr::V4(host) => {
            let address = libc::in_addr { s_addr: u32::from_ne_bytes(host.octets()) };
            let from = libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: address, ipi_addr: address };
            send(ControlMessage::Ipv4PacketInfo(&from))?
        }
        IpAddr::V6(host) => {
            let address = libc::in6_addr { s6_addr: host.octets() };
            send(ControlMessage::Ipv6PacketInfo(&libc::in6_pktinfo { ipi6_addr: address, ipi6_ifindex: flow.link }))?
        }
    };
    Ok(())
}
