//! A backend of the proxy: one task, or one server outside the swarm. The proxy connects to the backend and probes it,
//! and so notices a dead host sooner than the swarm's leader does.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use rustix::net::sockopt;
use skep_model::kubernetes::calls::{POD_PEER_PORT, PodCall, PodEndpoints};
use skep_model::routing::proxy::{PoolMember, identity_domain};
use skep_routes::service::{Location, Scheme, Server};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::client::TlsStream;

use super::pool::{Connection, Pool, Wanted};
use crate::error::ConnectionError;
use crate::tls::client;
use crate::tls::server::Tls;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without a response after which the proxy probes whether the task's host is alive.
const PROBE_AFTER: Duration = Duration::from_millis(250);
const PROBE_TIMEOUT: Duration = Duration::from_millis(400);
const MAX_PROBE_PERIOD: Duration = Duration::from_secs(4);
/// Port that probes connect to. Nothing listens there, so the task's kernel answers and the application sees nothing.
const PROBE_PORT: u16 = 9;
/// Time after which a request gives up on a task that answers no probe, if no other backend can take it.
const MAX_SILENCE: Duration = Duration::from_secs(10);
/// Time that a new task has to start listening. Meanwhile, requests wait for it instead of failing.
const START_PERIOD: Duration = Duration::from_secs(10);

/// The proxy's access to the host's networks. All sockets are non-blocking.
pub trait Sockets: Send + Sync + 'static {
    /// Returns a socket that reaches an address on an overlay, and the address to connect it to.
    fn to_overlay(&self, address: SocketAddrV4) -> io::Result<(OwnedFd, SocketAddrV4)>;

    /// Returns a bound socket that does not listen yet. The host shuts it down when a container needs the port.
    fn bind(&self, address: SocketAddr, on_overlay: bool) -> io::Result<Arc<OwnedFd>>;
}

/// Turns off Nagle's algorithm, and turns on keepalives that detect a dead peer within two minutes.
pub(crate) fn tune(socket: &impl std::os::fd::AsFd) -> io::Result<()> {
    sockopt::set_tcp_nodelay(socket, true)?;
    sockopt::set_tcp_keepidle(socket, Duration::from_secs(30))?;
    sockopt::set_tcp_keepintvl(socket, Duration::from_secs(10))?;
    Ok(sockopt::set_socket_keepalive(socket, true)?)
}

/// The way to a pod that is behind its host's proxy.
#[derive(PartialEq)]
pub(crate) struct Gate {
    pod: Ipv4Addr,
    proxy: Option<Ipv4Addr>,
    /// The identity that the other proxy must prove.
    domain: String,
}

impl Gate {
    /// Every route to such a pod takes this way, since its firewall trusts whatever its host's proxy sends.
    pub(super) fn of(server: &Server, pod: Ipv4Addr, pods: &PodEndpoints) -> Option<Self> {
        let proxied =
            pods.proxied.get(&pod).filter(|_| !matches!(server.scheme, Scheme::ToPeer | Scheme::ToLocalPod))?;
        Some(Self { pod, proxy: proxied.proxy, domain: proxied.domain.clone() })
    }
}

pub(crate) struct Backend {
    pub(crate) server: Server,
    /// The task behind this backend; `None` for a server outside the swarm.
    pub(crate) task: Option<PoolMember>,
    pub(crate) gate: Option<Gate>,
    /// Host and port.
    pub(crate) authority: String,
    /// Value that names this backend in sticky cookies. It is the same on all hosts.
    pub(crate) id: u64,
    pub(crate) pool: Pool,
    pub(super) is_healthy: AtomicBool,
    /// True if a connection or a probe has failed, and no connection has succeeded since.
    is_down: AtomicBool,
    was_reached: AtomicBool,
    added_at: Instant,
    /// Time of the last probe, and whether it was answered. All slow requests share one probe.
    last_probe: tokio::sync::Mutex<Option<(Instant, bool)>>,
    sockets: Arc<dyn Sockets>,
}

/// The hash of a name for sticky cookies. It must not change between releases.
pub(crate) fn sticky_id(name: &str) -> u64 {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, name.as_bytes());
    digest.as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes)
}

