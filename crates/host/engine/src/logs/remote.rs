//! Sending of log lines to a log server.
//!
//! Lines wait in a queue in memory. While the queue is full, the daemon either stops reading the container's output
//! (`mode=blocking`, the default) or drops new lines (`non-blocking`).
//!
//! If the server is unreachable, the daemon tries to connect again for every line. Once the log driver's retries are
//! used up, the line is dropped, as in Docker. The local log file still has the line.

use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rustix::net::RecvFlags;
use skep_model::Timestamp;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket, UnixDatagram, UnixStream};
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::fluentd::Fluentd;
use super::gelf::Gelf;
use super::journald::{self, Journald};
use super::server::{ACK_BYTES, Address, Delivery, error_text};
use super::syslog::Syslog;
use super::tls;
use crate::container::StdStream;

const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Time to send the remaining lines when the daemon ends.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Sockets of the host's own syslog.
const SYSLOG_SOCKETS: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Syslog(Syslog),
    Journald(Journald),
    Gelf(Gelf),
    Fluentd(Fluentd),
}

/// Address and format of a remote log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(super) address: Address,
    pub(super) format: Format,
    pub(crate) delivery: Delivery,
    /// Limit for waiting lines, in bytes.
    pub(super) limit_bytes: usize,
    /// Drop lines above the limit instead of making the container wait.
    pub(super) drops: bool,
}

impl Target {
    /// # Errors
    ///
    /// Docker's text.
    pub(crate) async fn dial(&self) -> Result<Wire, String> {
        self.address.dial().await
    }
}

#[derive(Debug)]
pub(crate) enum Wire {
    Tcp(TcpStream),
    Tls(Box<tls::Stream>),
    Udp(UdpSocket),
    Unix(UnixStream),
    Unixgram(UnixDatagram),
}

/// Bytes that are waiting to be sent.
#[derive(Debug)]
pub(crate) struct Backlog {
    bytes: AtomicUsize,
    limit: usize,
    decreased: Notify,
}

#[derive(Debug)]
pub(crate) struct Remote {
    format: Format,
    drops: bool,
    lines: mpsc::UnboundedSender<Vec<u8>>,
    backlog: Arc<Backlog>,
}

impl Remote {
    /// Sends lines until this value is dropped and everything is sent. Without a `wire`, dials for the first line.
    pub(crate) fn start(target: Target, wire: Option<Wire>, tasks: &TaskTracker, closing: CancellationToken) -> Self {
        let (lines, receiver) = mpsc::unbounded_channel();
        let backlog =
            Arc::new(Backlog { bytes: AtomicUsize::new(0), limit: target.limit_bytes, decreased: Notify::new() });
        tasks.spawn(forward(target.address, target.delivery, wire, receiver, Arc::clone(&backlog), closing));
        Self { format: target.format, drops: target.drops, lines, backlog }
    }

    /// Queues a line with its newline, or a part of one without.
    pub(super) fn queue(&mut self, stream: StdStream, line: &[u8], now: Timestamp) {
        let (text, partial) = line.strip_suffix(b"\n").map_or((line, true), |text| (text, false));
        let message = match &mut self.format {
            // As in moby, because these protocols have no empty messages.
            Format::Syslog(_) | Format::Gelf(_) if text.is_empty() => return,
            Format::Syslog(syslog) => {
                let offset = skep_os::clock::local_offset_secs(now);
                syslog.message(stream, text, Timestamp(now.0 + i64::from(offset) * 1_000_000_000), offset)
            }
            Format::Journald(journald) => journald.entry(stream, text, partial),
            Format::Fluentd(fluentd) => fluentd.event(stream, text, partial && text.len() >= super::MAX_LINE, now),
            Format::Gelf(gelf) => {
                return gelf.packets(stream, text, now).into_iter().for_each(|packet| self.push(packet));
            }
        };
        self.push(message);
    }

    fn push(&self, message: Vec<u8>) {
        let waiting = self.backlog.bytes.load(Ordering::Acquire);
        if self.drops && waiting + message.len() > self.backlog.limit {
            return;
        }
        self.backlog.bytes.fetch_add(message.len(), Ordering::AcqRel);
        let _ = self.lines.send(message);
    }

    /// Backlog that output has to wait for; `None` if lines are dropped instead.
    pub(super) fn backlog(&self) -> Option<Arc<Backlog>> {
        (!self.drops).then(|| Arc::clone(&self.backlog))
    }
}

impl Backlog {
    /// Waits until there is room.
    pub(crate) async fn wait_for_room(&self) {
        self.wait_until_at_most(self.limit).await;
    }

    async fn wait_until_at_most(&self, bytes: usize) {
        loop {
            let mut decreased = std::pin::pin!(self.decreased.notified());
            decreased.as_mut().enable();
            if self.bytes.load(Ordering::Acquire) <= bytes {
                return;
            }
            decreased.await;
        }
    }
}

