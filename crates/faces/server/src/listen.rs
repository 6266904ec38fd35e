//! Binds the unix and TCP sockets on which the daemon serves its API, and accepts connections on them.

mod address;
mod exposed;
mod passed;
mod read_only;

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use skep_os::companion::Keeper;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, Interest, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use self::address::Address;
pub use self::exposed::exposure;
pub use self::passed::PassedSockets;
use crate::boxed;
use crate::tls::{TlsError, TlsFiles};

/// Prefix of the names under which TCP sockets are kept while the daemon restarts. Other builds read the names.
const KEPT_PREFIX: &str = "api ";
/// Time limit for a client's TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    #[error("cannot listen on {address}")]
    Bind { address: String, source: io::Error },
    #[error("invalid bind address ({host}): {reason}")]
    Address { host: String, reason: String },
    #[error("no sockets found via socket activation: make sure the service was started by systemd")]
    NonePassed,
    #[error("systemd passed no socket {wanted}, only {known}")]
    NotPassed { wanted: String, known: String },
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// A bound socket.
pub enum Listener {
    /// `path` is removed at the end. It is `None` if the socket belongs to the service manager.
    Unix { listener: UnixListener, path: Option<PathBuf> },
    /// Its clients have the role `read-only`.
    ReadOnly(UnixListener),
    Tcp {
        listener: TcpListener,
        tls: Option<TlsAcceptor>,
        /// Connections are accepted only from this time on.
        opens_at: Instant,
    },
}

impl Listener {
    /// Binds the address of a `--host` flag; `fd://` may name several sockets. A unix socket that a dead daemon left
    /// behind is replaced. Members of `group`, or of `docker` if that group exists, may use it.
    #[boxed]
    pub async fn bind(
        host: &str,
        passed: &mut PassedSockets,
        keeper: &Keeper,
        group: Option<&str>,
        tls: Option<&TlsFiles>,
        open_on_purpose: bool,
    ) -> Result<Vec<Self>, ListenError> {
        let failed = |source| ListenError::Bind { address: host.to_owned(), source };
        let acceptor = || Ok::<_, TlsError>(tls.map(TlsFiles::load).transpose()?.map(TlsAcceptor::from));
        match address::parse(host, tls.is_some())? {
            Address::Unix(path) => Ok(vec![bind_unix(&path, group).map_err(failed)?]),
            Address::Tcp(address) => {
                let name = format!("{KEPT_PREFIX}{host}");
                let listener = match keeper.get(&name) {
                    Some(kept) => TcpListener::from_std(kept.into()),
                    None => TcpListener::bind(&address).await,
                };
                let listener = listener.map_err(failed)?;
                keeper.keep(&[(&name, listener.as_fd())]);
                let is_loopback = listener.local_addr().is_ok_and(|address| address.ip().is_loopback());
                let (warnings, pause) = exposed::judge(is_loopback, tls, open_on_purpose);
                for warning in warnings {
                    tracing::warn!(host, "{warning}");
                }
                Ok(vec![Self::Tcp { listener, tls: acceptor()?, opens_at: Instant::now() + pause }])
            }
            Address::Passed(which) => {
                let tls = acceptor()?;
                let sockets = passed.choose(&which)?.into_iter();
                sockets.map(|socket| listen_on(socket, tls.clone()).map_err(failed)).collect()
            }
        }
    }

    /// Closes the TCP sockets of an earlier daemon that `hosts` no longer has. Clients wait on the others.
    pub fn release_others(keeper: &Keeper, hosts: &[String]) {
        let is_wanted = |kept: &str| hosts.iter().any(|host| host == kept);
        keeper.release(&|name| name.strip_prefix(KEPT_PREFIX).is_some_and(|kept| !is_wanted(kept)));
    }

    /// Binds `readonly.sock` in the exec root.
    pub fn read_only(exec_root: &Path) -> io::Result<Self> {
        read_only::bind(exec_root).map(Self::ReadOnly)
    }

