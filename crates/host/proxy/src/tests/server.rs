//! A mock backend for the proxy's tests. It records each request and answers with its own name, unless the path asks
//! for another answer.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize};

use hyper::body::Incoming;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::*;

pub(super) struct Server {
    pub(super) address: SocketAddrV4,
    /// False for a task that is starting or stopping.
    pub(super) is_serving: bool,
    pub(super) release: u64,
    pub(super) state: Arc<State>,
    socket: OwnedFd,
    overlay_address: Ipv4Addr,
}

#[derive(Default)]
pub(super) struct State {
    name: &'static str,
    requests: Mutex<Vec<Seen>>,
    pub(super) connections: AtomicUsize,
    /// Close the connection after reading a request, as a task does that crashes.
    pub(super) crashes: AtomicBool,
    /// Fail the health check at `/health`.
    pub(super) is_sick: AtomicBool,
    /// Ends the requests for `/hold`.
    pub(super) release: CancellationToken,
}

/// A request as it arrived.
#[derive(Clone)]
pub(super) struct Seen {
    pub(super) target: String,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

impl Seen {
    pub(super) fn header(&self, name: &str) -> &str {
        skep_routes::header::text(&self.headers, name)
    }
}

impl Server {
    /// Returns a task that refuses connections until it listens.
    pub(super) fn silent(name: &'static str) -> Self {
        static NUMBER: AtomicU32 = AtomicU32::new(1);
        let overlay_address = Ipv4Addr::from_bits(10 << 24 | NUMBER.fetch_add(1, Relaxed));
        let (socket, address) = bound_socket();
        Self {
            address,
            is_serving: true,
            release: 0,
            state: Arc::new(State { name, ..State::default() }),
            socket,
            overlay_address,
        }
    }

    pub(super) fn start(name: &'static str) -> Self {
        let server = Self::silent(name);
        server.serve_http();
        server
    }

    pub(super) fn listen(&self) -> TcpListener {
        rustix::net::listen(&self.socket, 64).unwrap();
        TcpListener::from_std(self.socket.try_clone().unwrap().into()).unwrap()
    }

    pub(super) fn serve_http(&self) {
        let listener = self.listen();
        let state = self.state.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                state.connections.fetch_add(1, Relaxed);
                let state = state.clone();
                let service = hyper::service::service_fn(move |request| answer(state.clone(), request));
                let builder = hyper::server::conn::http1::Builder::new();
                tokio::spawn(builder.serve_connection(TokioIo::new(stream), service).with_upgrades());
            }
        });
    }

    pub(super) fn member(&self) -> PoolMember {
        PoolMember {
            address: self.overlay_address,
            serving: self.is_serving,
            is_local: true,
            proxy: None,
            port: None,
            release: self.release,
        }
    }

    pub(super) fn request_count(&self) -> usize {
        locked(&self.state.requests).len()
    }

    pub(super) fn last_request(&self) -> Seen {
        locked(&self.state.requests).last().expect("the task has had no request").clone()
    }
}

async fn answer(state: Arc<State>, mut request: http::Request<Incoming>) -> io::Result<http::Response<Full<Bytes>>> {
    let body = request.body_mut().collect().await.map_err(io::Error::other)?.to_bytes();
    let seen = Seen { target: request.uri().to_string(), headers: request.headers().clone(), body };
    locked(&state.requests).push(seen.clone());
    if state.crashes.load(Relaxed) {
        return Err(io::ErrorKind::ConnectionAborted.into());
    }
    let mut text = state.name.to_owned();
    let response = http::Response::builder();
    let response = match seen.target.split('/').skip(1).collect::<Vec<_>>()[..] {
        ["status", status] => response.status(status),
        ["health"] if state.is_sick.load(Relaxed) => response.status(500),
        ["sign-in"] if seen.header("cookie") == "session=good" => {
            response.header("x-user", "ann").header("x-note", "1")
        }
        ["sign-in"] => response.status(302).header("location", "/form"),
        ["assets", file] if !file.starts_with(state.name) => response.status(404),
        ["application", file] if !file.starts_with(state.name) => response.header("content-type", "text/html"),
        ["large"] => {
            text = text.repeat(10_000);
            response
        }
        ["hold"] => {
            state.release.cancelled().await;
            response
        }
        ["echo"] => {
            tokio::spawn(async move {
                let (mut from, mut to) = tokio::io::split(TokioIo::new(hyper::upgrade::on(request).await.unwrap()));
                tokio::io::copy(&mut from, &mut to).await
            });
            text.clear();
            response.status(101).header("connection", "upgrade").header("upgrade", seen.header("upgrade"))
        }
        _ => response,
    };
    Ok(response.body(text.into()).unwrap())
}
