//! The middleware that every API request passes through.
//!
//! It parses the path's prefixes, which name an API version or a node to forward the request to. It checks the caller's
//! role and limits, and adds common response headers. A request that changes something runs to its end even if its
//! client disconnects.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::http::{HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use axum::response::IntoResponse;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use skep_api::version::{UNVERSIONED, split_path};
use skep_model::admin::access::Role;
use skep_node::audit;
use skep_os::unread::{self, KnownClient};
use skep_telemetry::otlp::Span;

use crate::auth::{Caller, Credential};
use crate::error::{ApiError, Result};
use crate::extract::{header, limit_body, set_path};
use crate::inbound::Inbound;
use crate::listen::Connection;
use crate::quota::{Quota, Ticket};
use crate::remote::OnNode;
use crate::route::{Forward, Need, Route};
use crate::state::ServerState;
use crate::stream::lapse::cut_off;
use crate::stream::upgrade::InnerRequests;
use crate::{gate, remote, router, shown};

/// The newest API version as header text.
const NEWEST_TEXT: &str = "1.55";

/// The kind of listener on which a request arrived.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Entrance {
    /// A `--host` of the daemon. Its clients may do everything.
    Owner,
    /// Connections of managers to this node. See [`Forward`].
    Managers,
    ReadOnly,
    /// The dashboard's port, where every request needs a session or a token.
    Web,
}

#[derive(Clone)]
pub(crate) struct App {
    pub(crate) state: ServerState,
    entrance: Entrance,
    pub(crate) quota: Quota,
}

impl App {
    pub(crate) fn new(state: ServerState) -> Self {
        Self { state, entrance: Entrance::Owner, quota: Quota::default() }
    }

    pub(crate) fn at(&self, entrance: Entrance) -> Self {
        Self { entrance, ..self.clone() }
    }

    pub(crate) fn is_for_owner(&self) -> bool {
        self.entrance == Entrance::Owner
    }

    /// `peer` describes the connection for the audit log.
    pub(crate) async fn answer(&self, mut request: Request<Body>, peer: String) -> Response<Body> {
        let parent = header(request.headers(), "traceparent");
        // Managers ask for samples all the time.
        let is_traced = self.entrance != Entrance::Managers || !parent.is_empty();
        let span = Span::start(request.method().as_str(), request.uri().path(), parent).filter(|_| is_traced);
        if let Some(Ok(parent)) = span.as_ref().map(|span| span.traceparent().parse()) {
            request.headers_mut().insert("traceparent", parent);
        }
        let mut is_known = matches!(self.entrance, Entrance::Owner | Entrance::Managers);
        let mut response = self.enter(request, peer, &mut is_known).await.into_response();
        if is_known {
            response.extensions_mut().insert(KnownClient);
        }
        if let Some(span) = span {
            span.end(response.status().as_u16());
        }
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
        response
    }

    /// Sets `is_known` if the request has a valid token or session, also if it is then refused.
    async fn enter(&self, mut request: Request<Body>, peer: String, is_known: &mut bool) -> Result<Response<Body>> {
        if let Some(location) = without_empty_segments(request.uri()) {
            return Ok((StatusCode::MOVED_PERMANENTLY, [(header::LOCATION, location)]).into_response());
        }
        strip_version(&mut request)?;
        let route = self.find_route(&mut request)?;
        let is_head = request.method() == Method::HEAD;
        let conversion = request.extensions().get().copied().and_then(route.shape);
        let response = match self.entrance {
            Entrance::Web if route.need == Need::Nothing => {
                route.call(limit_body(route, request)?, self.state.clone()).await
            }
            Entrance::Owner | Entrance::Managers => self.serve(route, limit_body(route, request)?, peer).await,
            Entrance::ReadOnly | Entrance::Web => {
                let credential = self.credential(&mut request)?;
                let is_anonymous = credential == Credential::Socket;
                if let Credential::Token(text) = &credential {
                    crate::auth::last_use::note(self.state.node(), text);
                }
                let caller = Caller::identify(self.state.node(), credential)?;
                *is_known = !is_anonymous;
                if self.entrance == Entrance::Web && route.path == skep_client::websocket::PATH {
                    request.extensions_mut().insert(self.inner_requests(peer.clone()));
                }
                self.serve_by_role(route, request, caller, peer).boxed().await?
            }
        };
        if is_head {
            return Ok(without_body(response));
        }
        // The manager does this, because a container's own node may be a worker, which knows no services.
        let view = if route.shows_containers {
            self.state.node().view().ok().filter(shown::has_secret_variables)
        } else {
            None
        };
        let hiding = view.map(|view| move |answer: &mut serde_json::Value| shown::hide_later_secrets(&view, answer));
        Ok(converted(converted(response, hiding).await, conversion).await)
    }

