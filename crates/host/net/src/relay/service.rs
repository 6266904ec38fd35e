//! The process of the relay (the userland proxy). It serves the ports that have backends. A port without backends
//! refuses clients, like any closed port.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use nix::sys::socket::sockopt::BindToDevice;
use nix::sys::socket::{getsockopt, setsockopt};
use rustix::net::{Shutdown, sockopt};
use skep_model::services::service::Protocol;
use skep_os::companion::{Service, Sockets};
use tokio::runtime::Runtime;
use tokio::sync::{Semaphore, watch};

use super::datagrams::{self, MAX_CLIENTS};
use super::route::{Request, Route, Routes};
use super::streams::{self, Connections};

/// Length of a port's accept queue. The kernel may allow less.
const BACKLOG: i32 = 4096;
/// Limit for open connections on all ports, lowered if the process may open only few files.
const MAX_CONNECTIONS: usize = 16_384;
/// Files of the process's limit per connection. Each takes two, so half of the limit is left for everything else.
const FILES_PER_CONNECTION: usize = 4;
const MAX_THREADS: usize = 4;
/// Time for which a process without ports serves its open connections.
const RETIREMENT_LIMIT: Duration = Duration::from_secs(3600);
const RETIREMENT_POLL: Duration = Duration::from_millis(100);
const LOOPBACK: &str = "lo";

/// The relay with its ports, as its process runs it.
#[derive(Debug)]
pub struct RelayService {
    ports: BTreeMap<String, Port>,
    workers: Workers,
}

#[derive(Debug)]
struct Port {
    socket: Arc<OwnedFd>,
    /// The route in force. A socket of the process's predecessor has none at first, and its clients wait.
    route: Option<Route>,
    worker: Option<Worker>,
}

/// State that the tasks of all ports share.
#[derive(Debug)]
struct Workers {
    /// Started with the first task.
    runtime: Option<Runtime>,
    connections: Arc<Connections>,
    /// Permits for clients of UDP ports.
    clients: Arc<Semaphore>,
}

/// The task that serves one socket. It ends when `route` is dropped.
#[derive(Debug)]
struct Worker {
    route: watch::Sender<Route>,
    /// Disconnected once the task has closed its copy of the socket.
    ended: mpsc::Receiver<()>,
}

impl Default for RelayService {
    fn default() -> Self {
        let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        let files = files.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX);
        let limit = (files / FILES_PER_CONNECTION).min(MAX_CONNECTIONS);
        let workers = Workers {
            runtime: None,
            connections: Arc::new(Connections::new(limit)),
            clients: Arc::new(Semaphore::new(limit.min(MAX_CLIENTS))),
        };
        Self { ports: BTreeMap::new(), workers }
    }
}

impl RelayService {
    /// Keeps exactly these sockets. One that `routes` does not name keeps the route that it has.
    pub(super) fn follow(&mut self, routes: &Routes, sockets: &Sockets) -> io::Result<()> {
        for (name, _) in self.ports.extract_if(.., |name, _| !sockets.contains_key(name)) {
            self.workers.connections.port_removed(&name);
        }
        for (name, socket) in sockets {
            self.ports.entry(name.clone()).or_insert_with(|| Port {
                socket: socket.clone(),
                route: None,
                worker: None,
            });
        }
        self.reroute(routes)
    }

    /// Changes only the ports that `routes` names.
    pub(super) fn reroute(&mut self, routes: &Routes) -> io::Result<()> {
        let mut failures = Vec::new();
        for (name, route) in routes {
            if let Some(port) = self.ports.get_mut(name).filter(|port| port.route.as_ref() != Some(route))
                && let Err(error) = port.follow(name, route, &mut self.workers)
            {
                failures.push(format!("{name}: {error}"));
            }
        }
        if failures.is_empty() { Ok(()) } else { Err(io::Error::other(failures.join("; "))) }
    }

    pub(super) fn cut(&self, dead: &[IpAddr]) {
        self.workers.connections.cut(dead);
    }
}

impl Service for RelayService {
    /// The inputs are a sequence of requests. A socket's last route counts.
    fn set(&mut self, inputs: &[u8], sockets: Sockets) -> io::Result<()> {
        let mut routes = Routes::new();
        for request in serde_json::Deserializer::from_slice(inputs).into_iter() {
            match request? {
                Request::Reroute(newer) => routes.extend(newer),
                Request::Cut(dead) => self.cut(&dead),
            }
        }
        self.follow(&routes, &sockets)
    }

