//! Handles one HTTP request in the proxy: finds its router, has it served, and counts and logs it when the response has
//! ended.

use std::borrow::Cow;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use http::header::CONNECTION;
use http::request::Parts;
use http::{StatusCode, Version};
use hyper::body::{Frame, Incoming, SizeHint};
use skep_model::monitoring::signals::{MARK_PATH, host_mark};
use skep_os::{locked, unread};
use skep_routes::config::{EntryPoint, Traffic};
use skep_routes::rule::Subject;
use skep_routes::service::Scheme;
use skep_routes::settings::Side;
use skep_routes::{dashboard, header, path};

use crate::access_log::{Line, Log, Outcome};
use crate::body::{self, Body, Request, Response};
use crate::exchange::{Client, Exchange};
use crate::head::host;
use crate::metrics::{CLIENT_CLOSED, Counts, method_label};
use crate::table::{self, Plan, RouterState};
use crate::tls::acme::CHALLENGE_PATH;
use crate::wire::{Interim, Outbox};
use crate::{forward, head, middleware, pod_calls};

/// Answers one request. An error closes the connection without a response.
pub(crate) async fn serve(
    client: Arc<Client>,
    outbox: Arc<Outbox>,
    request: http::Request<Incoming>,
) -> io::Result<http::Response<Recorded>> {
    let table = client.live.load_full();
    let config = &*table.plan.config;
    // A retiring proxy asks an HTTP/1 client to send the next request on a new connection.
    let is_last = request.version() < Version::HTTP_2 && table.is_retiring.load(Relaxed);
    // hyper leaves the body of an answer to HEAD out only in HTTP/1.
    let must_drop_body = request.version() >= Version::HTTP_2 && request.method() == http::Method::HEAD;
    let (request, unread) = unread::watch(request);
    let (mut head, body) = request.into_parts();
    let mut record = Recorded::begin(&client, &head);
    let mut exchange = Exchange::new(&table, &client);
    let entry = config.entry_points.get(&client.entry_point).ok_or(io::ErrorKind::ConnectionAborted)?;
    let interim = Interim::of(outbox, &mut head).map(Arc::new);
    let is_valid = interim.is_some() && head::normalize(&mut head).is_some();
    exchange.interim = interim;
    exchange.describe(&mut head.headers, &entry.listen);
    let request_id = config.settings.request_id.then(|| head.headers.get(header::REQUEST_ID).cloned()).flatten();
    let is_dashboard = config.dashboard.is_some() && is_for_dashboard(&exchange, &head);
    let is_leaders_check = client.side == Side::Public && head.uri.path() == MARK_PATH;
    let routed = route(&exchange, entry, &head).filter(|_| !is_dashboard && !is_leaders_check);
    let evades_guard = routed.as_ref().is_some_and(|routed| routed.evades_guard);
    let is_valid = is_valid && !evades_guard;
    let router = routed.filter(|_| is_valid).map(|routed| routed.router);
    // The dashboard has its audit log, and its URLs may have a part of the session.
    if !is_dashboard && !is_leaders_check {
        record.routed(&exchange, &head, router);
    }

    let mut response = if !is_valid {
        let mut response = match evades_guard {
            true => body::error(StatusCode::BAD_REQUEST, "This path can be read as that of a protected route.\n"),
            false => body::status(StatusCode::BAD_REQUEST),
        };
        header::set(response.headers_mut(), CONNECTION, "close");
        response
    } else if is_leaders_check {
        let mut response = body::answer(StatusCode::OK, host_mark(&table.plan.hostname));
        header::set(response.headers_mut(), http::header::CACHE_CONTROL, "no-store");
        response
    } else if head.uri.path().starts_with(CHALLENGE_PATH)
        && let Some(answer) = Box::pin(table::challenge(&client.live, head.uri.path())).await
    {
        body::answer(StatusCode::OK, answer)
    } else {
        let body = match hyper::body::Body::is_end_stream(&body) {
            true => Body::default(),
            false => Body::of_client(body, entry.listen.read_timeout, record.has_sent.insert(Arc::default()).clone()),
        };
        match admit(&exchange, router) {
            _ if is_dashboard => {
                let visitor = dashboard::visitor(&entry.listen, &head.headers, client.address.ip());
                Box::pin(table.plan.dashboard.answer(Request::from_parts(head, body), visitor)).await
            }
            _ if client.entry_point == dashboard::ENTRY_POINT => body::error(StatusCode::BAD_REQUEST, "Use https://\n"),
            Ok((router, service)) if config.routers[router].middlewares.is_empty() => {
                client.append_address(&mut head.headers);
                forward::send(&mut exchange, service, Request::from_parts(head, body)).await
            }
            Ok((router, service)) => Box::pin(middleware::run(&mut exchange, router, service, head, body)).await,
            Err(StatusCode::NOT_FOUND) => body::error(StatusCode::NOT_FOUND, "404 page not found\n"),
            Err(status) => body::status(status),
        }
    };
    if let Some(interim) = exchange.interim.take() {
        interim.finish(&mut response).await;
    }
    record.answered(&mut exchange, &response);
    // The calling proxy would pass a 502 on. After a closed connection, it tries another task.
    if matches!(client.side, Side::Peers | Side::PodPeers) && exchange.is_unanswered {
        return Err(io::ErrorKind::ConnectionAborted.into());
    }
    if let Some(id) = request_id {
        response.headers_mut().insert(header::REQUEST_ID, id);
    }
    *response.version_mut() = Version::HTTP_11;
    unread.discard(&response);
    if is_last && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        header::set(response.headers_mut(), CONNECTION, "close");
    }
    if must_drop_body {
        body::drop_for_head(&mut response);
    }
    Ok(response.map(|body| {
        record.body = body;
        record
    }))
}

