//! Relay of TCP connections to published ports that rules cannot translate: those of IPv6 clients, because the mesh is
//! IPv4 only, and those that must begin with a PROXY protocol header, which names the client.
//!
//! ```text
//!   client --> host:8080 (listener of the daemon) --> ing-<tag> --(ingress overlay)--> task:80
//! ```
//!
//! The daemon listens on every published TCP port that has a backend. Connections that rules translate never reach the
//! listener. A port without a backend refuses connections like any closed port.
//!
//! A new list of backends does not affect open connections, except that those to dead backends are reset. All end with
//! the daemon.
//!
//! Decides which backend gets a connection, and when to give up. Must not know why a port is relayed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::net::{Shutdown, sockopt};
use skep_model::plan::{Backend, MeshPort};
use skep_model::proxy_protocol::header;
use skep_os::locked;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::reserve;
use crate::balance::order;
use crate::sorted::differences;

/// Length of a port's accept queue. The kernel may allow less.
const BACKLOG: i32 = 4096;
/// Limit for open connections on all ports, lowered if the daemon may open only few files.
const MAX_CONNECTIONS: usize = 16_384;
/// Files of the daemon's limit per connection. Each takes two, so half of the limit is left for everything else.
const FILES_PER_CONNECTION: usize = 4;
/// Time limit for connecting to one backend.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before the next `accept` when the daemon has no file left.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);
/// Copy buffer per direction, in bytes.
const BUFFER: usize = 16 * 1024;

#[derive(Debug)]
pub(super) struct Relays {
    ports: BTreeMap<u16, Relay>,
    connections: Arc<Connections>,
    /// Ends all connections when the mesh is dropped.
    _end: DropGuard,
}

#[derive(Debug)]
struct Relay {
    plan: MeshPort,
    /// Sends changes of the plan to the task that accepts.
    port: watch::Sender<MeshPort>,
    /// The socket that also reserves the port.
    listener: Arc<TcpListener>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Relay {
    fn drop(&mut self) {
        // The socket must stay bound and refuse connections again. Closing this descriptor would not do: another one
        // keeps it open.
        let _ = rustix::net::shutdown(&*self.listener, Shutdown::Both);
        let _ = sockopt::set_socket_reuseaddr(&*self.listener, false);
        self.task.abort();
    }
}

impl Relays {
    /// `address_for` returns the address by which this host reaches a backend.
    pub(super) fn new(address_for: fn(Ipv4Addr) -> Ipv4Addr) -> Self {
        let end = CancellationToken::new();
        let connections = Connections {
            address_for,
            permits: Arc::new(Semaphore::new(connection_limit())),
            next: AtomicUsize::new(0),
            open: Mutex::default(),
            end: end.clone(),
        };
        Self { ports: BTreeMap::new(), connections: Arc::new(connections), _end: end.drop_guard() }
    }

    /// Relays exactly these ports; `reserved` returns the bound socket of one. Returns the number of relays that were
    /// started or stopped, and the failures in words. Must be called within a runtime.
    pub(super) fn update<'p, 'h, F: AsFd + 'h>(
        &mut self,
        wanted: impl Iterator<Item = (u16, &'p MeshPort)>,
        reserved: impl Fn(u16) -> Option<&'h F>,
    ) -> (usize, Vec<String>) {
        let now = self.ports.iter().map(|(port, relay)| (*port, &relay.plan));
        let taken = wanted.filter(|(_, plan)| !plan.ring.backends.is_empty());
        let differences = differences(now, taken).into_iter();
        let differences: Vec<_> = differences.map(|(port, _, plan)| (port, plan.cloned())).collect();
        let mut changes = 0;
        let mut failures = Vec::new();
        for (port, plan) in differences {
            // A listener's interfaces are chosen before it listens.
            let is_moved =
                |relay: &Relay| plan.as_ref().is_some_and(|plan| plan.loopback_only != relay.plan.loopback_only);
            if self.ports.get(&port).is_some_and(is_moved) {
                self.ports.remove(&port);
            }
            match (plan, self.ports.get_mut(&port)) {
                (None, _) => {
                    self.ports.remove(&port);
                    changes += 1;
                }
                (Some(plan), Some(relay)) => {
                    relay.port.send_replace(plan.clone());
                    relay.plan = plan;
                }
                (Some(plan), None) => {
                    // Ports that could not be reserved have been reported already.
                    let Some(socket) = reserved(port) else { continue };
                    match self.listen(socket.as_fd(), plan) {
                        Ok(relay) => {
                            self.ports.insert(port, relay);
                            changes += 1;
                        }
                        Err(error) => failures.push(format!("cannot listen on published port {port}/tcp: {error}")),
                    }
                }
            }
        }
        (changes, failures)
    }

