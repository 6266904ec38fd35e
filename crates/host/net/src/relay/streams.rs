//! Relay of TCP connections. A new list of backends does not affect open connections.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::net::sockopt;
use skep_model::routing::proxy_protocol::header;
use skep_os::locked;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::route::{Owner, Route};

/// Time limit for connecting to a task. After it the next one is tried.
const TASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for connecting to a container, which is its port's only backend.
const CONTAINER_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before the next `accept` when the process has no file left.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);
/// Copy buffer per direction, in bytes.
const BUFFER: usize = 16 * 1024;

/// Open connections on all ports.
#[derive(Debug)]
pub(super) struct Connections {
    limit: usize,
    next: AtomicUsize,
    open: Mutex<BTreeMap<usize, Open>>,
}

#[derive(Debug)]
struct Open {
    /// Name of the socket that accepted the connection.
    port: Arc<str>,
    owner: Owner,
    /// `None` until a backend has accepted.
    backend: Option<IpAddr>,
    end: CancellationToken,
}

impl Connections {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, next: AtomicUsize::new(0), open: Mutex::default() }
    }

    pub(super) fn count(&self) -> usize {
        locked(&self.open).len()
    }

    /// Resets the connections to dead backends.
    pub(super) fn cut(&self, dead: &[IpAddr]) {
        self.end(&|open| open.backend.is_some_and(|backend| dead.contains(&backend)));
    }

    /// Ends the connections to a container's port. Those of the mesh go on until their task ends.
    pub(super) fn port_removed(&self, name: &str) {
        self.end(&|open| open.owner == Owner::Container && *open.port == *name);
    }

    fn end(&self, is_over: &dyn Fn(&Open) -> bool) {
        locked(&self.open).values().filter(|open| is_over(open)).for_each(|open| open.end.cancel());
    }
}

/// A connection's entry among the open ones.
struct Entry {
    number: usize,
    owner: Owner,
    end: CancellationToken,
    connections: Arc<Connections>,
}

impl Entry {
    /// Returns `None` at the limit of connections.
    fn new(connections: &Arc<Connections>, port: &Arc<str>, owner: Owner) -> Option<Self> {
        let mut open = locked(&connections.open);
        if open.len() >= connections.limit {
            return None;
        }
        let number = connections.next.fetch_add(1, Ordering::Relaxed);
        let end = CancellationToken::new();
        open.insert(number, Open { port: port.clone(), owner, backend: None, end: end.clone() });
        Some(Self { number, owner, end, connections: connections.clone() })
    }

    fn set_backend(&self, backend: IpAddr) {
        locked(&self.connections.open).entry(self.number).and_modify(|open| open.backend = Some(backend));
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        locked(&self.connections.open).remove(&self.number);
    }
}

/// Prepares a listening socket for [`relay`]. Must be called within a runtime.
pub(super) fn prepare(socket: OwnedFd) -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::from(socket);
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Accepts connections until the sender of `routes` is dropped.
pub(super) async fn relay(
    listener: TcpListener,
    name: Arc<str>,
    mut routes: watch::Receiver<Route>,
    connections: Arc<Connections>,
) {
    let mut turn = 0_usize;
    let mut is_full = false;
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            changed = routes.changed() => if changed.is_ok() { continue } else { return },
        };
        let (client, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::debug!(%error, "could not accept a connection to a published port");
                tokio::time::sleep(ACCEPT_DELAY).await;
                continue;
            }
        };
        let route = routes.borrow();
        if !client.local_addr().is_ok_and(|called| route.admits(from.ip(), called)) {
            let _ = client.set_zero_linger();
            continue;
        }
        let Some(entry) = Entry::new(&connections, &name, route.owner) else {
            if !std::mem::replace(&mut is_full, true) {
                tracing::warn!("too many relayed connections on published ports; resetting new ones");
            }
            let _ = client.set_zero_linger();
            continue;
        };
        is_full = false;
        turn = turn.wrapping_add(1);
        let backends = route.order(turn, from.ip().to_canonical());
        let named_client = route.proxy_protocol.then_some(from);
        tokio::spawn(async move {
            if let Err(error) = relay_connection(client, &backends, named_client, &entry).await {
                tracing::debug!(%error, client = %from, "a relayed connection has failed");
            }
        });
    }
}

/// Relays one connection until it ends. With `named_client`, it begins with a PROXY protocol header.
async fn relay_connection(
    mut client: TcpStream,
    backends: &[SocketAddr],
    named_client: Option<SocketAddr>,
    entry: &Entry,
) -> io::Result<()> {
    // The mesh resets a failed connection, as its rules do. A container's port closes it, as Docker's proxy does, so
    // the client still gets the last output of a container that has exited.
    let abort = |stream: &TcpStream| {
        if entry.owner == Owner::Mesh {
            let _ = stream.set_zero_linger();
        }
    };
    let canonical = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    let head = match named_client {
        Some(from) => header(canonical(from), canonical(client.local_addr()?)),
        None => Vec::new(),
    };
    let mut server = connect_backend(&client, backends, &head, entry).await.inspect_err(|_| abort(&client))?;
    let passed = tokio::select! {
        passed = tokio::io::copy_bidirectional_with_sizes(&mut client, &mut server, BUFFER, BUFFER) => passed.map(drop),
        () = entry.end.cancelled() => Err(io::Error::other("the backend is gone")),
    };
    passed.inspect_err(|_| [&client, &server].into_iter().for_each(abort))
}

/// Connects to the first backend that accepts, and sends it `head`.
async fn connect_backend(
    client: &TcpStream,
    backends: &[SocketAddr],
    head: &[u8],
    entry: &Entry,
) -> io::Result<TcpStream> {
    let limit = if entry.owner == Owner::Mesh { TASK_TIMEOUT } else { CONTAINER_TIMEOUT };
    let mut last = io::Error::other("no backend accepts connections");
    for backend in backends {
        let connecting = async {
            let mut server = TcpStream::connect(backend).await?;
            entry.set_backend(backend.ip());
            for stream in [client.as_fd(), server.as_fd()] {
                sockopt::set_tcp_nodelay(stream, true)?;
                sockopt::set_socket_keepalive(stream, true)?;
            }
            server.write_all(head).await?;
            Ok(server)
        };
        match tokio::time::timeout(limit, connecting).await {
            Ok(Ok(server)) => return Ok(server),
            Ok(Err(error)) => last = error,
            Err(_) => last = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(last)
}
