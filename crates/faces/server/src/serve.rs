//! The accept loop, and the steps that all requests share: the version in the path, common headers, and finishing a
//! change whose client has disconnected.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderValue, Method, Request, Response, Uri, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Frame, Incoming as IncomingBody, SizeHint};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use skep_api::version::{UNVERSIONED, split_path};
use skep_node::audit;
use tokio::io::DuplexStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;

use crate::boxed;
use crate::error::ApiError;
use crate::listen::{Connection, Listener};
use crate::remote;
use crate::router::router;
use crate::state::ServerState;

/// Time that running requests have to end when the server stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for a client to send a body that nobody needs.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for the head of a request, including the idle time before it. dockerd has the same.
const HEAD_DEADLINE: Duration = Duration::from_secs(300);

pub struct Server;

impl Server {
    /// Serves until `stop`. Then it accepts no more connections, ends streams, and waits a short time for running
    /// requests.
    #[boxed]
    pub async fn run(listeners: Vec<Listener>, state: ServerState, stop: CancellationToken) {
        let connections = TaskTracker::new();
        let app = App { router: router(state.clone()), state: state.clone(), for_managers: false };
        let mut loops = tokio::task::JoinSet::new();
        for listener in listeners {
            loops.spawn(accept_loop(listener, app.clone(), stop.clone(), connections.clone()));
        }
        loops.spawn(serve_managers(state.node().connections(), app.clone(), stop.clone(), connections.clone()));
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

async fn accept_loop(listener: Listener, app: App, stop: CancellationToken, connections: TaskTracker) {
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(incoming) => {
                let (app, stop) = (app.clone(), stop.clone());
                connections.spawn(async move {
                    match incoming.establish().await {
                        Ok(connection) => serve(connection, app, stop).await,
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
    let app = App { for_managers: true, ..app };
    while let Some(Some(connection)) = stop.run_until_cancelled(asking.recv()).await {
        connections.spawn(serve(Connection::Manager(connection), app.clone(), stop.clone()));
    }
}

pub(crate) fn protocol() -> http1::Builder {
    let mut protocol = http1::Builder::new();
    protocol.timer(TokioTimer::new()).header_read_timeout(HEAD_DEADLINE);
    protocol
}

/// Serves one connection. hyper's half-close stays off: only so do we notice that a client has gone that waits for a
/// quiet stream. Hijacked connections are no longer under hyper and support half-close themselves.
async fn serve(connection: Connection, app: App, stop: CancellationToken) {
    let requester = connection.requester();
    let service = hyper::service::service_fn(move |request| {
        let (app, requester) = (app.clone(), requester.clone());
        async move { app.answer(request, requester).await }
    });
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

/// Body of a request. What its handler does not read is read afterwards: a client that is still sending, such as
/// `docker build` to a refusal, would otherwise find the connection closed and not see the response.
struct WholeBody(Option<IncomingBody>);

impl hyper::body::Body for WholeBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        match &mut self.0 {
            Some(body) => Pin::new(body).poll_frame(context),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(IncomingBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map(IncomingBody::size_hint).unwrap_or_default()
    }
}

impl Drop for WholeBody {
    fn drop(&mut self) {
        let unread = self.0.take().filter(|body| !body.is_end_stream());
        if let (Some(mut body), Ok(runtime)) = (unread, Handle::try_current()) {
            let read = async move { while let Some(Ok(_)) = body.frame().await {} };
            runtime.spawn(tokio::time::timeout(UNREAD_TIMEOUT, read));
        }
    }
}

#[derive(Clone)]
struct App {
    router: Router,
    state: ServerState,
    /// True on connections from managers, which may only ask about containers.
    for_managers: bool,
}

impl App {
    async fn answer(&self, request: Request<IncomingBody>, requester: String) -> Result<Response<Body>, Infallible> {
        let mut request = request.map(|body| Body::new(WholeBody(Some(body))));
        let mut response = match strip_version(&mut request) {
            Ok(()) => {
                let version = request.extensions().get().copied().filter(|_| request.method() == Method::GET);
                let conversion = version.and_then(|version| skep_api::shape::conversion(request.uri().path(), version));
                match (self.route(request, requester).await, conversion) {
                    (response, Some(conversion)) if response.status().is_success() => {
                        converted(response, conversion).await
                    }
                    (response, _) => response,
                }
            }
            Err(error) => error.into_response(),
        };
        let headers = response.headers_mut();
        let mut set = |name: &'static str, value: HeaderValue| {
            headers.entry(name).or_insert(value);
        };
        set("api-version", HeaderValue::from_static(NEWEST_TEXT));
        set("docker-experimental", HeaderValue::from_static("false"));
        set("ostype", HeaderValue::from_static("linux"));
        let server = format!("skep/{} (linux)", self.state.about().version);
        if let Ok(value) = HeaderValue::from_str(&server) {
            set(header::SERVER.as_str(), value);
        }
        Ok(response)
    }

    /// A read is cancelled with its connection. A change runs to its end, so that a client that disconnects during a
    /// create or start leaves nothing half done.
    async fn route(&self, request: Request<Body>, requester: String) -> Response<Body> {
        let request = if self.for_managers {
            if !remote::is_open_to_managers(request.uri().path()) {
                return ApiError::not_found("page not found").into_response();
            }
            request
        } else {
            match remote::forward(&self.state, request).await {
                Ok(response) => return response,
                Err(request) => request,
            }
        };
        let reads = matches!(*request.method(), Method::GET | Method::HEAD);
        let call = self.router.clone().oneshot(request);
        if reads {
            return infallible(call.await);
        }
        match self.state.work().spawn(audit::by(requester, call)).await {
            Ok(result) => infallible(result),
            Err(error) => {
                tracing::error!(%error, "a request handler panicked");
                ApiError::internal("internal error: the request handler panicked, see the daemon's log").into_response()
            }
        }
    }
}

/// The newest API version as header text.
const NEWEST_TEXT: &str = "1.55";

async fn converted(response: Response<Body>, conversion: fn(&mut serde_json::Value)) -> Response<Body> {
    const MAX_BYTES: usize = 64 << 20;
    let body = axum::body::to_bytes(response.into_body(), MAX_BYTES).await.unwrap_or_default();
    match serde_json::from_slice(&body).map(serde_json::Value::Object) {
        Ok(mut value) => {
            conversion(&mut value);
            axum::Json(value).into_response()
        }
        Err(error) => ApiError::internal(format!("cannot read the node's answer: {error}")).into_response(),
    }
}

fn infallible<T>(result: Result<T, Infallible>) -> T {
    match result {
        Ok(value) => value,
        Err(never) => match never {},
    }
}

/// Removes `/v1.NN` from the path, checks the version, and stores it as a request extension.
fn strip_version(request: &mut Request<Body>) -> Result<(), ApiError> {
    let (version, rest) = split_path(request.uri().path());
    let version = match version {
        None => UNVERSIONED,
        Some(version) => version.check()?,
    };
    let path_and_query = match request.uri().query() {
        Some(query) => format!("{rest}?{query}"),
        None => rest.to_owned(),
    };
    let uri: Uri = path_and_query.parse().map_err(|_| ApiError::invalid("malformed request path"))?;
    *request.uri_mut() = uri;
    request.extensions_mut().insert(version);
    Ok(())
}

#[cfg(test)]
mod tests {
    use skep_api::ApiVersion;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    fn request(path: &str) -> Request<Body> {
        Request::builder().uri(path).body(Body::empty()).unwrap()
    }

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

    #[test]
    fn the_version_is_removed_from_the_path() {
        let mut r = request("/v1.41/containers/json?all=1");
        strip_version(&mut r).unwrap();
        assert_eq!(r.uri(), "/containers/json?all=1");
        assert_eq!(r.extensions().get::<ApiVersion>(), Some(&ApiVersion::new(1, 41)));
        let mut r = request("/_ping");
        strip_version(&mut r).unwrap();
        assert_eq!(r.extensions().get::<ApiVersion>(), Some(&UNVERSIONED));
    }

    #[test]
    fn versions_out_of_range_are_refused() {
        assert_eq!(strip_version(&mut request("/v1.60/info")).unwrap_err().status, 400);
        assert_eq!(strip_version(&mut request("/v1.10/info")).unwrap_err().status, 400);
        assert_eq!(skep_api::version::NEWEST.to_string(), NEWEST_TEXT);
    }
}
