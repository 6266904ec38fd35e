//! Accepts connections, and serves HTTP on them.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{Request, Response};
use axum::routing::get;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hyper::body::Incoming as IncomingBody;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use skep_os::unread;
use tokio::io::DuplexStream;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::app::{App, Entrance};
use crate::extract::header;
use crate::inbound::Inbound;
use crate::listen::{Connection, Listener};
use crate::state::ServerState;
use crate::{boxed, deploys, kubernetes, metrics, monitor, web};

/// Time that running requests have to end when the server stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the head of a request, including the idle time before it. dockerd has the same.
const HEAD_DEADLINE: Duration = Duration::from_secs(300);
/// Size limit of the path, query and headers of a request in HTTP/2.
const HTTP2_HEAD_BYTES: u32 = 400 << 10;
/// Connections on the read-only socket, also idle ones. Any container that mounts it can open them.
const MAX_READ_ONLY_CONNECTIONS: usize = 2048;

pub struct Server;

impl Server {
    /// Serves until `stop`. Then it accepts no more connections, ends streams, and waits a short time for running
    /// requests.
    #[boxed]
    pub async fn run(listeners: Vec<Listener>, state: ServerState, stop: CancellationToken) {
        let connections = TaskTracker::new();
        let app = App::new(state.clone());
        monitor::start(&state);
        deploys::start(&state);
        tokio::spawn(state.stop().clone().run_until_cancelled_owned(state.node().clone().change_recovery_keys()));
        let mut loops = tokio::task::JoinSet::new();
        for listener in listeners {
            let (app, max_connections) = match listener {
                Listener::ReadOnly(_) => (app.at(Entrance::ReadOnly), MAX_READ_ONLY_CONNECTIONS),
                Listener::Unix { .. } | Listener::Tcp { .. } => (app.at(Entrance::Owner), Semaphore::MAX_PERMITS),
            };
            let stopping = stop.clone();
            let handle = move |connection| serve(connection, app.clone(), stopping.clone()).boxed();
            loops.spawn(accept_loop(listener, max_connections, Arc::new(handle), stop.clone(), connections.clone()));
        }
        loops.spawn(serve_managers(state.node().connections(), app.clone(), stop.clone(), connections.clone()));
        // Both wait for changes of the swarm. In one task they share the wakeup.
        let dashboard = web::run(app.clone(), stop.clone(), connections.clone());
        let kubernetes = stop.clone().run_until_cancelled_owned(kubernetes::run(state.clone(), app.quota.clone()));
        loops.spawn(futures_util::future::join(dashboard, kubernetes).map(drop));
        while loops.join_next().await.is_some() {}
        state.stop().cancel();
        connections.close();
        state.work().close();
        let drained = async {
            connections.wait().await;
            state.work().wait().await;
        };
        if tokio::time::timeout(DRAIN_TIMEOUT, drained).await.is_err() {
            tracing::warn!(connections = connections.len(), "closing connections whose requests did not end in time");
        }
    }
}

/// Serves `--metrics-addr` until the API's server stops. `/metrics` has no resources there, because a host with
/// cAdvisor would have them twice.
#[boxed]
pub async fn serve_metrics(mut listener: TcpListener, state: ServerState) {
    let page = |resources| get(move |State(state)| metrics::page(state, resources));
    let router =
        Router::new().route("/metrics", page(false)).route("/metrics/all", page(true)).with_state(state.clone());
    while let Some((stream, _)) = state.stop().run_until_cancelled(axum::serve::Listener::accept(&mut listener)).await {
        let service = hyper_util::service::TowerToHyperService::new(router.clone());
        tokio::spawn(protocol().serve_connection(TokioIo::new(stream), service));
    }
}

/// Serves one connection until it ends.
type Handler = Arc<dyn Fn(Connection) -> BoxFuture<'static, ()> + Send + Sync>;

/// Closes connections beyond `max_connections` at once.
async fn accept_loop(
    listener: Listener,
    max_connections: usize,
    handle: Handler,
    stop: CancellationToken,
    connections: TaskTracker,
) {
    let places = Arc::new(Semaphore::new(max_connections));
    let mut has_warned = false;
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(incoming) => {
                let Ok(place) = places.clone().try_acquire_owned() else {
                    if !std::mem::replace(&mut has_warned, true) {
                        tracing::warn!(limit = max_connections, "too many connections on the read-only socket");
                    }
                    continue;
                };
                let handle = handle.clone();
                connections.spawn(async move {
                    let _place = place;
                    match incoming.establish().await {
                        Ok(connection) => handle(connection).await,
                        // Names the cause of a refused certificate, such as X.509 version 1.
                        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                            tracing::warn!(%error, "TLS handshake failed")
                        }
                        Err(error) => tracing::debug!(%error, "connection not established"),
                    }
                });
            }
            Err(error) => {
                // Probably out of file descriptors: wait until other connections close theirs.
                tracing::warn!(%error, "cannot accept a connection");
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(Duration::from_millis(100)) => {}
                }
            }
        }
    }
}

