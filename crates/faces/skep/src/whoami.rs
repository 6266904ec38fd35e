//! The web server in the built-in image `skep/whoami`. It answers each request with a description of its host and of
//! the request, in the format of the image `traefik/whoami`.
//!
//! The server is small on purpose, because dozens of copies run on one small machine. It has a thread per connection,
//! with limits, and no async runtime.

use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream, ToSocketAddrs, UdpSocket};
use std::os::fd::AsFd;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};

use crate::args::WhoamiFlags;

/// Limit of open connections. Further ones are closed without a response.
const MAX_CONNECTIONS: usize = 512;
/// Size limit of a request's head, in bytes.
const MAX_HEAD_BYTES: u64 = 16 * 1024;
const STACK_BYTES: usize = 64 * 1024;
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// Time after the stop signal in which earlier clients still get their responses.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_PERIOD: Duration = Duration::from_millis(10);

pub(crate) fn run(flags: &WhoamiFlags) -> anyhow::Result<ExitCode> {
    if let Some(name) = &flags.look_up {
        let found = (name.as_str(), 0).to_socket_addrs();
        return found.map(|_| ExitCode::SUCCESS).with_context(|| format!("cannot look up {name}"));
    }
    // pid 1 ignores signals it has no handler for: wait for them on the main thread instead.
    let mut signals = SigSet::empty();
    signals.add(Signal::SIGTERM);
    signals.add(Signal::SIGINT);
    signals.thread_block().context("cannot block signals")?;
    let tcp = TcpListener::bind(("::", flags.port))
        .or_else(|_| TcpListener::bind(("0.0.0.0", flags.port)))
        .with_context(|| format!("cannot listen on port {}", flags.port))?;
    let udp =
        UdpSocket::bind(("0.0.0.0", flags.port)).with_context(|| format!("cannot bind udp port {}", flags.port))?;
    println!("Starting up on port {}", flags.port);
    let name = flags.name.clone();
    let (tcp, pending) = (Arc::new(tcp), PendingResponses::default());
    let (listener, counter) = (Arc::clone(&tcp), pending.clone());
    spawn("http", move || accept(&listener, &counter, name.as_deref()))?;
    spawn("udp", move || echo(&udp))?;
    signals.wait().context("cannot wait for a signal")?;
    await_responses(&tcp, &pending);
    Ok(ExitCode::SUCCESS)
}

/// Number of responses that clients wait for. A client that has just connected counts, too, because it has not sent its
/// request yet.
#[derive(Clone, Default)]
struct PendingResponses(Arc<AtomicUsize>);

/// One pending response, until it is dropped.
struct PendingResponse(PendingResponses);

impl PendingResponses {
    fn one(&self) -> PendingResponse {
        self.0.fetch_add(1, Ordering::SeqCst);
        PendingResponse(self.clone())
    }
}

