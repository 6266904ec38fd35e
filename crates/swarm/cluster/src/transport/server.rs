//! Server side of cluster RPC: accepts connections, does the handshake, and attaches the caller's identity to each
//! call.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::{Connected, Router};
use tonic::{Request, Status};

use super::LiveTls;
use super::link::tune;
use crate::boxed;
use crate::ca::Identity;

/// Handshake deadline, so that silent connections cannot pile up.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(5);
/// Limit of concurrent handshakes.
const MAX_HANDSHAKES: usize = 256;
/// Limit of connections that wait for their handshake. Beyond it the oldest is closed.
const MAX_WAITING: usize = 1024;
/// After this time the caller has given up.
const LONGEST_WAIT: Duration = Duration::from_secs(2);
/// Time between the beginnings of two handshakes. They share their thread with heartbeats and consensus.
const HANDSHAKE_PAUSE: Duration = Duration::from_millis(1);

/// The caller of an RPC.
#[derive(Clone, Debug)]
pub struct Peer {
    pub address: SocketAddr,
    /// Absent for a host that has no certificate yet.
    pub identity: Option<Identity>,
}

struct PeerStream {
    stream: TlsStream<TcpStream>,
    peer: Peer,
}

impl Connected for PeerStream {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for PeerStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

async fn handshake(stream: TcpStream, address: SocketAddr, tls: LiveTls) -> Option<PeerStream> {
    tune(&stream);
    let accept = TlsAcceptor::from(tls.current().server.clone()).accept(stream);
    let stream = match tokio::time::timeout(HANDSHAKE_DEADLINE, accept).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            tracing::debug!(peer = %address, %error, "tls handshake failed");
            return None;
        }
        Err(_) => return None,
    };
    let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let identity = match leaf.map(|der| Identity::from_der(der)).transpose() {
        Ok(identity) => identity,
        Err(error) => {
            tracing::debug!(peer = %address, %error, "peer certificate refused");
            return None;
        }
    };
    Some(PeerStream { stream, peer: Peer { address, identity } })
}

/// Takes the connections that have passed their handshake.
type Ready = mpsc::Sender<std::io::Result<PeerStream>>;

/// Hands some callers to another runtime, so that they cannot delay the others.
pub struct Diversion {
    pub runtime: Handle,
    pub takes: Box<dyn Fn(SocketAddr) -> bool + Send + Sync>,
}

async fn admit(stream: TcpStream, address: SocketAddr, tls: LiveTls, ready: Ready) {
    if let Some(stream) = handshake(stream, address, tls).await {
        // It fails only while the server stops.
        let _ = ready.send(Ok(stream)).await;
    }
}

/// Registers the socket with the current runtime first.
async fn divert(stream: TcpStream, address: SocketAddr, tls: LiveTls, ready: Ready) {
    match stream.into_std().and_then(TcpStream::from_std) {
        Ok(stream) => admit(stream, address, tls, ready).await,
        Err(error) => tracing::warn!(%error, "cannot take over a cluster connection"),
    }
}

/// Accepts connections and does their handshakes. When more arrive than the host can serve, the newest go first: in the
/// order of arrival, every caller would have given up before its turn.
async fn accept(listener: TcpListener, tls: LiveTls, ready: Ready, side: Option<(Diversion, Ready)>) {
    // Thousands of hosts may call at once. With the default queue, the kernel would drop most of them.
    let _ = nix::sys::socket::listen(&listener, nix::sys::socket::Backlog::MAXCONN);
    let mut handshakes = JoinSet::new();
    let mut waiting = VecDeque::new();
    let mut next_turn = Instant::now();
    loop {
        let now = Instant::now();
        if next_turn <= now
            && handshakes.len() < MAX_HANDSHAKES
            && let Some((stream, address, since)) = waiting.pop_back()
        {
            if now.duration_since(since) < LONGEST_WAIT {
                match side.as_ref().filter(|(diversion, _)| (diversion.takes)(address)) {
                    Some((diversion, ready)) => {
                        handshakes.spawn_on(divert(stream, address, tls.clone(), ready.clone()), &diversion.runtime)
                    }
                    None => handshakes.spawn(admit(stream, address, tls.clone(), ready.clone())),
                };
                next_turn = now + HANDSHAKE_PAUSE;
            } else {
                waiting.clear();
            }
        }
        tokio::select! {
            Some(_) = handshakes.join_next() => {}
            () = sleep_until(next_turn), if !waiting.is_empty() && handshakes.len() < MAX_HANDSHAKES => {}
            accepted = listener.accept() => match accepted {
                Ok((stream, address)) => {
                    if waiting.len() == MAX_WAITING {
                        waiting.pop_front();
                    }
                    waiting.push_back((stream, address, Instant::now()));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a cluster connection");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            },
        }
    }
}

/// Serves until cancelled, then lets running calls finish.
#[boxed]
pub async fn serve(listener: TcpListener, tls: LiveTls, router: Router, cancel: CancellationToken) {
    let (ready, server) = server(router, cancel.clone());
    tokio::join!(server, cancel.run_until_cancelled_owned(accept(listener, tls, ready, None)));
}

/// Same as [`serve`], with a second router for the callers that `diversion` takes.
#[boxed]
pub async fn serve_diverting(
    listener: TcpListener,
    tls: LiveTls,
    routers: [Router; 2],
    diversion: Diversion,
    cancel: CancellationToken,
) {
    let [(ready, main_server), (side_ready, side_server)] = routers.map(|router| server(router, cancel.clone()));
    let mut side = JoinSet::new();
    side.spawn_on(side_server, &diversion.runtime);
    let accepting = accept(listener, tls, ready, Some((diversion, side_ready)));
    tokio::join!(main_server, side.join_next(), cancel.run_until_cancelled_owned(accepting));
}

fn server(router: Router, cancel: CancellationToken) -> (Ready, impl Future<Output = ()>) {
    let (ready, incoming) = mpsc::channel(16);
    let serving = async move {
        let served = router.serve_with_incoming_shutdown(ReceiverStream::new(incoming), cancel.cancelled_owned()).await;
        if let Err(error) = served {
            tracing::warn!(%error, "cluster rpc ended");
        }
    };
    (ready, serving)
}

pub fn peer_of<T>(request: &Request<T>) -> Result<Peer, Status> {
    request.extensions().get::<Peer>().cloned().ok_or_else(|| Status::internal("connection without a peer"))
}
