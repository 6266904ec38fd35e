//! The web application that the tests run behind skep's built-in reverse proxy. It speaks HTTP/1.1 and HTTP/2 on port
//! 80, and answers each request with a description of that request.
//!
//! On port 7, and on an upgraded HTTP connection, the server echoes the bytes that it receives. It exits at once on
//! SIGTERM.
//!
//! A request's query may have `status=N`, `wait=MILLISECONDS`, `pad=BYTES`, `header=NAME:VALUE` and
//! `trailer=NAME:VALUE`.
//!
//! When several of these servers run, each gets a name in the environment variable `NAME`. With `only=NAME` in the
//! query, every other server answers 500. With `drop=NAME`, the named server closes the connection.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let mut stop = signal(SignalKind::terminate())?;
    let (http, raw) = (TcpListener::bind("0.0.0.0:80").await?, TcpListener::bind("0.0.0.0:7").await?);
    let server = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
    loop {
        tokio::select! {
            Ok((stream, _)) = http.accept() => {
                stream.set_nodelay(true)?;
                let service = hyper::service::service_fn(answer);
                tokio::spawn(server.serve_connection_with_upgrades(TokioIo::new(stream), service).into_owned());
            }
            Ok((stream, _)) = raw.accept() => drop(tokio::spawn(echo(stream))),
            _ = stop.recv() => return Ok(()),
        }
    }
}

async fn echo(stream: impl AsyncRead + AsyncWrite) -> Result<u64, Error> {
    let (mut reader, mut writer) = tokio::io::split(stream);
    Ok(tokio::io::copy(&mut reader, &mut writer).await?)
}

async fn answer(request: Request<Incoming>) -> Result<Response<BoxBody<Bytes, Infallible>>, Error> {
    if let Some(protocol) = request.headers().get("upgrade").cloned() {
        tokio::spawn(async { echo(TokioIo::new(hyper::upgrade::on(request).await?)).await });
        return Ok(Response::builder()
            .status(101)
            .header("connection", "upgrade")
            .header("upgrade", protocol)
            .body(BoxBody::default())?);
    }
    let [name, task] = ["NAME", "HOSTNAME"].map(|variable| std::env::var(variable).unwrap_or_default());
    let (head, body) = request.into_parts();
    if head.uri.path() == "/logged" {
        println!("{}", head.uri);
    }
    let body = body.collect().await?.to_bytes();
    if head.uri.path() == "/grpc.health.v1.Health/Check" {
        return health(&body);
    }
    let length = body.len();
    let mut text =
        format!("name={name}\ntask={task}\n{} {} {:?}\nlength={length}\n", head.method, head.uri, head.version);
    text.extend(
        head.headers
            .iter()
            .map(|(name, value)| format!("> {name}: {}\n", value.as_bytes().escape_ascii()).replace("\\\"", "\"")),
    );
    let (mut response, mut trailers) = (Response::builder().header("content-type", "text/plain"), None);
    for (key, value) in head.uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('=')) {
        match (key, value.split_once(':')) {
            ("status", _) => response = response.status(value),
            ("wait", _) => tokio::time::sleep(Duration::from_millis(value.parse()?)).await,
            ("pad", _) => text += &".".repeat(value.parse()?),
            ("header", Some((name, value))) => response = response.header(name, value),
            ("trailer", Some((name, value))) => {
                trailers = Some(Ok(HeaderMap::from_iter([(name.parse()?, value.parse()?)])))
            }
            ("only", _) if value != name => response = response.status(500),
            ("drop", _) if value == name => return Err("dropped".into()),
            _ => {}
        }
    }
    Ok(response.body(match trailers {
        Some(_) => http_body_util::StreamBody::new(http_body_util::BodyStream::new(Full::from(text)))
            .with_trailers(async { trailers })
            .boxed(),
        None => Full::from(text).boxed(),
    })?)
}

/// Answers gRPC's health check: the service `up` is SERVING, and any other is NOT_SERVING.
fn health(request: &[u8]) -> Result<Response<BoxBody<Bytes, Infallible>>, Error> {
    let status = if request == b"\0\0\0\0\x04\x0a\x02up" { 1 } else { 2 };
    let message = http_body_util::BodyStream::new(Full::from(vec![0, 0, 0, 0, 2, 0x08, status]));
    let trailers = HeaderMap::from_iter([("grpc-status".parse()?, 0.into())]);
    Ok(Response::new(http_body_util::StreamBody::new(message).with_trailers(async { Some(Ok(trailers)) }).boxed()))
}
