//! Open HTTP connections to one backend.

use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use skep_os::locked;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::body::{Body, Request};
use crate::wire::MAX_HEADERS;
use crate::workers;

/// Requirements of a request for the connection that carries it.
#[derive(Clone, Copy, Default)]
pub(crate) struct Wanted<'a> {
    pub(crate) is_http2: bool,
    /// Identity of the calling service, whose client certificate an east-west connection must have; otherwise empty.
    pub(crate) caller: &'a str,
    /// The address that the policies of a pod behind a proxy judge.
    pub(crate) source: Option<Ipv4Addr>,
}

impl Wanted<'_> {
    /// The protocol's name in a TLS handshake.
    pub(super) fn protocol(self) -> &'static str {
        if self.is_http2 { "h2" } else { "http/1.1" }
    }
}

enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

pub(crate) struct Connection {
    sender: Sender,
    caller: String,
    source: Option<Ipv4Addr>,
    /// True if no request has used the connection since the last sweep.
    is_idle: bool,
    /// The beginning of its last response. The server counts its idle time from a later moment.
    answered_at: Instant,
}

impl Connection {
    pub(super) async fn open(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        wanted: Wanted<'_>,
    ) -> hyper::Result<Self> {
        let sender = if wanted.is_http2 {
            let (sender, driver) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
            tokio::spawn(driver);
            Sender::Http2(sender)
        } else {
            let mut builder = http1::Builder::new();
            builder.title_case_headers(true).writev(false).max_headers(MAX_HEADERS);
            // The client gets such headers in their correct form (RFC 9112, sections 5.1 and 5.2).
            builder.allow_spaces_after_header_name_in_responses(true);
            builder.allow_obsolete_multiline_headers_in_responses(true);
            let (sender, driver) = builder.handshake(TokioIo::new(stream)).await?;
            tokio::spawn(driver.with_upgrades());
            Sender::Http1(sender)
        };
        Ok(Self {
            sender,
            caller: wanted.caller.to_owned(),
            source: wanted.source,
            is_idle: false,
            answered_at: Instant::now(),
        })
    }

    /// Sends a request. If it fails before any of it was sent, the error gives the request back for another attempt.
    pub(crate) fn send(
        &mut self,
        request: Request,
    ) -> impl Future<Output = Result<http::Response<Incoming>, TrySendError<Request>>> + use<> {
        match &mut self.sender {
            Sender::Http1(sender) => futures_util::future::Either::Left(sender.try_send_request(request)),
            Sender::Http2(sender) => futures_util::future::Either::Right(sender.try_send_request(request)),
        }
    }

    /// Returns another handle of an HTTP/2 connection, or `None` for HTTP/1.
    fn share(&self) -> Option<Self> {
        let Sender::Http2(sender) = &self.sender else { return None };
        Some(Self {
            sender: Sender::Http2(sender.clone()),
            caller: self.caller.clone(),
            source: self.source,
            is_idle: false,
            answered_at: self.answered_at,
        })
    }
}

/// The open connections to one backend, in a list for each thread. A connection that is dropped from it still finishes
/// its current response.
pub(crate) struct Pool {
    by_thread: Box<[Mutex<Vec<Connection>>]>,
    is_closed: AtomicBool,
}

impl Pool {
    pub(super) fn new() -> Self {
        Self { by_thread: (0..*workers::COUNT).map(|_| Mutex::default()).collect(), is_closed: AtomicBool::new(false) }
    }

    /// Takes the most recently used connection that fits, so that the surplus from a burst stays idle and gets closed.
    /// An HTTP/1 connection that has been idle for longer than `longest_idle` is closed instead. In HTTP/2 a server
    /// says which requests it has not seen.
    pub(crate) fn take(&self, wanted: Wanted<'_>, longest_idle: Option<Duration>) -> Option<Connection> {
        let mut open = locked(&self.by_thread[workers::CURRENT.get()]);
        for position in (0..open.len()).rev() {
            let connection = &mut open[position];
            let (is_closed, fits) = match &connection.sender {
                Sender::Http1(sender) => (sender.is_closed(), !wanted.is_http2 && sender.is_ready()),
                Sender::Http2(sender) => (sender.is_closed(), wanted.is_http2),
            };
            if is_closed {
                open.remove(position);
            } else if fits && connection.caller == wanted.caller && connection.source == wanted.source {
                connection.is_idle = false;
                let is_recent = |it: &Connection| longest_idle.is_none_or(|limit| it.answered_at.elapsed() < limit);
                return connection.share().or_else(|| Some(open.remove(position)).filter(is_recent));
            }
        }
        None
    }

    /// Lets other requests use a new HTTP/2 connection.
    pub(super) fn share(&self, connection: &Connection) {
        connection.share().into_iter().for_each(|shared| self.add(shared));
    }

    /// Takes back an HTTP/1 connection. It is given out again when its response has ended.
    pub(crate) fn put_back(&self, mut connection: Connection) {
        if matches!(connection.sender, Sender::Http1(_)) {
            connection.answered_at = Instant::now();
            self.add(connection);
        }
    }

    fn add(&self, connection: Connection) {
        locked(&self.by_thread[workers::CURRENT.get()]).extend((!self.is_closed()).then_some(connection));
    }

    /// Closes the connections that nobody has used since the last call.
    pub(super) fn sweep(&self) {
        for open in &self.by_thread {
            locked(open).retain_mut(|connection| !std::mem::replace(&mut connection.is_idle, true));
        }
    }

    pub(crate) fn clear(&self) {
        self.by_thread.iter().for_each(|open| locked(open).clear());
    }

    /// Closes all connections and keeps none from now on, because a task that drains waits until it has no connection.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.clear();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }
}