impl Drop for PendingResponse {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Waits until no client waits for a response.
fn await_responses(listener: &TcpListener, pending: &PendingResponses) {
    let until = Instant::now() + SHUTDOWN_TIMEOUT;
    // In this order, because a client is counted before it leaves the queue.
    while (has_waiting_client(listener, PollTimeout::ZERO) || pending.0.load(Ordering::SeqCst) > 0)
        && Instant::now() < until
    {
        std::thread::sleep(POLL_PERIOD);
    }
}

/// Whether a client is in the queue of new connections.
fn has_waiting_client(listener: &TcpListener, patience: PollTimeout) -> bool {
    let mut queue = [PollFd::new(listener.as_fd(), PollFlags::POLLIN)];
    poll(&mut queue, patience).is_ok_and(|ready| ready > 0)
}

fn spawn(name: &str, job: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    std::thread::Builder::new().name(name.into()).stack_size(STACK_BYTES).spawn(job).map(drop)
}

fn accept(listener: &TcpListener, pending: &PendingResponses, name: Option<&str>) {
    let open = Arc::new(AtomicUsize::new(0));
    let name: Option<Arc<str>> = name.map(Arc::from);
    loop {
        if !has_waiting_client(listener, PollTimeout::NONE) {
            continue;
        }
        // Count the client before it leaves the queue. Otherwise `finish` could miss it in between.
        let response = pending.one();
        let Ok((stream, _)) = listener.accept() else { continue };
        if open.load(Ordering::Relaxed) >= MAX_CONNECTIONS {
            continue;
        }
        open.fetch_add(1, Ordering::Relaxed);
        let (counter, name) = (open.clone(), name.clone());
        let started = spawn("connection", move || {
            // A client that disconnects is no error.
            let _ = serve(stream, response, name.as_deref());
            counter.fetch_sub(1, Ordering::Relaxed);
        });
        if started.is_err() {
            open.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// Answers datagrams with the hostname and the client's address, to show that a published UDP port works.
fn echo(socket: &UdpSocket) {
    let mut buffer = [0; 2048];
    while let Ok((length, from)) = socket.recv_from(&mut buffer) {
        let said = String::from_utf8_lossy(&buffer[..length]);
        let _ = socket
            .send_to(format!("Hostname: {}\nRemoteAddr: {from}\nReceived: {said}\n", hostname()).as_bytes(), from);
    }
}

fn hostname() -> String {
    nix::unistd::gethostname().map(|h| h.to_string_lossy().into_owned()).unwrap_or_default()
}

fn serve(stream: TcpStream, mut response: PendingResponse, name: Option<&str>) -> std::io::Result<()> {
    let pending = response.0.clone();
    stream.set_read_timeout(Some(IDLE_TIMEOUT))?;
    stream.set_nodelay(true)?;
    let mut writer = stream.try_clone()?;
    let mut reader = BufReader::new(stream.try_clone()?);
    loop {
        let Some(request) = Request::read(&mut reader)? else { return Ok(()) };
        let body = match request.path.split('?').next().unwrap_or_default() {
            "/health" => String::new(),
            _ => describe(&request, &stream, name),
        };
        let close = request.close;
        write!(
            writer,
            "HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\n{}\r\n{}",
            body.len(),
            if close { "Connection: close\r\n" } else { "" },
            if request.method == "HEAD" { "" } else { &body },
        )?;
        if close {
            return Ok(());
        }
        drop(response);
        // Wait for the next request. Then another response is pending.
        if reader.fill_buf()?.is_empty() {
            return Ok(());
        }
        response = pending.one();
    }
}

struct Request {
    method: String,
    path: String,
    version: String,
    headers: Vec<(String, String)>,
    close: bool,
}

impl Request {
    fn read(reader: &mut BufReader<TcpStream>) -> std::io::Result<Option<Self>> {
        let mut head = reader.by_ref().take(MAX_HEAD_BYTES);
        let mut line = String::new();
        if head.read_line(&mut line)? == 0 {
            return Ok(None);
        }
        let mut words = line.split_whitespace().map(str::to_owned);
        let (Some(method), Some(path), Some(version)) = (words.next(), words.next(), words.next()) else {
            return Ok(None);
        };
        let mut headers = Vec::new();
        loop {
            let mut line = String::new();
            if head.read_line(&mut line)? == 0 {
                return Ok(None);
            }
            let line = line.trim_end();
            if line.is_empty() {
                break;
            }
            if let Some((name, value)) = line.split_once(':') {
                headers.push((name.trim().to_owned(), value.trim().to_owned()));
            }
        }
        let header =
            |wanted: &str| headers.iter().find(|(n, _)| n.eq_ignore_ascii_case(wanted)).map(|(_, v)| v.as_str());
        let length: u64 = header("content-length").and_then(|v| v.parse().ok()).unwrap_or(0);
        std::io::copy(&mut reader.by_ref().take(length), &mut std::io::sink())?;
        let close = header("connection").map_or(version == "HTTP/1.0", |v| v.eq_ignore_ascii_case("close"));
        Ok(Some(Self { close, method, path, version, headers }))
    }
}

/// Formats the lines of traefik/whoami, and what Swarm knows of the task if the service passes it on (`SKEP_TASK_NAME`,
/// `SKEP_NODE`).
fn describe(request: &Request, stream: &TcpStream, name: Option<&str>) -> String {
    let mut text = String::new();
    if let Some(name) = name {
        let _ = writeln!(text, "Name: {name}");
    }
    let _ = writeln!(text, "Hostname: {}", hostname());
    for interface in nix::ifaddrs::getifaddrs().into_iter().flatten() {
        let Some(address) = interface.address else { continue };
        if let Some(v4) = address.as_sockaddr_in() {
            let _ = writeln!(text, "IP: {}", v4.ip());
        } else if let Some(v6) = address.as_sockaddr_in6() {
            let _ = writeln!(text, "IP: {}", v6.ip());
        }
    }
    if let Ok(peer) = stream.peer_addr() {
        let ip = peer.ip().to_canonical();
        let _ = writeln!(text, "RemoteAddr: {}", std::net::SocketAddr::new(ip, peer.port()));
    }
    for (line, variable) in [("Task", "SKEP_TASK_NAME"), ("Node", "SKEP_NODE")] {
        if let Ok(value) = std::env::var(variable) {
            let _ = writeln!(text, "{line}: {value}");
        }
    }
    let _ = writeln!(text, "{} {} {}", request.method, request.path, request.version);
    let host = request.headers.iter().find(|(n, _)| n.eq_ignore_ascii_case("host"));
    if let Some((_, host)) = host {
        let _ = writeln!(text, "Host: {host}");
    }
    let mut headers: Vec<_> = request.headers.iter().filter(|(n, _)| !n.eq_ignore_ascii_case("host")).collect();
    headers.sort();
    for (name, value) in headers {
        let _ = writeln!(text, "{name}: {value}");
    }
    text.push('\n');
    text
}