fn is_for_dashboard(Exchange { table, client, .. }: &Exchange<'_>, head: &Parts) -> bool {
    let Plan { config, hostname, .. } = &table.plan;
    client.tls.is_some() && config.is_dashboard(&client.entry_point, &host(head).to_ascii_lowercase(), hostname)
}

struct Routed {
    router: usize,
    evades_guard: bool,
}

fn route(Exchange { table, client, .. }: &Exchange<'_>, entry: &EntryPoint, head: &Parts) -> Option<Routed> {
    let host = match client.side {
        Side::Public => host(head),
        _ if client.caller.is_empty() => return None,
        Side::PodPeers if !pod_calls::may_arrive(table, client, Some(head)) => return None,
        Side::Tasks | Side::Pods | Side::PodPeers => "",
        // The identities for calls to pods count only there.
        Side::Peers if client.caller.starts_with('_') => return None,
        Side::Peers => client.callee()?.1,
    };
    let host = if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        host.to_ascii_lowercase().into()
    } else {
        Cow::from(host)
    };
    let subject = Subject {
        path: &path::decode(head.uri.path()),
        request: Some(head),
        caller: client.calling_service(),
        ..Subject::new(&host, client.address.ip())
    };
    let traffic = if client.tls.is_some() { Traffic::Https } else { Traffic::Http };
    let router = table.plan.config.route(entry, traffic, &subject)?;
    Some(Routed { router, evades_guard: table.plan.config.evades_guard(entry, router, &subject) })
}

/// Returns the router and its service, or the status of the refusal.
fn admit(Exchange { table, client, .. }: &Exchange<'_>, router: Option<usize>) -> Result<(usize, usize), StatusCode> {
    let config = &table.plan.config;
    let found = router.and_then(|router| Some((router, config.routers[router].service?)));
    let refusal = match client.side {
        Side::Pods if client.caller.is_empty() => StatusCode::SERVICE_UNAVAILABLE,
        Side::Public if table.plan.awaits_secrets => StatusCode::SERVICE_UNAVAILABLE,
        Side::Public | Side::Pods => StatusCode::NOT_FOUND,
        Side::Tasks | Side::Peers | Side::PodPeers => StatusCode::FORBIDDEN,
    };
    let (router, service) = found.ok_or(refusal)?;
    // A handshake for one name must not open a router that asks more of its clients.
    match client.tls.as_ref().and_then(|tls| tls.options.as_ref()) {
        Some(used) if config.settings.tls_options.get(&config.routers[router].tls_options) != Some(used) => {
            client.closing.cancel();
            Err(StatusCode::MISDIRECTED_REQUEST)
        }
        _ => Ok((router, service)),
    }
}

