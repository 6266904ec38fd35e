//! Keep-alive HTTP clients for the load generator [`crate::load::Load`]. The clients send requests to the host name
//! `web`.
//!
//! A client reuses its connection until a response says `Connection: close`. If the server closes the connection
//! earlier, the next request counts as lost.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;

use http_body_util::BodyExt;
use hyper::client::conn::{http1, http2};
use hyper::{Method, Request};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::runtime::{Builder, Runtime};

type Error = Box<dyn std::error::Error + Send + Sync>;

enum Sender {
    Http1(http1::SendRequest<String>),
    Http2(http2::SendRequest<String>),
}

thread_local! {
    static CLIENT: RefCell<(HashMap<SocketAddr, Sender>, Runtime)> =
        RefCell::new((HashMap::new(), Builder::new_current_thread().enable_all().build().expect("a runtime")));
}

/// A GET by HTTP/2.
pub fn get(host: SocketAddr) -> io::Result<()> {
    request(host, Method::GET)
}

/// A POST by HTTP/1.1, which a proxy must not repeat.
pub fn post(host: SocketAddr) -> io::Result<()> {
    request(host, Method::POST)
}

fn request(host: SocketAddr, method: Method) -> io::Result<()> {
    CLIENT.with_borrow_mut(|(open, runtime)| {
        let sent = runtime
            .block_on(async { tokio::time::timeout(crate::LATER, send(open.remove(&host), host, method)).await });
        open.extend(sent?.map_err(io::Error::other)?.map(|sender| (host, sender)));
        Ok(())
    })
}

/// Returns the connection if it may be used again.
async fn send(open: Option<Sender>, host: SocketAddr, method: Method) -> Result<Option<Sender>, Error> {
    let connect = async || {
        tokio::net::TcpStream::connect(host).await.and_then(|it| it.set_nodelay(true).map(|()| TokioIo::new(it)))
    };
    let mut sender = match open {
        Some(sender) => sender,
        None if method == Method::GET => {
            let (sender, driver) = http2::handshake(TokioExecutor::new(), connect().await?).await?;
            tokio::spawn(driver);
            Sender::Http2(sender)
        }
        None => {
            let (sender, driver) = http1::handshake(connect().await?).await?;
            tokio::spawn(driver);
            Sender::Http1(sender)
        }
    };
    let request = Request::builder().method(method).uri("http://web/");
    let response = match &mut sender {
        Sender::Http1(sender) => {
            sender.ready().await?;
            sender.send_request(request.body("text".into())?).await?
        }
        Sender::Http2(sender) => sender.send_request(request.body(String::new())?).await?,
    };
    let status = response.status();
    let stays_open = response.headers().get("connection").is_none_or(|value| value != "close");
    response.collect().await?;
    if status.is_success() { Ok(stays_open.then_some(sender)) } else { Err(status.to_string().into()) }
}
