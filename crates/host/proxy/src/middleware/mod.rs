//! Runs a router's middlewares: first to last on the request, then last to first on the response.

mod auth;
mod buffer;
mod compress;
mod password;
mod repeat;
mod subrequest;

use std::ops::ControlFlow::{self, Break, Continue};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use http::header::{LOCATION, RETRY_AFTER, SET_COOKIE};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use skep_model::kubernetes::route_set::MILLION;
use skep_os::clock::monotonic;
use skep_os::locked;
use skep_routes::header;
use skep_routes::middleware::Middleware;
use skep_routes::middleware::breaker::{Breaker, Sample};
use skep_routes::middleware::compress::Compress;
use skep_routes::middleware::header_changes::HeaderChanges;
use skep_routes::middleware::headers::{Headers, Verdict};

use crate::body::{self, Body, Request, Response};
use crate::exchange::Exchange;
use crate::forward;
use crate::table::{MiddlewareState, RouterState};

/// Work that a middleware has left to do on the response.
enum Later<'a> {
    Nothing,
    Headers(&'a Headers, HeaderMap),
    HeaderChanges(&'a HeaderChanges),
    Cookies(Vec<HeaderValue>),
    Compress(&'a Compress, Option<&'static str>),
    Record(&'a Breaker, Duration),
    Buffer { limit: u64, memory: u64 },
    ErrorPage { statuses: &'a [RangeInclusive<u16>], service: usize, query: &'a str, request: Box<Parts> },
}

/// The state of one middleware of one router.
#[derive(Clone, Copy)]
struct State<'a> {
    router: &'a RouterState,
    position: usize,
}

impl State<'_> {
    fn with<T>(self, change: impl FnOnce(&mut MiddlewareState) -> T) -> T {
        change(locked(&self.router.middlewares).entry(self.position).or_default())
    }
}

pub(crate) async fn run(
    exchange: &mut Exchange<'_>,
    router: usize,
    service: usize,
    mut head: Parts,
    mut body: Body,
) -> Response {
    let table = exchange.table;
    let mut pending = Vec::new();
    let mut hides_client = false;
    let mut attempts = None;
    let mut response = 'answer: {
        for (position, middleware) in table.plan.config.routers[router].middlewares.iter().enumerate() {
            let state = State { router: &table.routers[router], position };
            hides_client |= matches!(&**middleware, Middleware::Headers(headers) if headers.hides_client());
            if let Middleware::Attempts(own) = &**middleware {
                attempts = Some(own);
            }
            match on_request(exchange, middleware, state, &mut head, &mut body).await {
                Continue(Later::Nothing) => {}
                Continue(later) => pending.push((later, state)),
                Break(response) => break 'answer response,
            }
        }
        if !hides_client || head.headers.contains_key(header::FORWARDED_FOR) {
            exchange.client.append_address(&mut head.headers);
        }
        let request = Request::from_parts(head, body);
        match attempts {
            Some(attempts) => Box::pin(repeat::send(exchange, service, request, attempts)).await,
            None => forward::send(exchange, service, request).await,
        }
    };
    for (later, state) in pending.into_iter().rev() {
        on_response(exchange, later, state, &mut response).await;
    }
    response
}

fn happens(per_million: u32) -> bool {
    rand::random_range(0..MILLION) < per_million
}

fn refuse_unless(is_allowed: bool, status: StatusCode) -> ControlFlow<Response> {
    if is_allowed { Continue(()) } else { Break(body::status(status)) }
}

fn with_header<T>(status: StatusCode, name: HeaderName, value: &str) -> ControlFlow<Response, T> {
    let mut response = body::status(status);
    header::set(response.headers_mut(), name, value);
    Break(response)
}

