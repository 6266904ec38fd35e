//! Sends an HTTP request to a task on behalf of the swarm's leader, which checks that the service's website works.
//!
//! The request takes the same path from the proxy to the task as a visitor's request. But it is neither counted nor
//! logged, and does not keep the service from scaling to zero.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use http::header::{CONTENT_LENGTH, LOCATION, SET_COOKIE};
use http_body_util::{BodyExt, Limited};
use skep_boxed::boxed;
use skep_model::monitoring::verdict::{PageAnswer, is_server_fault};
use skep_model::routing::proxy::PoolMember;
use skep_routes::service::{Scheme, Server};
use tokio::time::{Instant, timeout_at};

use crate::body::{Body, Request};
use crate::tls::server::Tls;
use crate::upstream::Sockets;
use crate::upstream::backend::Backend;
use crate::upstream::pool::Wanted;

/// Limits for reading a body. Servers log an error if their client leaves before it, but some bodies never end.
const MAX_BODY_BYTES: usize = 256 << 10;
const BODY_TIMEOUT: Duration = Duration::from_millis(500);

const MAX_REDIRECTS: usize = 4;

#[derive(Clone, Copy)]
pub struct Visit<'a> {
    pub server: &'a Server,
    pub address: Ipv4Addr,
    pub host: &'a str,
    pub path: &'a str,
    /// True if visitors come by HTTPS.
    pub is_secure: bool,
    /// Time limit, with all redirects.
    pub limit: Duration,
}

/// Follows redirects within the site. Another service may have their paths, so only a server's error counts there.
#[boxed]
pub async fn visit(sockets: Arc<dyn Sockets>, visit: Visit<'_>) -> PageAnswer {
    let deadline = Instant::now() + visit.limit;
    let (first, mut next) = fetch(sockets.clone(), visit, deadline).await;
    for _ in 0..MAX_REDIRECTS {
        let Some(Redirect { path, sets_cookie }) = next else { break };
        if path == visit.path {
            // A browser would come back with the cookie.
            return if sets_cookie { first } else { PageAnswer::Broken("it redirects to itself".to_owned()) };
        }
        match fetch(sockets.clone(), Visit { path: &path, ..visit }, deadline).await {
            (PageAnswer::Status(status), _) if is_server_fault(status) => return PageAnswer::Status(status),
            (_, further) => {
                next = further.map(|further| Redirect { sets_cookie: sets_cookie || further.sets_cookie, ..further })
            }
        }
    }
    first
}

struct Redirect {
    path: String,
    sets_cookie: bool,
}

impl Redirect {
    fn within_site(visit: Visit<'_>, head: &http::response::Parts) -> Option<Self> {
        let location = head.headers.get(LOCATION).filter(|_| head.status.is_redirection())?.to_str().ok()?;
        let origin = format!("{}://{}", if visit.is_secure { "https" } else { "http" }, visit.host);
        let path = location.strip_prefix(&origin).unwrap_or(location);
        let sets_cookie = head.headers.contains_key(SET_COOKIE);
        (path.starts_with('/') && !path.starts_with("//")).then(|| Self { path: path.to_owned(), sets_cookie })
    }
}

async fn fetch(sockets: Arc<dyn Sockets>, visit: Visit<'_>, deadline: Instant) -> (PageAnswer, Option<Redirect>) {
    let task =
        PoolMember { address: visit.address, serving: true, is_local: false, proxy: None, port: None, release: 0 };
    let backend = Backend::new(visit.server.clone(), Some(task), None, sockets);
    let stream = match timeout_at(deadline, backend.dial(visit.server.port)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => return (PageAnswer::Refused, None),
        Ok(Err(_)) | Err(_) => return (PageAnswer::Unreachable, None),
    };
    let exchange = async {
        let wanted = Wanted { is_http2: visit.server.scheme == Scheme::H2c, ..Wanted::default() };
        let mut request = request(&visit)?;
        crate::head::convert(&mut request, wanted.is_http2, visit.server.scheme);
        let mut connection = backend.speak_http(stream, visit.server.port, wanted, &Tls::default()).await?;
        let response = connection.send(request).await.map_err(|error| error.into_error())?;
        Ok::<_, crate::container_probe::Failure>((connection, response))
    };
    let (_connection, (head, body)) = match timeout_at(deadline, exchange).await {
        Ok(Ok((connection, response))) => (connection, response.into_parts()),
        Ok(Err(error)) => return (PageAnswer::Broken(error.to_string()), None),
        Err(_) => return (PageAnswer::TimedOut, None),
    };
    let length = head.headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<usize>().ok());
    let must_end = length.is_some_and(|length| length <= MAX_BODY_BYTES);
    let deadline = if must_end { deadline } else { Instant::now() + BODY_TIMEOUT };
    match timeout_at(deadline, Limited::new(body, MAX_BODY_BYTES).collect()).await {
        Ok(Err(_)) | Err(_) if must_end => {
            (PageAnswer::Broken("its body is shorter than its Content-Length".to_owned()), None)
        }
        Ok(_) | Err(_) => (PageAnswer::Status(head.status.as_u16()), Redirect::within_site(visit, &head)),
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