impl Backend {
    pub(crate) fn new(server: Server, task: Option<PoolMember>, gate: Option<Gate>, sockets: Arc<dyn Sockets>) -> Self {
        let (Location::Host(name) | Location::Pool(name)) = &server.location;
        let host = task.map_or_else(|| name.clone(), |task| task.address.to_string());
        let authority = format!("{host}:{}", server.port);
        Self {
            id: sticky_id(&authority),
            server,
            task,
            gate,
            authority,
            pool: Pool::new(),
            is_healthy: AtomicBool::new(true),
            is_down: AtomicBool::new(false),
            was_reached: AtomicBool::new(false),
            added_at: Instant::now(),
            last_probe: tokio::sync::Mutex::default(),
            sockets,
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.is_healthy.load(Relaxed) && !self.is_down.load(Relaxed)
    }

    pub(crate) fn is_starting(&self) -> bool {
        self.task.is_some() && !self.was_reached.load(Relaxed) && self.added_at.elapsed() < START_PERIOD
    }

    /// The first connection ends the start, and the refusals until then no longer count.
    fn note_reached(&self) {
        if self.is_starting() {
            self.is_down.store(false, Relaxed);
        }
        self.was_reached.store(true, Relaxed);
    }

    /// Call it before an attempt to connect. The result returns whether the task has taken its first connection since.
    /// The attempt's failure is then out of date, and says nothing about the task.
    pub(crate) fn watch_start(self: &Arc<Self>) -> impl Fn() -> bool + use<> {
        let starting = self.is_starting().then(|| self.clone());
        move || starting.as_ref().is_some_and(|backend| backend.was_reached.load(Relaxed))
    }

    /// Returns the `Host` header to send if the option `passHostHeader` is off.
    pub(crate) fn host_header(&self) -> &str {
        let usual_port = if self.server.scheme == Scheme::Https { ":443" } else { ":80" };
        self.authority.strip_suffix(usual_port).filter(|_| self.task.is_none()).unwrap_or(&self.authority)
    }

    fn host(&self) -> &str {
        skep_routes::path::split_host(&self.authority).0.trim_matches(['[', ']'])
    }

    pub(crate) async fn dial(&self, port: u16) -> io::Result<TcpStream> {
        let connect = async {
            let Some(task) = self.task else { return TcpStream::connect((self.host(), port)).await };
            let (address, port) = match &self.gate {
                Some(gate) => (gate.proxy, POD_PEER_PORT),
                None if self.server.scheme == Scheme::ToPeer => (task.proxy, port),
                None => (Some(task.address), port),
            };
            let address = address.ok_or(ErrorKind::HostUnreachable)?;
            let (socket, address) = self.sockets.to_overlay(SocketAddrV4::new(address, port))?;
            TcpSocket::from_std_stream(socket.into()).connect(address.into()).await
        };
        let stream = timeout(self.server.transport.dial_timeout.unwrap_or(CONNECT_TIMEOUT), connect).await??;
        // A peer proxy shows only by its handshake that the task listens.
        if self.server.scheme != Scheme::ToPeer && self.gate.is_none() {
            self.note_reached();
        }
        tune(&stream).map(|()| stream)
    }

    /// Connects to a pod through its host's proxy. Without a `protocol` that proxy passes the bytes on unread.
    pub(crate) async fn dial_through(
        &self,
        gate: &Gate,
        protocol: Option<&str>,
        wanted: Wanted<'_>,
        tls: &Tls,
    ) -> Result<TlsStream<TcpStream>, ConnectionError> {
        let identity = tls.callers.get(wanted.caller).cloned().zip(wanted.source);
        let (mut config, source) = identity.ok_or(ConnectionError::NoIdentity)?;
        config.alpn_protocols = Vec::from_iter(protocol.map(Vec::from));
        let name = PodCall { source, target: SocketAddrV4::new(gate.pod, self.server.port) }.server_name(&gate.domain);
        let stream = self.dial(self.server.port).await?;
        let handshake = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name.try_into()?, stream);
        let stream = timeout(CONNECT_TIMEOUT, handshake).await??;
        self.note_reached();
        Ok(stream)
    }

    pub(crate) async fn connect(
        &self,
        port: u16,
        wanted: Wanted<'_>,
        tls: &Tls,
    ) -> Result<Connection, ConnectionError> {
        let Some(gate) = &self.gate else { return self.speak_http(self.dial(port).await?, port, wanted, tls).await };
        let protocol = (self.server.scheme != Scheme::Https).then(|| wanted.protocol());
        let stream = Box::new(Box::pin(self.dial_through(gate, protocol, wanted, tls)).await?);
        Box::pin(self.speak_http(stream, port, wanted, tls)).await
    }

