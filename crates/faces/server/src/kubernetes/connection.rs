//! Accepts connections, and serves HTTP/1.1 or HTTP/2 on them.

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
use skep_os::unread::{self, KnownClient};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::AbortHandle;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::face::Face;
use super::{answer, dispatch};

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

pub(super) async fn accept(mut listener: TcpListener, tls: watch::Receiver<TlsAcceptor>, face: Arc<Face>) {
    let places = Arc::new(Semaphore::new(MAX_CONNECTIONS));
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
        let served =
            Box::pin(serve(stream, peer.ip().to_canonical(), tls.borrow().clone(), face.clone(), probation.clone()));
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

async fn serve(
    stream: TcpStream,
    peer: IpAddr,
    tls: TlsAcceptor,
    face: Arc<Face>,
    probation: CancellationToken,
) -> Result<(), axum::BoxError> {
    let closed = face.closed.clone();
    stream.set_nodelay(true)?;
    let Some(stream) = closed.run_until_cancelled(tls.accept(stream)).await.transpose()? else { return Ok(()) };
    let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
        let (face, probation) = (face.clone(), probation.clone());
        let answered = async move {
            let (request, unread) = unread::watch(request);
            let response = dispatch::answer(face, request.map(Body::new), peer, &probation).await;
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