/// The body of a response. Dropping it counts and logs the request.
pub(crate) struct Recorded {
    body: Body,
    client: Arc<Client>,
    router: Option<Arc<RouterState>>,
    began: Instant,
    method: &'static str,
    status: u16,
    bytes: u64,
    /// Tells the reader of the request's body, if there is one, that the exchange is alive.
    has_sent: Option<Arc<AtomicBool>>,
    line: Option<(Log, Box<Line>)>,
    /// The request's slots in `inflightreq` limits, which it holds until the response has been sent.
    slots: Vec<Arc<dyn Send + Sync>>,
}

impl Recorded {
    fn begin(client: &Arc<Client>, head: &Parts) -> Self {
        client.requests_begun.fetch_add(1, Relaxed);
        Self {
            body: Body::default(),
            client: client.clone(),
            router: None,
            began: Instant::now(),
            method: method_label(&head.method),
            status: CLIENT_CLOSED,
            bytes: 0,
            has_sent: None,
            line: None,
            slots: Vec::new(),
        }
    }

    fn routed(&mut self, Exchange { table, client, .. }: &Exchange<'_>, head: &Parts, router: Option<usize>) {
        self.router = router.map(|router| table.routers[router].clone());
        let Some(log) = &table.log else { return };
        let mut outcome = Outcome { entry_point: client.entry_point.clone(), ..Outcome::default() };
        if let Some(router) = router.map(|router| &table.plan.config.routers[router]) {
            outcome.router = router.name.clone();
            outcome.service.extend(router.service.map(|service| &*table.plan.config.services[service].name));
        }
        let line = Line {
            request: head.clone(),
            client: client.address,
            is_tls: client.tls.is_some(),
            began_at: jiff::Timestamp::now(),
            outcome,
        };
        self.line = Some((log.clone(), Box::new(line)));
    }

    fn answered(&mut self, exchange: &mut Exchange<'_>, response: &Response) {
        self.status = response.status().as_u16();
        self.slots.append(&mut exchange.slots);
        let Some((_, line)) = &mut self.line else { return };
        let user = if exchange.user.is_empty() { self.client.calling_service() } else { &exchange.user };
        line.outcome.user = user.to_owned();
        line.outcome.retries = exchange.failures.saturating_sub(exchange.is_unanswered.into());
        if let Some(backend) = &exchange.backend {
            let scheme = if matches!(backend.server.scheme, Scheme::Https | Scheme::ToPeer) { "https" } else { "http" };
            line.outcome.backend_url = format!("{scheme}://{}", backend.authority);
        }
    }
}

impl Drop for Recorded {
    fn drop(&mut self) {
        self.client.requests_ended.fetch_add(1, Relaxed);
        let Self { status, bytes, .. } = *self;
        let duration = self.began.elapsed();
        if let Some(router) = &self.router {
            locked(&router.counts).entry((status, self.method)).or_default().add(&Counts::one(duration, bytes));
        }
        if let Some((log, mut line)) = self.line.take() {
            line.outcome = Outcome { status, bytes, duration, ..line.outcome };
            let _ = log.try_send(line);
        }
    }
}

impl hyper::body::Body for Recorded {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.bytes += frame.iter().flatten().find_map(Frame::data_ref).map_or(0, |data| data.len() as u64);
        self.has_sent.iter().for_each(|has_sent| has_sent.store(true, Relaxed));
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
