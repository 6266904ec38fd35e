//! Requests to the daemon: with JSON, as a stream of lines, and as a connection of their own.

use std::io;
use std::time::Duration;

use anyhow::Context;
use futures_util::TryStreamExt;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use skep_client::{Body, Client};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, Lines};

use crate::context::Daemon;

/// Time limit for a response.
const TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Clone)]
pub(crate) struct Api(pub(crate) Client);

impl Api {
    pub(crate) fn of(daemon: &Daemon) -> anyhow::Result<Self> {
        daemon.client().map(Self)
    }

    /// The dashboard's port may be shared, so `Host` must be the real one.
    pub(crate) fn head(&self, method: &str, path: &str) -> hyper::http::request::Builder {
        let host = self.0.host.strip_prefix("tcp://").map_or("skep", |it| it.trim_end_matches('/'));
        Request::builder().method(method).uri(path).header("host", host)
    }

    fn request(&self, method: &str, path: &str, body: &Value) -> anyhow::Result<Request<Body>> {
        let body = Full::from(if body.is_null() { String::new() } else { body.to_string() });
        let head = self.head(method, path).header("content-type", "application/json");
        Ok(head.body(body.map_err(|never| match never {}).boxed_unsync())?)
    }

    async fn call(&self, method: &str, path: &str, body: &Value) -> anyhow::Result<Value> {
        let exchange =
            async { anyhow::Ok(self.0.send(self.request(method, path, body)?).await?.collect().await?.to_bytes()) };
        let answer = tokio::time::timeout(TIMEOUT, exchange).await.context("the daemon did not answer")??;
        Ok(serde_json::from_slice(&answer).unwrap_or_default())
    }

    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.call("GET", path, &Value::Null).await
    }

    pub(crate) async fn list(&self, path: &str) -> anyhow::Result<Vec<Value>> {
        decode(self.get(path).await?)
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> anyhow::Result<Value> {
        self.call("POST", path, body).await
    }

    /// Prints each name that was removed. As with docker, a failure does not stop the others.
    pub(crate) async fn remove(&self, path: &str, names: &[String]) -> anyhow::Result<()> {
        let mut errors = Vec::new();
        for name in names {
            match self.call("DELETE", &format!("{path}/{}", escaped(name)), &Value::Null).await {
                Ok(_) => println!("{name}"),
                Err(error) => errors.push(format!("{error:#}")),
            }
        }
        anyhow::ensure!(errors.is_empty(), errors.join("\n"));
        Ok(())
    }

    pub(crate) async fn lines(&self, path: &str) -> anyhow::Result<Lines<impl AsyncBufRead + use<>>> {
        let response = self.0.send(self.request("GET", path, &Value::Null)?).await?;
        Ok(tokio_util::io::StreamReader::new(TryStreamExt::map_err(response.into_data_stream(), io::Error::other))
            .lines())
    }

    pub(crate) async fn upgrade(&self, path: &str, body: &Value) -> anyhow::Result<TokioIo<Upgraded>> {
        let mut request = self.request("POST", path, body)?;
        request.headers_mut().insert("connection", "Upgrade".parse()?);
        request.headers_mut().insert("upgrade", "tcp".parse()?);
        Ok(TokioIo::new(hyper::upgrade::on(self.0.send(request).await?).await?))
    }
}

pub(crate) fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let done = runtime.block_on(work);
    // A blocked read of stdin must not keep the program running.
    runtime.shutdown_background();
    done
}

pub(crate) fn decode<T: serde::de::DeserializeOwned>(answer: Value) -> anyhow::Result<T> {
    serde_json::from_value(answer).context("cannot parse the daemon's response")
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Escapes any text as one segment of a path.
pub fn escaped(text: &str) -> String {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
    text.bytes().map(|b| if plain(b) { char::from(b).to_string() } else { format!("%{b:02X}") }).collect()
}