    /// Path of a unix socket.
    pub fn path(&self) -> Option<PathBuf> {
        match self {
            Self::Unix { listener, .. } | Self::ReadOnly(listener) => {
                listener.local_addr().ok()?.as_pathname().map(Path::to_owned)
            }
            Self::Tcp { .. } => None,
        }
    }

    /// Address of a TCP listener, with the port that it got.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        match self {
            Self::Unix { .. } | Self::ReadOnly(_) => None,
            Self::Tcp { listener, .. } => listener.local_addr().ok(),
        }
    }

    /// Accepts the next connection. Its TLS handshake comes later.
    pub(crate) async fn accept(&self) -> io::Result<Incoming> {
        match self {
            Self::Unix { listener, .. } | Self::ReadOnly(listener) => Ok(Incoming::Unix(listener.accept().await?.0)),
            Self::Tcp { listener, tls, opens_at } => {
                if Instant::now() < *opens_at {
                    tokio::time::sleep_until(*opens_at).await;
                }
                let (stream, _) = listener.accept().await?;
                stream.set_nodelay(true)?;
                Ok(Incoming::Tcp(stream, tls.clone()))
            }
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Self::Unix { path: Some(path), .. } = self {
            let _ = std::fs::remove_file(path);
        }
    }
}

fn bind_unix(path: &Path, group: Option<&str>) -> io::Result<Listener> {
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent)?;
    }
    match std::fs::symlink_metadata(path) {
        Ok(found) if found.file_type().is_socket() => {
            // Another daemon that still runs would lose its clients with its socket.
            if std::os::unix::net::UnixStream::connect(path).is_ok() {
                return Err(io::Error::new(io::ErrorKind::AddrInUse, "another daemon serves this socket"));
            }
            std::fs::remove_file(path)?;
        }
        Ok(_) => return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the file exists and is not a socket")),
        Err(e) if e.kind() == io::ErrorKind::NotFound => {}
        Err(e) => return Err(e),
    }
    let listener = std::os::unix::net::UnixListener::bind(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o660))?;
    match group_id(group.unwrap_or("docker")) {
        Some(gid) => std::os::unix::fs::chown(path, None, Some(gid))?,
        None if matches!(group, None | Some("docker")) => {
            tracing::warn!("could not change group {} to docker: group docker not found", path.display());
        }
        None if group.is_some_and(|g| !g.is_empty()) => {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("group {} not found", group.unwrap_or_default()),
            ));
        }
        None => {}
    }
    listener.set_nonblocking(true)?;
    Ok(Listener::Unix { listener: UnixListener::from_std(listener)?, path: Some(path.to_owned()) })
}

/// Serves on a socket that is already listening.
fn listen_on(socket: OwnedFd, tls: Option<TlsAcceptor>) -> io::Result<Listener> {
    let unix = std::os::unix::net::UnixListener::from(socket);
    unix.set_nonblocking(true)?;
    // For a socket of another family this is an error.
    if unix.local_addr().is_ok() {
        return Ok(Listener::Unix { listener: UnixListener::from_std(unix)?, path: None });
    }
    let tcp = std::net::TcpListener::from(OwnedFd::from(unix));
    tcp.local_addr()?;
    Ok(Listener::Tcp { listener: TcpListener::from_std(tcp)?, tls, opens_at: Instant::now() })
}

/// Looks up a group in /etc/group, because a static binary cannot use nsswitch. A number is its own id.
fn group_id(name: &str) -> Option<u32> {
    if let Ok(gid) = name.parse() {
        return Some(gid);
    }
    let groups = std::fs::read_to_string("/etc/group").ok()?;
    groups.lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next() == Some(name)).then(|| fields.nth(1)?.parse().ok())?
    })
}

/// An accepted connection before its TLS handshake.
pub(crate) enum Incoming {
    Unix(UnixStream),
    Tcp(TcpStream, Option<TlsAcceptor>),
}

