//! Active health checks of backends, as configured by the labels `loadbalancer.healthcheck.*`. The proxy on each host
//! runs these checks independently.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::header::HOST;
use skep_routes::service::{HealthCheck, Scheme};
use tokio::time::{sleep, timeout};

use super::backend::Backend;
use super::pool::Wanted;
use crate::body::Request;
use crate::error::ConnectionError;
use crate::tls::server::Tls;

/// Longest pause after a failed check, so that a task that was still starting does not miss a whole interval.
const RECHECK: Duration = Duration::from_secs(1);

pub(super) async fn watch(backend: Arc<Backend>, check: Box<HealthCheck>) {
    while !backend.pool.is_closed() {
        let passed = matches!(timeout(check.timeout, Box::pin(ask(&backend, &check))).await, Ok(Ok(true)));
        if backend.is_healthy.swap(passed, Relaxed) != passed {
            tracing::info!(backend.authority, passed, "the result of a backend's health check changed");
        }
        sleep(if passed { check.interval } else { check.interval.min(RECHECK) }).await;
    }
}

async fn ask(backend: &Backend, check: &HealthCheck) -> Result<bool, ConnectionError> {
    let wanted = Wanted { is_http2: backend.server.scheme == Scheme::H2c, ..Wanted::default() };
    let mut request = Request::default();
    *request.method_mut() = check.method.clone();
    *request.uri_mut() = check.path.clone();
    *request.headers_mut() = check.headers.clone();
    request.headers_mut().entry(HOST).or_insert(backend.authority.parse()?);
    crate::head::convert(&mut request, wanted.is_http2, backend.server.scheme);
    let mut connection = backend.connect(check.port.unwrap_or(backend.server.port), wanted, &Tls::default()).await?;
    let status = connection.send(request).await.map_err(|error| error.into_error())?.status().as_u16();
    Ok(check.status.map_or((200..400).contains(&status), |wanted| wanted == status))
}