    fn listen(&self, socket: impl AsFd, plan: MeshPort) -> io::Result<Relay> {
        reserve::accept(&socket, plan.loopback_only)?;
        // A restarted daemon can then bind the port while connections of this run are still open. Set only while the
        // socket listens, since two sockets that do not could share the port.
        sockopt::set_socket_reuseaddr(&socket, true)?;
        rustix::net::listen(&socket, BACKLOG)?;
        let listener = std::net::TcpListener::from(socket.as_fd().try_clone_to_owned()?);
        listener.set_nonblocking(true)?;
        let listener = Arc::new(TcpListener::from_std(listener)?);
        let (port, ports) = watch::channel(plan.clone());
        let task = tokio::spawn(accept(Arc::clone(&listener), ports, Arc::clone(&self.connections)));
        Ok(Relay { plan, port, listener, task })
    }

    /// Resets connections to dead backends.
    pub(super) fn cut(&self, dead: &BTreeSet<Ipv4Addr>) {
        let open = locked(&self.connections.open);
        open.values().filter(|(backend, _)| dead.contains(backend)).for_each(|(_, cut)| cut.cancel());
    }
}

/// Limit for open connections.
pub(super) fn connection_limit() -> usize {
    let files = nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE);
    usize::try_from(files.map_or(1024, |(soft, _)| soft))
        .unwrap_or(usize::MAX)
        .div_euclid(FILES_PER_CONNECTION)
        .min(MAX_CONNECTIONS)
}

/// Open connections on all ports.
#[derive(Debug)]
struct Connections {
    address_for: fn(Ipv4Addr) -> Ipv4Addr,
    permits: Arc<Semaphore>,
    next: AtomicUsize,
    open: Mutex<BTreeMap<usize, (Ipv4Addr, CancellationToken)>>,
    end: CancellationToken,
}

async fn accept(listener: Arc<TcpListener>, port: watch::Receiver<MeshPort>, connections: Arc<Connections>) {
    let mut turn = 0_usize;
    let mut full = false;
    loop {
        let (client, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return,
            Err(error) => {
                tracing::debug!(%error, "could not accept a connection to a published port");
                tokio::time::sleep(ACCEPT_DELAY).await;
                continue;
            }
        };
        let Ok(permits) = Arc::clone(&connections.permits).try_acquire_owned() else {
            if !std::mem::replace(&mut full, true) {
                tracing::warn!("too many relayed connections on published ports; resetting new ones");
            }
            let _ = client.set_zero_linger();
            continue;
        };
        full = false;
        turn = turn.wrapping_add(1);
        let (backends, header) = {
            let port = port.borrow();
            (order(&port.ring, turn, from.ip().to_canonical()), port.proxy_protocol.then(|| header_of(&client, from)))
        };
        let connections = Arc::clone(&connections);
        tokio::spawn(async move {
            if let Err(error) = relay_connection(client, &backends, &header.unwrap_or_default(), &connections).await {
                tracing::debug!(%error, client = %from, "a relayed connection was reset");
            }
            drop(permits);
        });
    }
}

/// Relays one connection until it ends. An error resets both sides.
async fn relay_connection(
    mut client: TcpStream,
    backends: &[Backend],
    header: &[u8],
    connections: &Arc<Connections>,
) -> io::Result<()> {
    let begun = connect_backend(&client, backends, header, connections).await;
    let (mut server, entry) = begun.inspect_err(|_| _ = client.set_zero_linger())?;
    let passed = tokio::select! {
        passed = tokio::io::copy_bidirectional_with_sizes(&mut client, &mut server, BUFFER, BUFFER) => passed.map(drop),
        () = entry.cut.cancelled() => Err(io::Error::other("the backend is gone")),
    };
    passed.inspect_err(|_| _ = (client.set_zero_linger(), server.set_zero_linger()))
}

/// Header that names the client to the task; empty if the client is gone already.
fn header_of(client: &TcpStream, from: SocketAddr) -> Vec<u8> {
    let canonical = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    client.local_addr().map(|to| header(canonical(from), canonical(to))).unwrap_or_default()
}