/// Serves managers that ask about this node's containers. These connections were opened by the node, and allow no other
/// requests.
async fn serve_managers(
    asking: Option<mpsc::Receiver<DuplexStream>>,
    app: App,
    stop: CancellationToken,
    connections: TaskTracker,
) {
    let Some(mut asking) = asking else { return };
    let app = app.at(Entrance::Managers);
    while let Some(Some(connection)) = stop.run_until_cancelled(asking.recv()).await {
        connections.spawn(serve(Connection::Manager(connection), app.clone(), stop.clone()));
    }
}

fn protocol() -> http1::Builder {
    let mut protocol = http1::Builder::new();
    protocol.timer(TokioTimer::new()).header_read_timeout(HEAD_DEADLINE);
    protocol
}

/// Serves one connection. hyper's half-close stays off: only so do we notice that a client has gone that waits for a
/// quiet stream. Hijacked connections are no longer under hyper and support half-close themselves.
async fn serve(connection: Connection, app: App, stop: CancellationToken) {
    let requester = connection.requester();
    let mut connection = Inbound::new(connection);
    if app.is_for_owner() {
        match stop.run_until_cancelled(tokio::time::timeout(HEAD_DEADLINE, connection.is_http2())).await {
            Some(Ok(Ok(false))) => {}
            Some(Ok(Ok(true))) => {
                stop.run_until_cancelled(serve_http2(connection, app, requester).boxed()).await;
                return;
            }
            // The client has sent no request.
            Some(Ok(Err(_)) | Err(_)) | None => return,
        }
    }
    let service = hyper::service::service_fn(move |request| answer(app.clone(), request, requester.clone()));
    let connection = protocol().serve_connection(TokioIo::new(connection), service).with_upgrades();
    let mut connection = std::pin::pin!(connection);
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "connection ended");
    }
}

async fn answer(app: App, request: Request<IncomingBody>, requester: String) -> Result<Response<Body>, Infallible> {
    let (request, unread) = unread::watch(request);
    let response = app.answer(request.map(Body::new), requester).await;
    unread.discard(&response);
    Ok(response)
}

/// Serves the API and BuildKit's gRPC on one connection, as Docker 29 does in place of `POST /grpc`. gRPC has no roles
/// here, so this is only for the daemon's owner.
async fn serve_http2(connection: Inbound<Connection>, app: App, requester: String) {
    let service = hyper::service::service_fn(move |request: Request<IncomingBody>| {
        if header(request.headers(), "content-type").starts_with("application/grpc") {
            let call = app.state.builder().clone().answer_grpc(request);
            call.map(|response| Ok(response.map(Body::new))).boxed()
        } else {
            answer(app.clone(), request, requester.clone()).boxed()
        }
    });
    let mut protocol = http2::Builder::new(TokioExecutor::new());
    // The calls of a build wait for each other, and bake runs any number of builds on one connection.
    protocol.max_concurrent_streams(None).max_header_list_size(HTTP2_HEAD_BYTES);
    if let Err(error) = protocol.serve_connection(TokioIo::new(connection), service).await {
        tracing::debug!(%error, "connection ended");
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{UnixListener, UnixStream};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_may_be_idle_for_minutes() {
        let (mut client, server) = tokio::io::duplex(1024);
        let service = hyper::service::service_fn(async |_| Ok::<_, Infallible>(Response::new(String::new())));
        let served = tokio::spawn(protocol().serve_connection(TokioIo::new(server), service));
        for _ in 0..2 {
            client.write_all(b"GET / HTTP/1.1\r\nHost: d\r\n\r\n").await.unwrap();
            let mut answer = [0; 512];
            let length = client.read(&mut answer).await.unwrap();
            assert!(answer[..length].starts_with(b"HTTP/1.1 200 OK"));
            tokio::time::sleep(Duration::from_secs(200)).await;
        }
        served.abort();
    }

    #[tokio::test]
    async fn connections_beyond_the_limit_are_closed_until_others_end() {
        let name = format!("\0skep-test-{}", crate::auth::token::random());
        let listener = Listener::ReadOnly(UnixListener::bind(&name).unwrap());
        let greet = |mut connection: Connection| {
            let until_closed = async move {
                connection.write_u8(1).await.unwrap();
                connection.read_to_end(&mut Vec::new()).await.unwrap();
            };
            until_closed.boxed()
        };
        let connections = TaskTracker::new();
        tokio::spawn(accept_loop(listener, 2, Arc::new(greet), CancellationToken::new(), connections.clone()));
        let connect = async || {
            let mut stream = UnixStream::connect(&name).await.unwrap();
            stream.read_u8().await.is_ok().then_some(stream)
        };
        let streams = [connect().await, connect().await, connect().await];
        assert_eq!(streams.each_ref().map(Option::is_some), [true, true, false]);
        drop(streams);
        connections.close();
        connections.wait().await;
        assert!(connect().await.is_some());
    }
}
