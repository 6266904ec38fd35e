//! Applies the timeout and the retries of a route in an Istio `VirtualService`. Unlike the proxy's own retries, these
//! repeat a request of any method, even if a backend has answered it.

use std::time::Duration;

use http::StatusCode;
use http::header::{CONTENT_LENGTH, UPGRADE};
use skep_model::kubernetes::route_set::{RouteAttempts, RouteRetries};
use skep_routes::header;
use skep_routes::middleware::{MAX_BUFFER_BYTES, Retry};
use tokio::time::{sleep, timeout};

use crate::body::{self, Request, Response};
use crate::exchange::Exchange;
use crate::forward;

/// Pause before the first retry. Each further one waits so much longer.
const PAUSE: Duration = Duration::from_millis(25);

pub(super) async fn send(
    exchange: &mut Exchange<'_>,
    service: usize,
    request: Request,
    attempts: &RouteAttempts,
) -> Response {
    match &attempts.retries {
        Some(retries) => within(attempts.total_millis, repeat(exchange, service, request, retries)).await,
        None => within(attempts.total_millis, forward::send(exchange, service, request)).await,
    }
}

async fn within(millis: Option<u64>, response: impl Future<Output = Response>) -> Response {
    let outcome = timeout(millis.map_or(Duration::MAX, Duration::from_millis), response).await;
    outcome.unwrap_or_else(|_| body::error(StatusCode::GATEWAY_TIMEOUT, "upstream request timeout\n"))
}

async fn repeat(exchange: &mut Exchange<'_>, service: usize, mut request: Request, retries: &RouteRetries) -> Response {
    exchange.retry = Some(Retry { attempts: 1, interval: Duration::ZERO });
    // A body of unknown length may be a stream that waits for the response.
    if retries.count > 0 && request.headers().contains_key(CONTENT_LENGTH) {
        let read = std::mem::take(request.body_mut()).read_ahead(MAX_BUFFER_BYTES).await;
        let Ok(body) = read else { return body::status(StatusCode::BAD_REQUEST) };
        *request.body_mut() = body;
    }
    let version = request.version();
    let mut repeats = 0;
    loop {
        let may_repeat = repeats < retries.count && !request.headers().contains_key(UPGRADE);
        let spare = may_repeat.then(|| forward::copy(&request)).flatten();
        let response = within(retries.each_millis, forward::send(exchange, service, request)).await;
        let grpc_code = header::text(response.headers(), "grpc-status").parse();
        let has_failed = retries.statuses.contains(&response.status().as_u16())
            || grpc_code.is_ok_and(|code| retries.grpc_codes.contains(&code))
            || (retries.if_unanswered && exchange.is_unanswered);
        let Some(again) = spare.filter(|_| has_failed) else { return response };
        request = again;
        *request.version_mut() = version;
        repeats += 1;
        sleep(PAUSE * repeats).await;
    }
}
