//! HTTP client of a Docker Engine API, skep's or dockerd's. It connects over a unix socket, TCP, TLS or SSH, with the
//! settings of `docker`.
//!
//! [`Client`] is asynchronous, and its bodies are streams. [`BlockingClient`] is for programs without an async runtime.

mod blocking;
pub mod plugin;
mod pool;
mod ssh;
#[cfg(feature = "tls")]
mod tls;
pub mod websocket;

use std::path::{Path, PathBuf};
use std::time::Duration;

// Every public async function returns its future in a box: a plain one is compiled again in each crate that awaits it.
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::header::{AUTHORIZATION, CONNECTION, HOST, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE};
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use skep_boxed::boxed;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

pub use blocking::BlockingClient;
pub use pool::Pool;
pub use ssh::ssh_destination;

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// Time to connect. The kernel alone would try for two minutes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("invalid request {path:?}")]
    Request { path: String, source: AnyError },
    /// The request was never sent.
    #[error("cannot connect to the daemon at {host}; is it running, and is --host or DOCKER_HOST right?")]
    Connect { host: String, source: AnyError },
    /// The daemon may have carried out the request.
    #[error("the daemon did not answer")]
    NoAnswer(#[source] AnyError),
    /// The daemon is an older skep, or dockerd.
    #[error("the daemon at {0} does not know this request")]
    UnknownRequest(String),
    /// The daemon's own error message. `kind` is the value of [`REFUSAL_HEADER`].
    #[error("{message}")]
    Refused { status: StatusCode, message: String, kind: Option<String> },
}

/// The header in which the daemon names the kind of some refusals.
pub const REFUSAL_HEADER: &str = "x-skep-refusal";

pub type Body = UnsyncBoxBody<Bytes, std::io::Error>;