    fn ask(&mut self, question: &[u8]) -> io::Result<Vec<u8>> {
        match serde_json::from_slice(question)? {
            Request::Reroute(routes) => self.reroute(&routes)?,
            Request::Cut(dead) => self.cut(&dead),
        }
        Ok(Vec::new())
    }

    fn sockets(&self) -> Sockets {
        self.ports.iter().map(|(name, port)| (name.clone(), port.socket.clone())).collect()
    }

    fn close(&mut self) {
        for name in std::mem::take(&mut self.ports).into_keys() {
            self.workers.connections.port_removed(&name);
        }
    }

    /// Connections through the mesh also outlive their port: a removed service's tasks finish their requests.
    fn finish(&mut self, _is_ended: &dyn Fn() -> bool) {
        self.ports.clear();
        let deadline = Instant::now() + RETIREMENT_LIMIT;
        while self.workers.connections.count() > 0 && Instant::now() < deadline {
            std::thread::sleep(RETIREMENT_POLL);
        }
    }
}

impl Port {
    fn follow(&mut self, name: &str, route: &Route, workers: &mut Workers) -> io::Result<()> {
        let is_moved = self.route.take().is_some_and(|before| before.loopback_only != route.loopback_only);
        if is_moved || route.backends.is_empty() {
            self.stop();
        }
        match &self.worker {
            Some(worker) => _ = worker.route.send_replace(route.clone()),
            None if route.backends.is_empty() => refuse(&self.socket, route),
            None => {
                open(&self.socket, route)?;
                self.worker = Some(workers.start(name, self.socket.try_clone()?, route)?);
            }
        }
        self.route = Some(route.clone());
        Ok(())
    }

    fn stop(&mut self) {
        if let Some(Worker { route, ended }) = self.worker.take() {
            drop(route);
            let _ = ended.recv();
        }
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Workers {
    fn start(&mut self, name: &str, socket: OwnedFd, route: &Route) -> io::Result<Worker> {
        let runtime = self.runtime.take().map_or_else(new_runtime, Ok)?;
        let _context = self.runtime.insert(runtime).enter();
        let (sender, routes) = watch::channel(route.clone());
        let (running, ended) = mpsc::channel();
        let serving: futures_util::future::BoxFuture<'_, ()> = if route.protocol == Protocol::Tcp {
            Box::pin(streams::relay(streams::prepare(socket)?, name.into(), routes, self.connections.clone()))
        } else {
            Box::pin(datagrams::relay(datagrams::prepare(socket)?, routes, self.clients.clone()))
        };
        tokio::spawn(async move {
            serving.await;
            drop(running);
        });
        Ok(Worker { route: sender, ended })
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        // A plain drop would panic inside another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn new_runtime() -> io::Result<Runtime> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
    tokio::runtime::Builder::new_multi_thread().worker_threads(threads).thread_name("relay").enable_all().build()
}

/// Lets a bound socket receive. One that listens already keeps the connections in its queue.
fn open(socket: &OwnedFd, route: &Route) -> io::Result<()> {
    let device = OsString::from(if route.loopback_only { LOOPBACK } else { "" });
    if route.protocol != Protocol::Tcp {
        return Ok(setsockopt(socket, BindToDevice, &device)?);
    }
    // A listener's interfaces are chosen before it listens.
    if getsockopt(socket, BindToDevice)? != device {
        refuse(socket, route);
        setsockopt(socket, BindToDevice, &device)?;
    }
    // The port can then be bound again while connections to it are still open. Set only while the socket listens,
    // since two sockets that do not could share the port.
    sockopt::set_socket_reuseaddr(socket, true)?;
    Ok(rustix::net::listen(socket, BACKLOG)?)
}

/// Makes the kernel refuse clients, while the socket keeps its port.
fn refuse(socket: &OwnedFd, route: &Route) {
    if route.protocol == Protocol::Tcp {
        // A socket that does not listen would keep the mark of a shutdown, and pass it on to all its connections.
        if sockopt::socket_acceptconn(socket) == Ok(true) {
            let _ = rustix::net::shutdown(socket, Shutdown::Both);
        }
        let _ = sockopt::set_socket_reuseaddr(socket, false);
    } else if let Some(leg) = &route.mesh_leg {
        refuse_datagrams(socket, leg);
    }
}

/// Makes the kernel refuse datagrams to a bound socket, at once and as if there were none, while the socket keeps the
/// port. It is bound to the mesh's leg, which has no IPv6 and takes no new connections.
pub(crate) fn refuse_datagrams(socket: &impl AsFd, leg: &str) {
    if let Err(error) = setsockopt(socket, BindToDevice, &leg.into()) {
        tracing::debug!(%error, "cannot refuse datagrams that reach no task; they are lost");
    }
}
