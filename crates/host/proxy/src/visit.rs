//! One request of the leader to a task. It takes the proxy's way to the task, but is neither counted nor logged, and
//! keeps no service awake.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use skep_boxed::boxed;
use skep_model::proxy::PoolMember;
use skep_model::verdict::PageAnswer;
use skep_routes::service::{Scheme, Server};
use tokio::time::{Instant, timeout, timeout_at};

use crate::body::{Body, Request};
use crate::tls::server::Tls;
use crate::upstream::Sockets;
use crate::upstream::backend::Backend;
use crate::upstream::pool::Wanted;

/// Limits for reading a body. Servers log an error if their client leaves before it, but some bodies never end.
const MAX_BODY_BYTES: usize = 256 << 10;
const BODY_TIMEOUT: Duration = Duration::from_millis(500);

pub struct Visit<'a> {
    pub server: &'a Server,
    pub address: Ipv4Addr,
    pub host: &'a str,
    pub path: &'a str,
    /// True if visitors come by HTTPS.
    pub is_secure: bool,
    /// Time limit for the head of the response.
    pub limit: Duration,
}

#[boxed]
pub async fn visit(sockets: Arc<dyn Sockets>, visit: Visit<'_>) -> PageAnswer {
    let deadline = Instant::now() + visit.limit;
    let task = PoolMember { address: visit.address, serving: true, is_local: false, proxy: None, port: None };
    let backend = Backend::new(visit.server.clone(), Some(task), None, sockets);
    let stream = match timeout_at(deadline, backend.dial(visit.server.port)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => return PageAnswer::Refused,
        Ok(Err(_)) | Err(_) => return PageAnswer::Unreachable,
    };
    let exchange = async {
        let wanted = Wanted { is_http2: visit.server.scheme == Scheme::H2c, ..Wanted::default() };
        let mut request = request(&visit)?;
        crate::head::convert(&mut request, wanted.is_http2, visit.server.scheme);
        let mut connection = backend.speak_http(stream, visit.server.port, wanted, &Tls::default()).await?;
        let response = connection.send(request).await.map_err(|error| error.into_error())?;
        Ok::<_, crate::container_probe::Failure>((connection, response))
    };
    match timeout_at(deadline, exchange).await {
        Ok(Ok((_connection, response))) => {
            let status = response.status().as_u16();
            let _ = timeout(BODY_TIMEOUT, Limited::new(response.into_body(), MAX_BODY_BYTES).collect()).await;
            PageAnswer::Status(status)
        }
        Ok(Err(error)) => PageAnswer::Broken(error.to_string()),
        Err(_) => PageAnswer::TimedOut,
    }
}

fn request(visit: &Visit<'_>) -> http::Result<Request> {
    http::Request::get(visit.path)
        .header("host", visit.host)
        .header("user-agent", "skep-check")
        .header("accept", "*/*")
        .header("x-forwarded-host", visit.host)
        .header("x-forwarded-proto", if visit.is_secure { "https" } else { "http" })
        .body(Body::default())
}
