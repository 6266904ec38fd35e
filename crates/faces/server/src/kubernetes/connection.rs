//! Accepts connections to the Kubernetes API, and serves HTTP/1.1 or HTTP/2 on them.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures_util::FutureExt;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use skep_model::NodeId;
use skep_node::KUBELET_GREETING;
use skep_os::unread::{self, KnownClient};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::AbortHandle;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::certificate::OfKubelets;
use super::face::Face;
use super::{answer, dispatch, kubelet};

const MAX_CONNECTIONS: usize = 8192;
/// Limit of connections that have shown no valid token. The oldest gives way, so that they cannot lock users out.
const MAX_STRANGERS: usize = 1024;
/// Time that a connection has for its first valid token.
const STRANGER_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for the head of a request in HTTP/1.1, and the period of pings in HTTP/2.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The URL of an exec has its whole command.
const MAX_HEAD_BYTES: u32 = 128 << 10;
/// Time that running requests have to end when the port closes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

struct Certificates {
    of_api: TlsAcceptor,
    of_kubelets: Arc<OfKubelets>,
}

pub(super) async fn accept(mut listener: TcpListener, tls: watch::Receiver<TlsAcceptor>, face: Arc<Face>) {
    let places = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let of_kubelets = Arc::new(OfKubelets::default());
    let mut strangers = VecDeque::<(AbortHandle, CancellationToken)>::new();
    loop {
        let (stream, peer) = axum::serve::Listener::accept(&mut listener).await;
        let Ok(place) = places.clone().try_acquire_owned() else { continue };
        strangers.retain(|(task, probation)| !task.is_finished() && !probation.is_cancelled());
        if strangers.len() >= MAX_STRANGERS
            && let Some((oldest, _)) = strangers.pop_front()
        {
            oldest.abort();
        }
        // The first valid token cancels it.
        let probation = CancellationToken::new();
        let overdue = probation.clone().run_until_cancelled_owned(tokio::time::sleep(STRANGER_TIMEOUT));
        let tls = Certificates { of_api: tls.borrow().clone(), of_kubelets: of_kubelets.clone() };
        let served = Box::pin(serve(stream, peer.ip().to_canonical(), tls, face.clone(), probation.clone()));
        let task = face.state.work().spawn(async move {
            let _place = place;
            tokio::select! {
                ended = served => if let Err(error) = ended {
                    tracing::debug!(%error, %peer, "a connection to the Kubernetes API ended");
                },
                Some(()) = overdue => {}
            }
        });
        strangers.push_back((task.abort_handle(), probation));
    }
}

/// Returns the node whose kubelet port has passed this connection on. Anybody can name any node: that only chooses
/// the pages, and each request needs its token.
async fn read_greeting(stream: &mut TcpStream) -> Result<Option<NodeId>, axum::BoxError> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    if first != [KUBELET_GREETING] {
        return Ok(None);
    }
    let [_, length] = stream.read_u16().await?.to_be_bytes();
    let mut id = vec![0; length.into()];
    stream.read_exact(&mut id).await?;
    Ok(Some(str::from_utf8(&id)?.parse()?))
}

async fn serve(
    mut stream: TcpStream,
    peer: IpAddr,
    certificates: Certificates,
    face: Arc<Face>,
    probation: CancellationToken,
) -> Result<(), axum::BoxError> {
    let closed = face.closed.clone();
    stream.set_nodelay(true)?;
    let Some(node) = closed.run_until_cancelled(read_greeting(&mut stream)).await.transpose()? else { return Ok(()) };
    let tls = match &node {
        Some(id) => certificates.of_kubelets.get(face.node(), id)?,
        None => certificates.of_api,
    };
    let Some(stream) = closed.run_until_cancelled(tls.accept(stream)).await.transpose()? else { return Ok(()) };
    let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
        let (face, probation, node) = (face.clone(), probation.clone(), node.clone());
        let answered = async move {
            let (request, unread) = unread::watch(request);
            let response = match node {
                Some(node) => kubelet::on_own_port(&face, node, request.map(Body::new), peer, &probation).boxed().await,
                None => dispatch::answer(face, request.map(Body::new), peer, &probation).await,
            };
            let mut response = response.unwrap_or_else(|status| answer::json(status.code(), &status.to_json()));
            if probation.is_cancelled() {
                response.extensions_mut().insert(KnownClient);
            }
            unread.discard(&response);
            Ok::<_, Infallible>(response)
        };
        answered.boxed()
    });
    let mut protocol = auto::Builder::new(TokioExecutor::new());
    protocol.http1().timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(MAX_HEAD_BYTES as usize);
    protocol.http2().timer(TokioTimer::new()).keep_alive_interval(IDLE_TIMEOUT).max_header_list_size(MAX_HEAD_BYTES);
    let mut connection = Box::pin(protocol.serve_connection_with_upgrades(TokioIo::new(stream), service));
    tokio::select! {
        ended = connection.as_mut() => return ended,
        () = closed.cancelled() => {}
    }
    connection.as_mut().graceful_shutdown();
    tokio::time::timeout(DRAIN_TIMEOUT, connection).await?
}