/// Connects to the first backend that accepts, and sends it the header.
async fn connect_backend(
    client: &TcpStream,
    backends: &[Backend],
    header: &[u8],
    connections: &Arc<Connections>,
) -> io::Result<(TcpStream, Entry)> {
    let mut last = io::Error::other("no backend accepts connections");
    for backend in backends {
        let entry = Entry::new(connections, backend.address);
        let connecting = async {
            let mut server = TcpStream::connect(((connections.address_for)(backend.address), backend.port)).await?;
            for stream in [client.as_fd(), server.as_fd()] {
                sockopt::set_tcp_nodelay(stream, true)?;
                sockopt::set_socket_keepalive(stream, true)?;
            }
            server.write_all(header).await?;
            Ok(server)
        };
        match tokio::time::timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(Ok(server)) => return Ok((server, entry)),
            Ok(Err(error)) => last = error,
            Err(_) => last = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(last)
}

/// A connection's entry among the open ones.
struct Entry {
    number: usize,
    cut: CancellationToken,
    connections: Arc<Connections>,
}

impl Entry {
    fn new(connections: &Arc<Connections>, backend: Ipv4Addr) -> Self {
        let number = connections.next.fetch_add(1, Ordering::Relaxed);
        let cut = connections.end.child_token();
        let mut open = locked(&connections.open);
        open.insert(number, (backend, cut.clone()));
        drop(open);
        Self { number, cut, connections: Arc::clone(connections) }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        locked(&self.connections.open).remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    /// Starts a server on 127.0.0.`last` that answers with its number and the header that it has received.
    async fn serve(last: u8) -> Backend {
        let listener = TcpListener::bind((Ipv4Addr::new(127, 0, 0, last), 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                tokio::spawn(async move {
                    let mut head = [0; 28];
                    stream.read_exact(&mut head).await.unwrap();
                    stream.write_all(&[&[last], &head[..]].concat()).await.unwrap();
                    let (mut reader, mut writer) = stream.split();
                    let _ = tokio::io::copy(&mut reader, &mut writer).await;
                });
            }
        });
        Backend { address: Ipv4Addr::new(127, 0, 0, last), port }
    }

    /// Connects, checks the header that the server has received, and returns the server's number.
    async fn ask(port: u16) -> io::Result<(TcpStream, u8)> {
        let mut client = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        let mut answer = [0; 29];
        client.read_exact(&mut answer).await?;
        let told = header(client.local_addr()?, client.peer_addr()?);
        assert_eq!(answer[1..], told, "the client's address, and the one it came to");
        Ok((client, answer[0]))
    }

    #[tokio::test]
    async fn a_port_follows_its_backends_and_refuses_without_them() {
        // Bound by number, as published ports are. A port chosen by the kernel would change at the next `listen`.
        let port = std::net::TcpListener::bind("[::]:0").unwrap().local_addr().unwrap().port();
        let socket = {
            use rustix::net::{AddressFamily, SocketType, bind, socket};
            let socket = socket(AddressFamily::INET6, SocketType::STREAM, None).unwrap();
            bind(&socket, &SocketAddr::from((std::net::Ipv6Addr::UNSPECIFIED, port))).unwrap();
            socket
        };
        let (one, two) = (serve(2).await, serve(3).await);
        let mut relays = Relays::new(|address| address);
        let tell = |relays: &mut Relays, backends: &[Backend]| {
            let plan = MeshPort { ring: backends.to_vec().into(), proxy_protocol: true, ..MeshPort::default() };
            let (changes, failures) = relays.update([(port, &plan)].into_iter(), |_| Some(&socket));
            assert_eq!(failures, Vec::<String>::new());
            changes
        };
        assert_eq!((tell(&mut relays, &[one, two]), tell(&mut relays, &[one, two])), (1, 0));
        let (mut kept, first) = ask(port).await.unwrap();
        assert_ne!(ask(port).await.unwrap().1, first, "the next one");
        let other = if first == 2 { two } else { one };

        tell(&mut relays, &[other]);
        for _ in 0..3 {
            assert_ne!(ask(port).await.unwrap().1, first);
        }
        for _ in 0..2 {
            assert_eq!(tell(&mut relays, &[]), 1);
            assert_eq!(ask(port).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
            assert_eq!(tell(&mut relays, &[Backend { port: 1, ..one }, other]), 1);
            assert_ne!(ask(port).await.unwrap().1, first, "where one does not answer, the next is tried");
            assert_ne!(ask(port).await.unwrap().1, first);
        }

        // An open connection goes on until its backend is dead.
        let mut byte = [0];
        kept.write_all(b"x").await.unwrap();
        kept.read_exact(&mut byte).await.unwrap();
        relays.cut(&[Ipv4Addr::new(127, 0, 0, first)].into());
        let told = tokio::time::timeout(Duration::from_secs(5), kept.read(&mut byte)).await.unwrap();
        assert_eq!(told.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
        assert_eq!(relays.connections.open.lock().unwrap().values().filter(|(b, _)| b.octets()[3] == first).count(), 0);
    }
}