    pub(crate) async fn speak_http(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        port: u16,
        wanted: Wanted<'_>,
        tls: &Tls,
    ) -> Result<Connection, ConnectionError> {
        let transport = &self.server.transport;
        let secured = match (self.server.scheme, &self.server.location) {
            // The server name tells the other proxy which task is meant.
            (Scheme::ToPeer, Location::Pool(pool)) => Some((
                tls.callers.get(wanted.caller).ok_or(ConnectionError::NoIdentity)?.clone(),
                format!("{}.{}", self.host().replace('.', "-"), identity_domain(pool)),
            )),
            (Scheme::Https, _) => Some((
                if transport.skips_verification {
                    skep_outbound::tls::AnyServer::unchecked_config()
                } else {
                    client::verifying(&transport.roots)
                },
                transport.server_name.as_deref().unwrap_or(self.host()).to_owned(),
            )),
            _ => None,
        };
        let connection = match secured {
            None => Connection::open(stream, wanted).await?,
            Some((mut config, name)) => {
                config.alpn_protocols = vec![wanted.protocol().into()];
                let handshake = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name.try_into()?, stream);
                Connection::open(timeout(CONNECT_TIMEOUT, handshake).await??, wanted).await?
            }
        };
        self.note_reached();
        if port == self.server.port {
            self.pool.share(&connection);
        }
        Ok(connection)
    }

    /// Returns whether the backend takes connections. Tries one only if the backend is new or has failed.
    pub(crate) async fn is_listening(&self) -> bool {
        (self.was_reached.load(Relaxed) && self.is_up())
            || matches!(timeout(PROBE_TIMEOUT, self.dial(self.server.port)).await, Ok(Ok(_)))
    }

    /// Makes balancers prefer other backends until this one takes a connection again.
    pub(crate) fn mark_down(self: &Arc<Self>) {
        if self.is_down.swap(true, Relaxed) {
            return;
        }
        self.pool.clear();
        let backend = self.clone();
        tokio::spawn(async move {
            let mut pause = PROBE_AFTER;
            while !backend.pool.is_closed() {
                sleep(pause).await;
                if backend.dial(backend.server.port).await.is_ok() {
                    return backend.is_down.store(false, Relaxed);
                }
                pause = MAX_PROBE_PERIOD.min(pause * 2);
            }
        });
    }

    /// Runs `work`, and returns `None` if the task's host stops answering probes meanwhile. It gives up at once if
    /// `can_move` says that another backend could take over, and otherwise after [`MAX_SILENCE`].
    pub(crate) async fn while_alive<T>(
        self: &Arc<Self>,
        work: impl Future<Output = T> + Unpin,
        can_move: impl Fn() -> bool + Sync,
    ) -> Option<T> {
        let dead = async {
            crate::workers::cheap_sleep(PROBE_AFTER).await;
            Box::pin(self.silence(&can_move)).await;
        };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = dead, if self.task.is_some() => None,
        }
    }

    async fn silence(self: &Arc<Self>, can_move: &(dyn Fn() -> bool + Sync)) {
        let mut pause = PROBE_AFTER;
        let mut heard_at = Instant::now();
        loop {
            if self.answers_probe().await {
                pause = MAX_PROBE_PERIOD.min(pause * 2);
                heard_at = Instant::now();
            } else {
                self.mark_down();
                if can_move() || heard_at.elapsed() > MAX_SILENCE {
                    return;
                }
            }
            sleep(pause).await;
        }
    }

    async fn answers_probe(&self) -> bool {
        let mut last = self.last_probe.lock().await;
        if let Some((_, answered)) = last.filter(|(at, _)| at.elapsed() < PROBE_AFTER) {
            return answered;
        }
        // The first packet may be lost, or dropped by a firewall in the container.
        let second = async {
            sleep(PROBE_TIMEOUT / 3).await;
            self.dial(self.server.port).await
        };
        let either = async {
            tokio::select! { first = self.dial(PROBE_PORT) => first, second = second => second }
        };
        let answered = match timeout(PROBE_TIMEOUT, either).await {
            Ok(Ok(_)) => true,
            Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
            Err(_) => false,
        };
        *last = Some((Instant::now(), answered));
        answered
    }
}