async fn forward(
    address: Address,
    delivery: Delivery,
    mut wire: Option<Wire>,
    mut lines: mpsc::UnboundedReceiver<Vec<u8>>,
    backlog: Arc<Backlog>,
    closing: CancellationToken,
) {
    let mut lost = 0_usize;
    let run = async {
        let mut dialled = Instant::now();
        while let Some(line) = lines.recv().await {
            if delivery.redial.is_some_and(|age| dialled.elapsed() > age) {
                close(wire.take()).await;
                dialled = Instant::now();
            }
            let mut sent = delivery.attempt(&address, &mut wire, &line).await;
            for _ in 0..delivery.retries {
                if sent.is_ok() || lines.is_closed() {
                    break;
                }
                tokio::time::sleep(delivery.pause).await;
                sent = delivery.attempt(&address, &mut wire, &line).await;
            }
            match sent {
                Err(error) if delivery.retries > 0 && lines.is_closed() => {
                    tracing::warn!(?address, %error, "could not deliver the last log lines of a container");
                    return;
                }
                Ok(()) if lost > 0 => {
                    tracing::info!(?address, lost, "log lines are delivered again");
                    lost = 0;
                }
                Ok(()) => {}
                Err(error) => {
                    if lost == 0 {
                        tracing::warn!(?address, %error, "could not deliver log lines, they are lost");
                    }
                    lost += 1;
                }
            }
            backlog.bytes.fetch_sub(line.len(), Ordering::AcqRel);
            backlog.decreased.notify_waiters();
        }
        close(wire.take()).await;
    };
    let end = async {
        closing.cancelled().await;
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, backlog.wait_until_at_most(0)).await;
    };
    tokio::select! {
        () = run => {}
        () = end => {}
    }
}

async fn close(wire: Option<Wire>) {
    if let Some(Wire::Tls(mut stream)) = wire {
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, tls::close(&mut stream)).await;
    }
}

impl Delivery {
    async fn attempt(self, address: &Address, wire: &mut Option<Wire>, line: &[u8]) -> Result<(), String> {
        let send = async {
            deliver(address, wire, line).await?;
            match wire.as_mut().filter(|_| self.acknowledged) {
                Some(Wire::Tcp(stream)) => read_acknowledgement(stream, line).await,
                Some(Wire::Tls(stream)) => read_acknowledgement(stream, line).await,
                Some(Wire::Unix(stream)) => read_acknowledgement(stream, line).await,
                _ => Ok(()),
            }
        };
        let sent = tokio::time::timeout(self.timeout.unwrap_or(Duration::MAX), send).await;
        sent.unwrap_or_else(|_| Err("i/o timeout".to_owned())).inspect_err(|_| *wire = None)
    }
}

async fn read_acknowledgement(stream: impl AsyncRead + Unpin, message: &[u8]) -> Result<(), String> {
    let mut stream = stream.take(256);
    let mut answer = Vec::new();
    while !answer.ends_with(&message[message.len().saturating_sub(ACK_BYTES)..]) {
        if stream.read_buf(&mut answer).await.map_err(|e| error_text(&e))? == 0 {
            return Err("the server did not acknowledge the message".to_owned());
        }
    }
    Ok(())
}

async fn deliver(address: &Address, wire: &mut Option<Wire>, line: &[u8]) -> Result<(), String> {
    if let Some(open) = wire
        && open.send(line).await.is_ok()
    {
        return Ok(());
    }
    // If a line was only half written, its other half is lost with the stream.
    *wire = None;
    let mut fresh = address.dial().await?;
    fresh.send(line).await.map_err(|e| error_text(&e))?;
    *wire = Some(fresh);
    Ok(())
}

impl Address {
    /// # Errors
    ///
    /// The text of Go's `net.Dial`.
    pub(crate) async fn dial(&self) -> Result<Wire, String> {
        match self {
            Self::Syslog => {
                for path in SYSLOG_SOCKETS {
                    if let Ok(wire) = unixgram(path) {
                        return Ok(wire);
                    }
                }
                for path in SYSLOG_SOCKETS {
                    if let Ok(stream) = UnixStream::connect(path).await {
                        return Ok(Wire::Unix(stream));
                    }
                }
                Err("Unix syslog delivery error".to_owned())
            }
            Self::Journal => unixgram(journald::SOCKET).map_err(|_| "journald is not enabled on this host".to_owned()),
            Self::Unixgram(path) => {
                unixgram(path).map_err(|e| format!("dial unixgram {}: connect: {}", path.display(), error_text(&e)))
            }
            Self::Unix(path) => UnixStream::connect(path)
                .await
                .map(Wire::Unix)
                .map_err(|e| format!("dial unix {}: connect: {}", path.display(), error_text(&e))),
            Self::Tcp(address) => network("tcp", address, TcpStream::connect).await.map(Wire::Tcp),
            Self::Tls(address, settings) => {
                let stream = network("tcp", address, TcpStream::connect).await?;
                match tokio::time::timeout(DIAL_TIMEOUT, settings.connect(address, stream)).await {
                    Ok(connected) => Ok(Wire::Tls(Box::new(connected?))),
                    Err(_) => Err(format!("tls: {address} did not answer the handshake: check that it serves TLS")),
                }
            }
            Self::Udp(address) => {
                network("udp", address, |at| async move {
                    let any = if at.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
                    let socket = UdpSocket::bind(any).await?;
                    socket.connect(at).await?;
                    Ok(Wire::Udp(socket))
                })
                .await
            }
        }
    }
}

