//! Tests of the whole proxy, configured by labels, between a test client and test servers. Everything is on loopback
//! and needs no root.

mod backends;
mod certificates;
mod guards;
mod limits;
mod middlewares;
mod raw;
mod routing;
mod server;
pub(crate) mod traefik;
mod wire;

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::HeaderMap;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use skep_model::Labels;
use skep_model::containers::secret::Secret;
use skep_model::routing::proxy::{Endpoints, PoolMember, RoutedService};
use skep_os::locked;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use self::server::Server;
use crate::{Plan, Proxy, Sockets};

/// A router for the host `app`, whose service is the swarm service with this label.
const APP: &str = "R.app.rule=Host(`app`)";

/// Stands in for the host's networks: the proxy's port and every task's address lead to free ports on loopback.
#[derive(Default)]
struct Loopback {
    proxy: Mutex<Option<SocketAddr>>,
    tasks: Mutex<BTreeMap<Ipv4Addr, SocketAddrV4>>,
    /// The next connection to a task goes here instead.
    detour: Mutex<Option<SocketAddrV4>>,
}

fn socket() -> io::Result<OwnedFd> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    Ok(rustix::net::socket_with(AddressFamily::INET, SocketType::STREAM, flags, None)?)
}

/// Returns a socket that has a free port and does not listen yet, with its address.
fn bound_socket() -> (OwnedFd, SocketAddrV4) {
    let socket = socket().unwrap();
    rustix::net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = rustix::net::getsockname(&socket).unwrap().try_into().unwrap();
    (socket, address)
}

impl Sockets for Loopback {
    fn to_overlay(&self, address: SocketAddrV4) -> io::Result<(OwnedFd, SocketAddrV4)> {
        let detour = locked(&self.detour).take();
        Ok((socket()?, detour.unwrap_or_else(|| locked(&self.tasks)[address.ip()])))
    }

    fn bind(&self, _: SocketAddr, _: bool) -> io::Result<Arc<OwnedFd>> {
        let (socket, address) = bound_socket();
        *locked(&self.proxy) = Some(address.into());
        Ok(Arc::new(socket))
    }
}

/// Parses `key=value` pairs between white space. `R.`, `M.` and `S.` stand for the beginnings of Traefik's labels.
fn labels(text: &str) -> Labels {
    let label = |pair: &str| {
        let (key, value) = pair.split_once('=').unwrap();
        let key = match key.split_once('.') {
            Some(("R", rest)) => format!("traefik.http.routers.{rest}"),
            Some(("M", rest)) => format!("traefik.http.middlewares.{rest}"),
            Some(("S", rest)) => format!("traefik.http.services.{rest}"),
            _ => key.to_owned(),
        };
        (key, value.to_owned())
    };
    text.split_whitespace().map(label).collect()
}

/// A proxy with the entry point `web`.
struct Host {
    proxy: Proxy,
    network: Arc<Loopback>,
    settings: String,
    secrets: Vec<Secret>,
    awaits_secrets: bool,
}

impl Host {
    fn new(settings: &str) -> Self {
        let network = Arc::new(Loopback::default());
        Self {
            proxy: Proxy::new(network.clone()),
            network,
            settings: settings.to_owned(),
            secrets: Vec::new(),
            awaits_secrets: false,
        }
    }

    /// Starts a proxy for one swarm service.
    fn serving(labels: &str, tasks: &[&Server]) -> Self {
        let host = Self::new("");
        host.deploy(&[(labels, tasks)]);
        host
    }

    /// Applies a plan for these swarm services, each with its labels and tasks. They are called `s0`, `s1` and so on.
    fn deploy(&self, services: &[(&str, &[&Server])]) {
        assert_eq!(self.deploy_with_problems(services), [""; 0]);
    }

    fn deploy_with_problems(&self, services: &[(&str, &[&Server])]) -> Vec<String> {
        let mut endpoints = Endpoints::default();
        let mut routed = Vec::new();
        for (number, (text, tasks)) in services.iter().enumerate() {
            let name = format!("s{number}");
            locked(&self.network.tasks).extend(tasks.iter().map(|task| (task.member().address, task.address)));
            endpoints.pools.insert(name.clone(), tasks.iter().map(|task| task.member()).collect());
            let network = "net".parse().ok();
            routed.push(RoutedService { name, labels: labels(text), network, port: Some(80), ..Default::default() });
        }
        let config =
            skep_routes::compile(&labels(&self.settings), &routed, &skep_model::routing::proxy::files(&self.secrets));
        let problems = config.problems.iter().map(|problem| problem.text.clone()).collect();
        let secrets = self.secrets.clone();
        let plan = Plan { config: Arc::new(config), endpoints, secrets, ports: [80].into(), ..Plan::default() };
        self.proxy.apply(Plan { awaits_secrets: self.awaits_secrets, ..plan }).unwrap();
        problems
    }

    async fn connect(&self) -> TcpStream {
        let address = locked(&self.network.proxy).unwrap();
        TcpStream::connect(address).await.unwrap()
    }

    async fn get(&self, url: &str) -> Reply {
        self.send("GET", url, &[], "").await
    }

    /// `url` is a host and a path, such as `app/index.html`.
    async fn send(&self, method: &str, url: &str, headers: &[(&str, &str)], body: &str) -> Reply {
        Client::over(self.connect().await).await.send(method, url, headers, body).await.unwrap()
    }

    /// Sends bytes, and returns all that the proxy sends until it closes the connection.
    async fn exchange(&self, request: &str) -> String {
        let mut stream = self.connect().await;
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        // A reset ends the response, too.
        let _ = stream.read_to_end(&mut response).await;
        String::from_utf8(response).unwrap()
    }

    /// Sends requests one after the other, and returns the bodies of their responses, sorted and joined.
    async fn answers(&self, url: &str, count: usize) -> String {
        let mut bodies = Vec::new();
        for _ in 0..count {
            bodies.push(self.get(url).await.text());
        }
        bodies.sort();
        bodies.concat()
    }
}

/// An HTTP/1.1 connection to the proxy.
struct Client(hyper::client::conn::http1::SendRequest<Full<Bytes>>);

impl Client {
    async fn over(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Self {
        let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        Self(sender)
    }

    async fn get(&mut self, url: &str) -> hyper::Result<Reply> {
        self.send("GET", url, &[], "").await
    }

    async fn send(&mut self, method: &str, url: &str, headers: &[(&str, &str)], body: &str) -> hyper::Result<Reply> {
        let (host, path) = url.split_once('/').unwrap_or((url, ""));
        let request = http::Request::builder().method(method).uri(format!("/{path}")).header("host", host);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        self.0.ready().await?;
        let response = self.0.send_request(request.body(body.to_owned().into()).unwrap()).await?;
        let (head, body) = response.into_parts();
        Ok(Reply { status: head.status.as_u16(), headers: head.headers, body: body.collect().await?.to_bytes() })
    }
}

struct Reply {
    status: u16,
    headers: HeaderMap,
    body: Bytes,
}

impl Reply {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    fn header(&self, name: &str) -> &str {
        skep_routes::header::text(&self.headers, name)
    }
}

/// Waits until a condition holds.
async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !holds().await {
        assert!(Instant::now() < deadline, "gave up waiting until {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
