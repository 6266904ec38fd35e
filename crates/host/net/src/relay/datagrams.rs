//! Relay of UDP datagrams from IPv6 ports of the host to IPv4 backends, which no rule can translate. As with Docker's
//! userland proxy, the backend sees the host as its client. The client gets answers from the address that it wrote to.
//!
//! A client keeps its backend while datagrams flow and the port still has that backend.

use std::collections::BTreeMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn6, recvmsg, sendmsg, setsockopt, sockopt,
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
    client: SocketAddrV6,
    host: Ipv6Addr,
    /// Index of the interface for link-local addresses, otherwise 0.
    link: u32,
}

struct Client {
    backend: SocketAddr,
    queue: mpsc::Sender<Vec<u8>>,
}

/// Prepares a bound IPv6 socket for [`relay`]. Must be called within a runtime.
pub(super) fn prepare(socket: OwnedFd) -> io::Result<UdpSocket> {
    setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
    let socket = std::net::UdpSocket::from(socket);
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

/// Runs until the sender of `route` is dropped. Each client takes a permit of `permits`; without one its datagrams are
/// lost.
pub(super) async fn relay(socket: UdpSocket, mut route: watch::Receiver<Route>, permits: Arc<Semaphore>) {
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
                clients.retain(|_, entry| route.backends.contains(&entry.backend));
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
            let message = recvmsg::<SockaddrIn6>(fd, &mut parts, Some(&mut control), flags)?;
            let to = message.cmsgs()?.find_map(|control| match control {
                ControlMessageOwned::Ipv6PacketInfo(info) => Some(info),
                _ => None,
            });
            let (Some(client), Some(to)) = (message.address, to) else { return Err(io::ErrorKind::InvalidData.into()) };
            let host = Ipv6Addr::from(to.ipi6_addr.s6_addr);
            let link = if host.is_unicast_link_local() { to.ipi6_ifindex } else { 0 };
            Ok((message.bytes, Flow { client: client.into(), host, link }))
        })
        .await
}

/// Sends from the address that the client wrote to: it may accept answers from no other.
fn answer(socket: &UdpSocket, flow: &Flow, datagram: &[u8]) -> io::Result<()> {
    let from = libc::in6_pktinfo { ipi6_addr: libc::in6_addr { s6_addr: flow.host.octets() }, ipi6_ifindex: flow.link };
    let parts = [IoSlice::new(datagram)];
    let control = [ControlMessage::Ipv6PacketInfo(&from)];
    let fd = socket.as_raw_fd();
    let to = SockaddrIn6::from(flow.client);
    sendmsg(fd, &parts, &control, MsgFlags::MSG_DONTWAIT, Some(&to))?;
    Ok(())
}
