//! Blocking client of the Docker Engine API, for programs without an async runtime.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::SendRequest;
use hyper::{Request, StatusCode};
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

use crate::{Body, Client, Error, no_answer};

/// Sends JSON and waits for JSON. The connection stays open between requests. Must not be used inside a runtime.
pub struct BlockingClient {
    client: Client,
    timeout: Duration,
    connection: Option<SendRequest<Body>>,
    runtime: Runtime,
}

impl BlockingClient {
    /// A request without a complete response within `timeout` fails with [`Error::NoAnswer`].
    pub fn new(host: impl Into<String>, timeout: Duration) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        Ok(Self { client: Client::new(host), timeout, connection: None, runtime })
    }

    /// Returns the response's JSON. If the daemon reports an error, its message is the error.
    pub fn call(&mut self, method: &str, path: &str, body: Option<&Value>) -> Result<Value, Error> {
        let (status, body) = self.exchange(method, path, body)?;
        if status.is_success() {
            return Ok(parse(&body));
        }
        Err(self.client.refusal(status, None, &body))
    }

    /// Returns status and JSON of any response, an error's too. A body that is not JSON is null.
    pub fn answer(&mut self, method: &str, path: &str, body: Option<&Value>) -> Result<(StatusCode, Value), Error> {
        let (status, body) = self.exchange(method, path, body)?;
        Ok((status, parse(&body)))
    }

    fn exchange(&mut self, method: &str, path: &str, body: Option<&Value>) -> Result<(StatusCode, Vec<u8>), Error> {
        let Self { client, timeout, connection, runtime } = self;
        let body = body.map(Value::to_string).unwrap_or_default();
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("Host", "skep")
            .header("Content-Type", "application/json")
            .body(Full::<Bytes>::from(body).map_err(|never| match never {}).boxed_unsync())
            .map_err(|source| Error::Request { path: path.to_owned(), source: source.into() })?;
        runtime.block_on(async {
            let mut sender = match connection.take() {
                Some(open) => open,
                None => client.connect().await?,
            };
            // The daemon may have closed the connection since the last request.
            if sender.ready().await.is_err() {
                sender = client.connect().await?;
            }
            let exchange = async {
                let response = sender.send_request(request).await.map_err(no_answer)?;
                let status = response.status();
                Ok::<_, Error>((status, response.into_body().collect().await.map_err(no_answer)?.to_bytes().to_vec()))
            };
            let outcome = tokio::time::timeout(*timeout, exchange)
                .await
                .unwrap_or_else(|_| Err(Error::NoAnswer(format!("no response within {timeout:?}").into())));
            if outcome.is_ok() {
                *connection = Some(sender);
            }
            outcome
        })
    }
}

fn parse(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap_or(Value::Null)
}
