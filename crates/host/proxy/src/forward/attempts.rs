//! Sends a request to one of a service's backends, and tries again if that fails.
//!
//! A request that no backend has seen is always tried again. One that a backend may have seen is repeated only if it
//! is idempotent and its whole body is in memory.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::header::HOST;
use http::{StatusCode, Version};
use skep_routes::header;
use skep_routes::service::Scheme;
use tokio::time::{sleep, timeout};

use super::metered::Metered;
use super::other_release;
use crate::body::{self, Body, Request, Response};
use crate::exchange::Exchange;
use crate::head::speaks_http2;
use crate::pod_calls;
use crate::upstream::backend::Backend;
use crate::upstream::balancer::{Balancer, HOLD};
use crate::upstream::pool::Wanted;

/// Limit of the times that one request is delivered to backends, because it may be the request that crashes them.
const DELIVERIES: u32 = 3;
/// Pause between attempts while no backend takes connections.
const PAUSE: Duration = Duration::from_millis(25);
/// A server may close an idle connection just when a request sets out, and some do so within a second. So a request
/// that cannot be repeated takes no connection that has been idle for longer than this.
const SAFE_IDLE_TIME: Duration = Duration::from_millis(100);

pub(super) fn no_server() -> Response {
    body::error(StatusCode::SERVICE_UNAVAILABLE, "no available server\n")
}

fn maintenance_page() -> Response {
    let mut response = body::error(StatusCode::SERVICE_UNAVAILABLE, include_str!("maintenance.html"));
    for (name, value) in
        [("content-type", "text/html; charset=utf-8"), ("retry-after", "60"), ("cache-control", "no-store")]
    {
        response.headers_mut().insert(name, hyper::header::HeaderValue::from_static(value));
    }
    response
}

pub(crate) fn copy(request: &Request) -> Option<Request> {
    let mut copy = Request::new(request.body().try_clone()?);
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.headers_mut() = request.headers().clone();
    Some(copy)
}

/// Returns whether to try again after no backend was found or reached, and pauses before each repeat but the first.
/// `since` keeps the time of the first failure between calls.
pub(crate) async fn wait_for_backend(balancer: &Balancer, since: &mut Option<Instant>) -> bool {
    let is_first = since.is_none();
    let goes_on = since.get_or_insert_with(Instant::now).elapsed() < HOLD
        && (balancer.is_worth_waiting_for() || balancer.has_backend_up() || balancer.is_asleep());
    if goes_on && !is_first {
        sleep(PAUSE).await;
    }
    goes_on
}