impl Incoming {
    pub(crate) async fn establish(self) -> io::Result<Connection> {
        match self {
            Self::Unix(stream) => Ok(Connection::Unix(stream)),
            Self::Tcp(stream, None) => Ok(Connection::Tcp(stream)),
            Self::Tcp(stream, Some(acceptor)) => {
                let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await??;
                Ok(Connection::Tls(Box::new(stream)))
            }
        }
    }
}

fn common_name(der: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    certificate.subject().iter_common_name().next()?.as_str().ok().map(str::to_owned)
}

pub(crate) enum Connection {
    Unix(UnixStream),
    Tcp(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    /// A connection from a manager, inside this node's own connection to it, or one that this daemon relays.
    Manager(DuplexStream),
}

macro_rules! each {
    ($self:ident, $stream:ident => $call:expr) => {
        match $self.get_mut() {
            Connection::Unix(stream) => {
                let $stream = Pin::new(stream);
                $call
            }
            Connection::Tcp(stream) => {
                let $stream = Pin::new(stream);
                $call
            }
            Connection::Tls(stream) => {
                let $stream = Pin::new(stream.as_mut());
                $call
            }
            Connection::Manager(stream) => {
                let $stream = Pin::new(stream);
                $call
            }
        }
    };
}

impl Connection {
    /// Identifies the peer for the audit log.
    pub(crate) fn requester(&self) -> String {
        let address = |stream: &TcpStream| stream.peer_addr().map(|a| a.to_string()).unwrap_or_default();
        match self {
            Self::Unix(stream) => match stream.peer_cred() {
                Ok(who) => format!("unix uid={} pid={}", who.uid(), who.pid().unwrap_or_default()),
                Err(_) => "unix".into(),
            },
            Self::Tcp(stream) => format!("tcp {}", address(stream)),
            Self::Tls(stream) => {
                let (tcp, tls) = stream.get_ref();
                let leaf = tls.peer_certificates().and_then(<[_]>::first);
                let name = leaf.and_then(|der| common_name(der)).map(|cn| format!("CN={cn} ")).unwrap_or_default();
                format!("tls {name}{}", address(tcp))
            }
            Self::Manager(_) => "a manager of the swarm".into(),
        }
    }

    /// Returns a second descriptor of the connection if it is a unix socket.
    pub(crate) fn unix_socket(&self) -> Option<OwnedFd> {
        match self {
            Self::Unix(stream) => stream.as_fd().try_clone_to_owned().ok(),
            Self::Tcp(_) | Self::Tls(_) | Self::Manager(_) => None,
        }
    }

    /// Whether the kernel knows that the peer has closed both directions.
    fn peer_is_gone(&self) -> bool {
        let mut noop = Context::from_waker(Waker::noop());
        let ready = match self {
            Self::Unix(stream) => pin!(stream.ready(Interest::WRITABLE)).poll(&mut noop),
            Self::Tcp(stream) => pin!(stream.ready(Interest::WRITABLE)).poll(&mut noop),
            Self::Tls(stream) => pin!(stream.get_ref().0.ready(Interest::WRITABLE)).poll(&mut noop),
            // Closing it always ends both directions.
            Self::Manager(_) => return false,
        };
        matches!(ready, Poll::Ready(Ok(ready)) if ready.is_write_closed())
    }
}

/// Reports the end of input as an error if the peer has closed both directions, so that a reader can tell this from a
/// half-closed connection.
impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let room = buf.remaining() > 0;
        let stream = self.as_mut();
        let result = each!(stream, s => s.poll_read(cx, buf));
        if room && matches!(result, Poll::Ready(Ok(()))) && buf.filled().len() == before && self.peer_is_gone() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        result
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        each!(self, s => s.poll_write(cx, buf))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        each!(self, s => s.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        each!(self, s => s.poll_shutdown(cx))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        each!(self, s => s.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}