/// Applies a middleware to a request. Returns `Break` with the response if the middleware answers by itself.
async fn on_request<'a>(
    exchange: &mut Exchange<'_>,
    middleware: &'a Middleware,
    state: State<'_>,
    head: &mut Parts,
    body: &mut Body,
) -> ControlFlow<Response, Later<'a>> {
    let peer = exchange.client.address.ip();
    let tls = exchange.client.tls.as_ref();
    match middleware {
        Middleware::Rewrite(rewrite) => refuse_unless(rewrite.apply(head).is_some(), StatusCode::BAD_REQUEST)?,
        Middleware::Redirect(redirect) => {
            if let Some((status, location)) = redirect.apply(head, tls.is_some()) {
                return with_header(status, LOCATION, &location);
            }
        }
        Middleware::Headers(headers) => {
            return match headers.change_request(head, tls.is_some()) {
                Verdict::Pass(extra) => Continue(Later::Headers(headers, extra)),
                Verdict::Redirect(status, location) => with_header(status, LOCATION, &location),
                Verdict::BadHost => Break(body::error(StatusCode::INTERNAL_SERVER_ERROR, "Bad Host\n")),
                Verdict::Preflight(answer) => {
                    let mut response = Response::default();
                    *response.headers_mut() = answer;
                    Break(response)
                }
            };
        }
        Middleware::RequestHeaders(changes) => changes.apply(&mut head.headers),
        Middleware::ResponseHeaders(changes) => return Continue(Later::HeaderChanges(changes)),
        Middleware::MaxBodyBytes(limit) => {
            if let Err(status) = buffer::limit(&mut head.headers, body, *limit).await {
                return Break(body::status(status));
            }
        }
        Middleware::Delay { time, per_million } if happens(*per_million) => tokio::time::sleep(*time).await,
        Middleware::Abort { status, per_million } if happens(*per_million) => {
            return Break(body::error(*status, "fault filter abort\n"));
        }
        Middleware::Delay { .. } | Middleware::Abort { .. } | Middleware::Attempts(_) => {}
        Middleware::BasicAuth(users) => exchange.user = auth::basic(users, head).await?,
        Middleware::DigestAuth(users) => exchange.user = auth::digest(users, head)?,
        Middleware::ForwardAuth(options) => {
            return Box::pin(subrequest::authorize(exchange, options, head)).await.map_continue(Later::Cookies);
        }
        Middleware::AllowList { networks, client, refusal } => {
            let address = client.of(&head.headers, peer);
            let is_listed = address.is_some_and(|address| networks.iter().any(|network| network.contains(&address)));
            refuse_unless(is_listed, *refusal)?;
        }
        Middleware::DenyList(networks) => {
            refuse_unless(!networks.iter().any(|network| network.contains(&peer)), StatusCode::FORBIDDEN)?;
        }
        Middleware::RateLimit(rate, source) => {
            let admitted = state.with(|MiddlewareState { buckets, hasher, .. }| {
                rate.admit(buckets, source.key(&head.headers, peer, hasher), monotonic())
            });
            match admitted {
                Ok(Duration::ZERO) => {}
                Ok(delay) => tokio::time::sleep(delay).await,
                Err(delay) => {
                    let seconds = delay.as_secs_f64().ceil().to_string();
                    return with_header(StatusCode::TOO_MANY_REQUESTS, RETRY_AFTER, &seconds);
                }
            }
        }
        Middleware::InFlightLimit(limit, source) => state.with(|MiddlewareState { in_flight, hasher, .. }| {
            if in_flight.len() == in_flight.capacity() {
                in_flight.retain(|_, slot| Arc::strong_count(slot) > 1);
            }
            let slot = in_flight.entry(source.key(&head.headers, peer, hasher)).or_default();
            refuse_unless(Arc::strong_count(slot) <= *limit as usize, StatusCode::TOO_MANY_REQUESTS)
                .map_continue(|()| exchange.slots.push(slot.clone()))
        })?,
        Middleware::Compress(options) => {
            let encoding = options.encoding(&head.headers).filter(|_| head.method != Method::HEAD);
            return Continue(Later::Compress(options, encoding));
        }
        Middleware::Retry(retry) => exchange.retry = Some(*retry),
        Middleware::CircuitBreaker(breaker) => {
            let is_admitted = state.with(|state| breaker.admits(&state.circuit, monotonic(), rand::random()));
            refuse_unless(is_admitted, breaker.refusal)?;
            return Continue(Later::Record(breaker, monotonic()));
        }
        &Middleware::Buffering { request_bytes, response_bytes: limit, memory_bytes: memory } => {
            return match buffer::fill(&mut head.headers, body, request_bytes, memory).await {
                Ok(()) => Continue(Later::Buffer { limit, memory }),
                Err(status) => Break(body::status(status)),
            };
        }
        Middleware::Errors { statuses, service, query } => {
            return Continue(Later::ErrorPage { statuses, service: *service, query, request: Box::new(head.clone()) });
        }
        Middleware::RefuseEscapes(escapes) => {
            // Traefik escapes a plain backslash before it looks.
            let path = head.uri.path().replace('\\', "%5C");
            if escapes.iter().any(|escape| path.contains(escape)) {
                return Break(body::answer(StatusCode::BAD_REQUEST, ""));
            }
        }
        Middleware::PassClientCertificate => {
            let chain: Vec<String> =
                tls.iter().flat_map(|tls| &tls.client_chain).map(|der| BASE64_STANDARD.encode(der)).collect();
            if !chain.is_empty() {
                let name = HeaderName::from_static("x-forwarded-tls-client-cert");
                header::set(&mut head.headers, name, &chain.join(","));
            }
        }
    }
    Continue(Later::Nothing)
}

async fn on_response(exchange: &Exchange<'_>, later: Later<'_>, state: State<'_>, response: &mut Response) {
    let status = response.status().as_u16();
    match later {
        Later::Headers(headers, extra) => headers.change_response(response.headers_mut(), extra),
        Later::HeaderChanges(changes) => changes.apply(response.headers_mut()),
        Later::Cookies(cookies) => {
            for cookie in cookies {
                response.headers_mut().append(SET_COOKIE, cookie);
            }
        }
        Later::Compress(options, encoding) => compress::apply(options, encoding, response),
        Later::Record(breaker, began) => state.with(|state| {
            let now = monotonic();
            breaker.record(&mut state.circuit, Sample { at: now, status, latency: now - began });
        }),
        Later::Buffer { limit, memory } => {
            let mut content = std::mem::take(response.body_mut());
            match buffer::fill(response.headers_mut(), &mut content, limit, memory).await {
                Ok(()) => *response.body_mut() = content,
                Err(_) => *response = body::status(StatusCode::INTERNAL_SERVER_ERROR),
            }
        }
        Later::ErrorPage { statuses, service, query, request }
            if statuses.iter().any(|range| range.contains(&status)) =>
        {
            Box::pin(subrequest::error_page(exchange, service, query, &request, response)).await;
        }
        Later::ErrorPage { .. } | Later::Nothing => {}
    }
}