pub(super) async fn send(
    exchange: &mut Exchange<'_>,
    balancer: &Balancer,
    metered: &mut Option<Metered<'_>>,
    replaces_host: bool,
    sticky: Option<u64>,
    request: &mut Request,
) -> Response {
    let client = exchange.client;
    let version = request.version();
    let mut failing_since = None;
    // The calling proxy chose the task, and repeats the request itself.
    let is_for_peers = || balancer.find(|backend| backend.server.scheme != Scheme::FromPeer).is_none();
    let callee = client.callee().map(|(task, _)| task).filter(|_| is_for_peers());
    let pod_call = client.pod_call();
    let is_chosen = callee.is_some() || pod_call.is_some();
    let mut deliveries = if is_chosen { 1 } else { exchange.retry.map_or(DELIVERIES, |retry| retry.attempts) };
    exchange.is_unanswered = true;
    loop {
        if let Some(metered) = metered {
            exchange.backend.iter().for_each(|backend| metered.attempted(backend, true));
            if !metered.wake().await {
                return body::error(StatusCode::SERVICE_UNAVAILABLE, "the service is asleep\n");
            }
            metered.begin();
        }
        let failed = exchange.backend.take().map(|backend| backend.id);
        let chosen = match (callee, pod_call) {
            (Some(address), _) => balancer.task(address),
            (None, Some(call)) => pod_calls::backend_at(balancer, call.target),
            (None, None) => {
                let remembered = sticky.and_then(|id| balancer.find(|backend| backend.id == id && backend.is_up()));
                remembered.or_else(|| metered.as_mut()?.by_share(failed)).or_else(|| balancer.next(failed))
            }
        };
        let Some(backend) = chosen else {
            if balancer.is_in_maintenance() {
                return maintenance_page();
            }
            if !is_chosen && Box::pin(wait_for_backend(balancer, &mut failing_since)).await {
                continue;
            }
            return no_server();
        };
        let backend: &Arc<Backend> = exchange.backend.insert(backend);
        let Some(origin) = pod_calls::departure(exchange.table, client, backend) else {
            return body::status(StatusCode::FORBIDDEN);
        };
        let wanted = Wanted { is_http2: speaks_http2(backend.server.scheme, request, version, client.side), ..origin };
        let has_started = backend.watch_start();
        let can_repeat = deliveries > 1 && request.method().is_idempotent() && request.body().is_whole();
        // Another proxy of the swarm keeps its connections for longer than this one.
        let is_to_proxy = backend.server.scheme == Scheme::ToPeer || backend.gate.is_some();
        let longest_idle = (!can_repeat && !is_to_proxy).then_some(SAFE_IDLE_TIME);
        let mut connection = backend.pool.take(wanted, longest_idle).filter(|_| failed.is_none());
        if connection.is_none() {
            // The caller's certificate may have arrived while the request waited.
            let tls = client.live.load().tls.clone();
            let connect = Box::pin(backend.connect(backend.server.port, wanted, &tls));
            let connected = backend.while_alive(connect, || balancer.has_backend_up()).await;
            connection = match connected {
                Some(Err(error)) => {
                    tracing::debug!(backend.authority, %error, "cannot connect to a backend");
                    None
                }
                other => other.and_then(Result::ok),
            };
        }
        let Some(mut connection) = connection else {
            if has_started() {
                exchange.backend = None;
                continue;
            }
            backend.mark_down();
            exchange.failures += 1;

            // Another thread may have reached the task just now, so `has_started` is asked again.
            if (!is_chosen && Box::pin(wait_for_backend(balancer, &mut failing_since)).await)
                || has_started()
                || Box::pin(back_off(exchange)).await
            {
                continue;
            }
            return body::status(StatusCode::BAD_GATEWAY);
        };

        if replaces_host || (version == Version::HTTP_10 && !request.headers().contains_key(HOST)) {
            header::set(request.headers_mut(), HOST, backend.host_header());
        }
        let spare = if can_repeat { copy(request) } else { None };
        crate::head::convert(request, wanted.is_http2, backend.server.scheme);
        crate::expect::prepare(request, exchange.interim.as_ref(), wanted.is_http2);
        let sent = pin!(connection.send(std::mem::take(request)));
        let pending = pin!(backend.while_alive(sent, || can_repeat && balancer.has_backend_up()));
        let outcome = match backend.server.transport.response_timeout {
            Some(limit) => timeout(limit, pending).await,
            None => Ok(pending.await),
        };
        let unsent = match outcome {
            Ok(Some(Ok(response))) => {
                backend.pool.put_back(connection);
                exchange.is_unanswered = false;
                if let Some(again) = spare.filter(|again| other_release::is_missing(again, &response))
                    && let Some(other) = balancer.of_other_release(backend)
                    && let Some(found) =
                        Box::pin(other_release::ask(exchange.table, client, &other, again, version, replaces_host))
                            .await
                {
                    return found;
                }
                return response.map(Body::Incoming);
            }
            // The client's body was broken or too slow.
            Ok(Some(Err(error))) if error.error().is_user() && !can_repeat => {
                return body::status(StatusCode::BAD_REQUEST);
            }
            // The backend has answered, and would send the same invalid response again.
            Ok(Some(Err(error))) if error.error().is_parse() => {
                exchange.is_unanswered = false;
                return body::status(StatusCode::BAD_GATEWAY);
            }
            Ok(Some(Err(mut error))) => error.take_message().filter(|_| failed.is_none()),
            Ok(None) => None,
            Err(_) => return body::status(StatusCode::GATEWAY_TIMEOUT),
        };
        exchange.failures += 1;
        deliveries = deliveries.saturating_sub(unsent.is_none().into());
        match unsent.or(spare) {
            Some(again) => *request = again,
            None => return body::status(StatusCode::BAD_GATEWAY),
        }
    }
}

/// Returns whether the middleware `retry` allows another attempt, and waits for it. Over all attempts, the pause grows
/// from the initial interval to twice that.
async fn back_off(exchange: &Exchange<'_>) -> bool {
    let Some(retry) = exchange.retry.filter(|retry| exchange.failures < retry.attempts) else { return false };
    sleep(retry.interval + retry.interval / retry.attempts * exchange.failures).await;
    true
}