    fn inner_requests(&self, peer: String) -> InnerRequests {
        let app = self.clone();
        InnerRequests(Arc::new(move |request| {
            let (app, peer) = (app.clone(), peer.clone());
            async move { app.answer(request, peer).await }.boxed()
        }))
    }

    /// Also removes the prefix `/skep/nodes/NODE` from the path.
    fn find_route(&self, request: &mut Request<Body>) -> Result<&'static Route> {
        if self.entrance != Entrance::Managers {
            remote::strip_node(request)?;
        }
        let route = router::find(request.method(), request.uri().path());
        let is_between_nodes = self.entrance == Entrance::Managers || request.extensions().get::<OnNode>().is_some();
        if is_between_nodes && route.forward == Forward::Never {
            return Err(router::page_not_found());
        }
        Ok(if route.need == Need::Nothing && self.entrance != Entrance::Web { &router::UNKNOWN } else { route })
    }

    fn credential(&self, request: &mut Request<Body>) -> Result<Credential> {
        let of_socket = (self.entrance == Entrance::ReadOnly).then_some(Credential::Socket);
        Credential::take(request)?
            .or(of_socket)
            .ok_or_else(|| ApiError::unauthorized("sign in, or send the header `Authorization: Bearer TOKEN`"))
    }

    async fn serve_by_role(
        &self,
        route: &'static Route,
        request: Request<Body>,
        caller: Caller,
        peer: String,
    ) -> Result<Response<Body>> {
        let who = format!("{} ({peer})", caller.name);
        let is_limited = caller.role != Role::Admin;
        let ticket = self.quota.admit(&caller.name, !is_limited)?;
        let mut request = limit_body(route, request)?;
        if route.max_body_bytes.is_some() {
            *request.body_mut() = ticket.count_body(std::mem::take(request.body_mut()))?;
        }
        let mut request = audit::by(who.clone(), gate::admit(&self.state, &caller, route, request)).await?;
        request.extensions_mut().insert(caller.clone());
        request.extensions_mut().insert(ticket.clone());
        let mut redaction = route.redaction.filter(|_| is_limited && request.method() == Method::GET);
        if redaction.is_some()
            && matches!(route.forward, Forward::ToContainer | Forward::ToContainerNotTask)
            && gate::may_enter(&self.state, &caller, route, &mut request).await
        {
            redaction = None;
        }
        let mut response = match request.headers().contains_key(header::UPGRADE) {
            true => self.relay(route, request, who, self.lapse(caller.clone(), ticket.clone())).await?,
            false => self.serve(route, request, who).await,
        };
        if is_limited && route.creates_exec {
            response = remote::remember_exec(response, self.state.exec_owners(), caller.clone()).await?;
        }
        ticket.release_body();
        let role = caller.role.clone();
        let redaction = redaction.map(|redact| move |answer: &mut serde_json::Value| redact(answer, &role));
        let lapse = self.lapse(caller, ticket);
        Ok(converted(response, redaction).await.map(|body| cut_off(body, lapse)))
    }

    /// Completes when the caller's access ends. A stream owns this future, and so counts for its caller until it
    /// ends.
    fn lapse(&self, caller: Caller, ticket: Arc<Ticket>) -> BoxFuture<'static, ()> {
        caller.lapse(self.state.node().clone()).map(move |()| drop(ticket)).boxed()
    }

    /// Serves a request that takes over its connection. The handler gets a second connection, so that this one can be
    /// cut when the caller's access ends.
    async fn relay(
        &self,
        route: &'static Route,
        request: Request<Body>,
        who: String,
        lapse: BoxFuture<'static, ()>,
    ) -> Result<Response<Body>> {
        let app = self.clone();
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        let mut extensions = request.extensions().clone();
        extensions.remove::<OnUpgrade>();
        let service = hyper::service::service_fn(move |mut request: Request<hyper::body::Incoming>| {
            request.extensions_mut().extend(extensions.clone());
            let (app, who) = (app.clone(), who.clone());
            async move {
                let (request, unread) = unread::watch(request);
                let response = app.serve(route, request.map(Body::new), who).await;
                unread.discard(&response);
                Ok::<_, Infallible>(response)
            }
        });
        let connection = TokioIo::new(Inbound::new(Connection::Manager(theirs)));
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(connection, service).with_upgrades());
        let relayed = async { remote::relay(&self.state, remote::handshake(ours).await?, request, lapse).await };
        relayed.await.map_err(|error| ApiError::internal(format!("cannot relay the request: {error}")))
    }

    /// A read is cancelled with its connection. A change runs to its end, so that a client that disconnects during a
    /// create or start leaves nothing half done.
    async fn serve(&self, route: &'static Route, mut request: Request<Body>, who: String) -> Response<Body> {
        if self.entrance != Entrance::Managers {
            match remote::destination(&self.state, route, &mut request) {
                Ok(None) => {}
                Ok(Some(node_id)) => return remote::send(&self.state, route, request, &node_id).await.into_response(),
                Err(error) => return error.into_response(),
            }
        }
        let reads = route.only_reads || matches!(*request.method(), Method::GET | Method::HEAD);
        // A change counts for its caller until it ends, also if the client has gone.
        let ticket = request.extensions().get::<Arc<Ticket>>().cloned();
        let call = route.call(request, self.state.clone()).inspect(move |_| drop(ticket));
        if reads {
            return call.await;
        }
        match self.state.work().spawn(audit::by(who, call)).await {
            Ok(response) => response,
            Err(error) => {
                tracing::error!(%error, "a request handler panicked");
                ApiError::internal("internal error: the request handler panicked, see the daemon's log").into_response()
            }
        }
    }
}