fn unixgram(path: impl AsRef<std::path::Path>) -> std::io::Result<Wire> {
    let socket = UnixDatagram::unbound()?;
    socket.connect(path)?;
    Ok(Wire::Unixgram(socket))
}

async fn network<T, F: Future<Output = std::io::Result<T>>>(
    kind: &str,
    address: &str,
    connect: impl FnOnce(std::net::SocketAddr) -> F,
) -> Result<T, String> {
    let found = tokio::net::lookup_host(address).await.map(|mut all| all.next());
    let at = match found {
        Ok(Some(at)) => at,
        Ok(None) => return Err(format!("dial {kind}: lookup {address}: no such host")),
        Err(error) => return Err(format!("dial {kind}: lookup {address}: {}", error_text(&error))),
    };
    match tokio::time::timeout(DIAL_TIMEOUT, connect(at)).await {
        Ok(dialled) => dialled.map_err(|e| format!("dial {kind} {at}: connect: {}", error_text(&e))),
        Err(_) => Err(format!("dial {kind} {at}: i/o timeout")),
    }
}

impl Wire {
    async fn send(&mut self, line: &[u8]) -> std::io::Result<()> {
        match self {
            Self::Tcp(stream) => {
                check_connected(&stream)?;
                stream.write_all(line).await
            }
            Self::Tls(stream) => {
                tls::check_open(stream)?;
                check_connected(stream.get_ref().0)?;
                stream.write_all(line).await?;
                stream.flush().await
            }
            Self::Unix(stream) => {
                check_connected(&stream)?;
                stream.write_all(line).await
            }
            Self::Udp(socket) => socket.send(line).await.map(drop),
            Self::Unixgram(socket) => socket.send(line).await.map(drop),
        }
    }
}

/// Checks whether the peer is still connected. If it is not, the kernel would accept the line nevertheless.
fn check_connected(stream: impl AsFd) -> std::io::Result<()> {
    let mut nothing = [0_u8; 1];
    match rustix::net::recv(stream, &mut nothing[..], RecvFlags::PEEK | RecvFlags::DONTWAIT) {
        Ok((0, _)) => Err(std::io::ErrorKind::BrokenPipe.into()),
        Err(error) if error != rustix::io::Errno::AGAIN => Err(error.into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::syslog::Style;

    fn target(address: Address, drops: bool) -> Target {
        let syslog = Syslog { facility: 3, style: Style::Unix, tag: "t".into(), hostname: "h".into(), is_tls: false };
        Target { delivery: Delivery::default(), address, format: Format::Syslog(syslog), limit_bytes: 500, drops }
    }

    fn start(target: Target) -> Remote {
        Remote::start(target, None, &TaskTracker::new(), CancellationToken::new())
    }

    // With a single thread, nothing is sent before the test awaits something.
    #[tokio::test]
    async fn a_full_buffer_blocks_or_drops_output() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("socket");
        let socket = UnixDatagram::bind(&path).unwrap();
        let mut buffer = [0; 1000];
        for drops in [false, true] {
            let mut remote = start(target(Address::Unixgram(path.clone()), drops));
            for _ in 0..10 {
                remote.queue(StdStream::Stdout, &[b'x'; 100], Timestamp::ZERO);
            }
            assert_eq!(remote.backlog().is_none(), drops);
            if let Some(backlog) = remote.backlog() {
                assert!(futures_util::poll!(std::pin::pin!(backlog.wait_for_room())).is_pending());
                backlog.wait_for_room().await;
            }
            let waiting = Arc::clone(&remote.backlog);
            drop(remote);
            waiting.wait_until_at_most(0).await;
            let came = std::iter::from_fn(|| socket.try_recv(&mut buffer).ok()).count();
            assert_eq!(came, if drops { 3 } else { 10 });
        }
    }

    #[tokio::test]
    async fn a_closed_connection_is_opened_again() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut remote = start(target(Address::Tcp(address), false));
        for text in ["one", "two"] {
            remote.queue(StdStream::Stdout, text.as_bytes(), Timestamp::ZERO);
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut buffer = [0; 1000];
            let got = tokio::io::AsyncReadExt::read(&mut stream, &mut buffer).await.unwrap();
            assert!(buffer[..got].ends_with(format!("{text}\n").as_bytes()));
        }
    }
}