pub fn empty() -> Body {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

#[derive(Clone, Debug)]
pub struct Client {
    pub host: String,
    /// For TLS: a directory that may have `ca.pem`, and the client's `cert.pem` and `key.pem`.
    pub certificates: Option<PathBuf>,
    /// They are added to every request.
    pub headers: HeaderMap,
    /// For SSH: options such as `BatchMode=yes`.
    pub ssh_options: Vec<String>,
    /// With it, connections are used again.
    pub pool: Option<Pool>,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Client {
    /// `host` is a value of `DOCKER_HOST`: `unix:///path`, `tcp://address[:port]` or `ssh://[user@]host[:port]`.
    pub fn new(host: impl Into<String>) -> Self {
        Self { host: host.into(), certificates: None, headers: HeaderMap::new(), ssh_options: Vec::new(), pool: None }
    }

    /// Sends one request. If the daemon reports an error, its message is the error.
    #[boxed]
    pub async fn send(&self, mut request: Request<Body>) -> Result<Response<Incoming>, Error> {
        request.headers_mut().extend(self.headers.clone());
        let _turn = match &self.pool {
            Some(pool) if self.host.starts_with("ssh://") => pool.await_turn().await,
            _ => None,
        };
        // Requests with a token go to the dashboard's port. A CDN in front of it passes no upgrade but WebSocket.
        let needs_websocket = request.headers().contains_key(AUTHORIZATION)
            && request.headers().get(UPGRADE).is_some_and(|protocol| protocol != "websocket");
        if needs_websocket && let Some(mut inner) = self.connect_in_websocket(request.headers()).await? {
            return self.accept(inner.send_request(request).await.map_err(no_answer)?).await;
        }
        let mut connection = match self.pool.as_ref().and_then(Pool::take) {
            Some(idle) => idle,
            None => self.connect().await?,
        };
        let response = connection.send_request(request).await.map_err(no_answer)?;
        if let Some(pool) = &self.pool {
            pool.keep(connection);
        }
        self.accept(response).await
    }

    async fn accept(&self, response: Response<Incoming>) -> Result<Response<Incoming>, Error> {
        if response.status().is_success() || response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(response);
        }
        let status = response.status();
        let kind = response.headers().get(REFUSAL_HEADER).and_then(|kind| kind.to_str().ok()).map(str::to_owned);
        let body = response.into_body().collect().await.map_err(no_answer)?.to_bytes();
        Err(self.refusal(status, kind, &body))
    }

    async fn connect(&self) -> Result<SendRequest<Body>, Error> {
        self.connect_within(CONNECT_TIMEOUT).await
    }

    /// Returns `None` if the WebSocket is refused, as by a daemon before 0.4.0.
    async fn connect_in_websocket(&self, headers: &HeaderMap) -> Result<Option<SendRequest<Body>>, Error> {
        let mut head = Request::get(websocket::PATH).header(CONNECTION, "Upgrade").header(UPGRADE, "websocket");
        head = head.header(SEC_WEBSOCKET_VERSION, 13);
        head = head.header(SEC_WEBSOCKET_KEY, BASE64_STANDARD.encode(rand::random::<[u8; 16]>()));
        for (name, value) in headers.iter().filter(|(name, _)| [HOST, AUTHORIZATION].contains(name)) {
            head = head.header(name, value);
        }
        let request = head.body(empty());
        let request = request.map_err(|error| Error::Request { path: websocket::PATH.into(), source: error.into() })?;
        let response = self.connect().await?.send_request(request).await.map_err(no_answer)?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Ok(None);
        }
        let socket = hyper::upgrade::on(response).await.map_err(no_answer)?;
        let inner = websocket::inner_connection(socket, websocket::Role::Client);
        begin_http(Box::new(inner)).await.map(Some).map_err(no_answer)
    }

    async fn connect_within(&self, limit: Duration) -> Result<SendRequest<Body>, Error> {
        let opened = tokio::time::timeout(limit, self.open()).await;
        opened
            .unwrap_or_else(|_| Err(format!("no answer within {limit:?}").into()))
            .map_err(|source| Error::Connect { host: self.host.clone(), source })
    }

    async fn open(&self) -> Result<SendRequest<Body>, AnyError> {
        Ok(begin_http(self.stream().await?).await?)
    }

    async fn stream(&self) -> Result<Box<dyn Stream>, AnyError> {
        match self.host.split_once("://") {
            #[cfg(unix)]
            Some(("unix", path)) => Ok(Box::new(tokio::net::UnixStream::connect(path).await?)),
            Some((scheme @ ("tcp" | "https"), address)) => {
                let port = if scheme == "https" {
                    443
                } else if self.certificates.is_some() {
                    2376
                } else {
                    2375
                };
                let address = address.trim_end_matches('/');
                let address = if address.contains(':') { address.to_owned() } else { format!("{address}:{port}") };
                let stream = TcpStream::connect(&address).await?;
                stream.set_nodelay(true)?;
                if scheme == "tcp" && self.certificates.is_none() {
                    return Ok(Box::new(stream));
                }
                secure(&address, stream, self.certificates.as_deref()).await
            }
            Some(("ssh", address)) => Ok(ssh::connect(address, &self.ssh_options)?),
            _ => Err(format!("unix://, tcp://, https:// and ssh:// are understood, not {:?}", self.host).into()),
        }
    }

    fn refusal(&self, status: StatusCode, kind: Option<String>, body: &[u8]) -> Error {
        let said = serde_json::from_slice::<serde_json::Value>(body).ok();
        match said.as_ref().and_then(|said| said["message"].as_str()) {
            Some("page not found") => Error::UnknownRequest(self.host.clone()),
            Some(message) => Error::Refused { status, message: message.to_owned(), kind },
            None => Error::Refused { status, message: format!("the daemon answered {status}"), kind },
        }
    }
}

async fn begin_http(stream: Box<dyn Stream>) -> hyper::Result<SendRequest<Body>> {
    let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection.with_upgrades());
    Ok(sender)
}

fn no_answer(error: hyper::Error) -> Error {
    Error::NoAnswer(error.into())
}

#[cfg(feature = "tls")]
async fn secure(address: &str, stream: TcpStream, files: Option<&Path>) -> Result<Box<dyn Stream>, AnyError> {
    Ok(Box::new(tls::connect(address, stream, files).await?))
}

#[cfg(not(feature = "tls"))]
async fn secure(_address: &str, _stream: TcpStream, _files: Option<&Path>) -> Result<Box<dyn Stream>, AnyError> {
    Err("this program has no TLS".into())
}

#[cfg(test)]
mod tests;
