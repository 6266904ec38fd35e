//! Sends the HTTP or gRPC request of a container's health probe, and judges the response. The caller makes the
//! connection, and limits the time.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use reqwest::Url;
use skep_model::services::lifecycle::ProbeProtocol;
use skep_outbound::tls::AnyServer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

use crate::boxed;

/// Bytes of a response's body that are read.
const MAX_BODY: usize = 10 * 1024;
const USER_AGENT: &str = "skep-probe";
/// Size of the prefix of a gRPC message: a flag for compression, and the length.
const GRPC_PREFIX: usize = 5;
/// A `HealthCheckResponse` whose first field is `SERVING`.
const SERVING: [u8; 2] = [0x08, 0x01];

/// The reason for the user.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The failure of a request that the server has answered.
#[derive(Debug)]
pub struct BadStatus(http::StatusCode);

impl BadStatus {
    /// A server answers so if it does not accept the client's address, or the one that was called.
    pub fn blames_client(&self) -> bool {
        self.0.is_client_error()
    }
}

impl std::fmt::Display for BadStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "status {}", self.0)
    }
}

impl std::error::Error for BadStatus {}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// Returns the location of a redirect, which passes unless the caller follows it.
#[boxed]
pub async fn test(stream: TcpStream, protocol: &ProbeProtocol) -> Result<Option<String>, Failure> {
    let peer = stream.peer_addr();
    match protocol {
        ProbeProtocol::Tcp => Ok(None),
        ProbeProtocol::Http { path, has_tls: false, headers } => {
            get(Box::new(stream), &peer?.to_string(), path, headers).await
        }
        ProbeProtocol::Http { path, has_tls: true, headers } => {
            let peer = peer?;
            let stream =
                TlsConnector::from(Arc::new(AnyServer::unchecked_config())).connect(peer.ip().into(), stream).await?;
            get(Box::new(stream), &peer.to_string(), path, headers).await
        }
        ProbeProtocol::Grpc { service } => check_health(stream, &peer?.to_string(), service).await.map(|()| None),
    }
}

/// Returns the next request after a redirect from `peer`, or `None` if it leads to another host, as a kubelet does.
pub fn redirected(
    peer: SocketAddr,
    protocol: &ProbeProtocol,
    location: &str,
) -> Result<Option<(SocketAddr, ProbeProtocol)>, Failure> {
    let ProbeProtocol::Http { path, has_tls, headers } = protocol else { return Ok(None) };
    let scheme = if *has_tls { "https" } else { "http" };
    let asked = Url::parse(&format!("{scheme}://{peer}{path}"))?;
    let next = asked.join(location).map_err(|error| format!("a redirect has an invalid location: {error}"))?;
    let is_same_host = next.host() == asked.host() || (peer.ip().is_loopback() && next.host_str() == Some("localhost"));
    if !is_same_host {
        return Ok(None);
    }
    let ("http" | "https", Some(port)) = (next.scheme(), next.port_or_known_default()) else {
        return Err("a redirect leads to neither HTTP nor HTTPS".into());
    };
    let mut headers = headers.clone();
    let is_absolute = Url::parse(location).is_ok();
    if is_absolute {
        headers.retain(|(name, _)| !name.eq_ignore_ascii_case("host"));
    }
    let path = next.query().map_or_else(|| next.path().to_owned(), |query| format!("{}?{query}", next.path()));
    Ok(Some((
        SocketAddr::new(peer.ip(), port),
        ProbeProtocol::Http { path, has_tls: next.scheme() == "https", headers },
    )))
}

async fn get(
    stream: Box<dyn Stream>,
    host: &str,
    path: &str,
    headers: &[(String, String)],
) -> Result<Option<String>, Failure> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let defaults = [("host", host), ("user-agent", USER_AGENT), ("accept", "*/*"), ("connection", "close")];
    let defaults =
        defaults.into_iter().filter(|(name, _)| !headers.iter().any(|(own, _)| own.eq_ignore_ascii_case(name)));
    // An empty value only removes the default.
    let own =
        headers.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name.as_str(), value.as_str()));
    let request = defaults.chain(own).fold(Request::get(path), |request, (name, value)| request.header(name, value));
    let response = sender.send_request(request.body(Full::<Bytes>::default())?).await?;
    let status = response.status();
    let location =
        response.headers().get(header::LOCATION).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    // Servers log an error if their client leaves before the body.
    let _ = Limited::new(response.into_body(), MAX_BODY).collect().await;
    match status.as_u16() {
        301..=303 | 307 | 308 => Ok(location),
        200..400 => Ok(None),
        _ => Err(BadStatus(status).into()),
    }
}

async fn check_health(stream: TcpStream, host: &str, service: &str) -> Result<(), Failure> {
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let request = Request::post(format!("http://{host}/grpc.health.v1.Health/Check"))
        .header(header::CONTENT_TYPE, "application/grpc")
        .header(header::TE, "trailers")
        .header(header::USER_AGENT, USER_AGENT)
        .body(Full::new(health_request(service)))?;
    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = Limited::new(body, MAX_BODY).collect().await?;
    // An error comes without a body, and has its status in the head.
    let status = body.trailers().unwrap_or(&head.headers).get("grpc-status");
    match status.and_then(|status| status.to_str().ok()?.parse::<u32>().ok()) {
        Some(0) if body.to_bytes().get(GRPC_PREFIX..).is_some_and(|message| message.starts_with(&SERVING)) => Ok(()),
        Some(0) => Err("the server is not SERVING".into()),
        Some(code) => Err(format!("gRPC status {code}").into()),
        None => Err(format!("the answer is not gRPC, and has the status {}", head.status).into()),
    }
}

/// Encodes a `HealthCheckRequest`, whose only field is the name.
fn health_request(service: &str) -> Bytes {
    let mut message = vec![0x0a];
    let mut length = service.len();
    while length >= 0x80 {
        message.push(length as u8 | 0x80);
        length >>= 7;
    }
    message.push(length as u8);
    message.extend(service.bytes());
    [&[0], &(message.len() as u32).to_be_bytes()[..], &message].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_is_followed_only_on_the_same_host() {
        let peer = |port| SocketAddr::from(([192, 0, 2, 1], port));
        let http = |path: &str, has_tls, headers| ProbeProtocol::Http { path: path.to_owned(), has_tls, headers };
        let host = || vec![("host".to_owned(), "shop.test".to_owned())];
        let follow = |location| redirected(peer(8000), &http("/app/start", false, host()), location);
        assert_eq!(follow("login?to=1").unwrap(), Some((peer(8000), http("/app/login?to=1", false, host()))));
        assert_eq!(follow("https://192.0.2.1").unwrap(), Some((peer(443), http("/", true, Vec::new()))));
        for elsewhere in ["http://shop.test/", "//192.0.2.2/", "http://localhost/"] {
            assert_eq!(follow(elsewhere).unwrap(), None);
        }
        assert!(follow("ftp://192.0.2.1/").is_err() && follow("http://[").is_err());
    }
}