/// Turns the response to `GET` into that to `HEAD`.
fn without_body(response: Response<Body>) -> Response<Body> {
    let (mut parts, body) = response.into_parts();
    if let Some(length) = body.size_hint().exact() {
        parts.headers.entry(header::CONTENT_LENGTH).or_insert(length.into());
    }
    Response::from_parts(parts, Body::empty())
}

async fn converted(
    response: Response<Body>,
    conversion: Option<impl FnOnce(&mut serde_json::Value)>,
) -> Response<Body> {
    const MAX_BYTES: usize = 64 << 20;
    let Some(conversion) = conversion.filter(|_| response.status().is_success()) else { return response };
    let body = axum::body::to_bytes(response.into_body(), MAX_BYTES).await;
    match body.and_then(|body| serde_json::from_slice(&body).map_err(axum::Error::new)) {
        Ok(mut value) => {
            conversion(&mut value);
            axum::Json(value).into_response()
        }
        Err(error) => ApiError::internal(format!("cannot read the node's answer: {error}")).into_response(),
    }
}

/// Returns the place to which Docker redirects a path with `//`. Scripts make one of a container's name, `/web`. To
/// serve it at once would get round the rules of a proxy in front of the socket.
fn without_empty_segments(uri: &Uri) -> Option<String> {
    if !uri.path().contains("//") {
        return None;
    }
    let mut path = Vec::from_iter(uri.path().chars());
    path.dedup_by(|next, earlier| *next == '/' && *earlier == '/');
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    Some(String::from_iter(path) + &query)
}

/// Removes `/v1.NN` from the path, checks the version, and stores it as a request extension.
fn strip_version(request: &mut Request<Body>) -> Result<()> {
    let uri = request.uri().clone();
    let (version, rest) = split_path(uri.path());
    request.extensions_mut().insert(version.map_or(Ok(UNVERSIONED), |version| version.check())?);
    set_path(request, rest)
}

#[cfg(test)]
mod tests {
    use skep_api::ApiVersion;

    use super::*;

    fn request(path: &str) -> Request<Body> {
        Request::builder().uri(path).body(Body::empty()).unwrap()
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

    #[test]
    fn a_path_with_empty_segments_is_redirected() {
        let location = |path: &str| without_empty_segments(request(path).uri());
        assert_eq!(location("//v1.44/containers///web/json?a=//").as_deref(), Some("/v1.44/containers/web/json?a=//"));
        assert_eq!(location("/build?remote=https://example.org"), None);
    }
}
