//! The HTTP and gRPC tests of containers' probes. The caller makes the connection, and limits the time.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use skep_model::lifecycle::ProbeProtocol;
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

impl std::fmt::Display for BadStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "status {}", self.0)
    }
}

impl std::error::Error for BadStatus {}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

#[boxed]
pub async fn test(stream: TcpStream, protocol: &ProbeProtocol) -> Result<(), Failure> {
    let peer = stream.peer_addr();
    match protocol {
        ProbeProtocol::Tcp => Ok(()),
        ProbeProtocol::Http { path, has_tls: false, headers } => {
            get(Box::new(stream), &peer?.to_string(), path, headers).await
        }
        ProbeProtocol::Http { path, has_tls: true, headers } => {
            let peer = peer?;
            let stream =
                TlsConnector::from(Arc::new(AnyServer::unchecked_config())).connect(peer.ip().into(), stream).await?;
            get(Box::new(stream), &peer.to_string(), path, headers).await
        }
        ProbeProtocol::Grpc { service } => check_health(stream, &peer?.to_string(), service).await,
    }
}

async fn get(stream: Box<dyn Stream>, host: &str, path: &str, headers: &[(String, String)]) -> Result<(), Failure> {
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
    // Servers log an error if their client leaves before the body.
    let _ = Limited::new(response.into_body(), MAX_BODY).collect().await;
    if status.is_success() || status.is_redirection() { Ok(()) } else { Err(BadStatus(status).into()) }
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
