//! Responses with a status of 1xx, on their way from the application to the client.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Waker;

use http::header::{CONNECTION, CONTENT_LENGTH, EXPECT};
use http::request::Parts;
use http::{HeaderMap, StatusCode, Version};
use skep_os::locked;
use skep_routes::header;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::http2;
use crate::body::Response;

/// Limit of the interim responses that wait for one client. Further ones are dropped.
const MAX_WAITING_BYTES: usize = 64 << 10;

/// The interim responses that a connection has to send.
#[derive(Default)]
pub(crate) struct Outbox {
    waiting: Mutex<Vec<u8>>,
    /// The connection's task.
    writer: OnceLock<Waker>,
    emptied: Notify,
}

impl Outbox {
    /// Takes the waiting responses. The caller must write them before anything else.
    pub(super) fn take(&self, writer: &Waker) -> Option<Vec<u8>> {
        self.writer.get_or_init(|| writer.clone());
        let responses = Some(std::mem::take(&mut *locked(&self.waiting))).filter(|bytes| !bytes.is_empty())?;
        self.emptied.notify_waiters();
        Some(responses)
    }

    fn add(&self, response: &[u8]) {
        let mut waiting = locked(&self.waiting);
        if waiting.len() + response.len() <= MAX_WAITING_BYTES {
            waiting.extend_from_slice(response);
        }
        self.writer.get().into_iter().for_each(Waker::wake_by_ref);
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Protocol {
    /// A client of HTTP/1.0 knows no interim responses.
    Http10,
    Http11,
    Http2 {
        stream: u32,
    },
}

/// The way to the client of one request, until the final response.
pub(crate) struct Interim {
    outbox: Arc<Outbox>,
    protocol: Protocol,
    /// True if the client expects `100 Continue`, and has not been asked for its body.
    is_client_waiting: AtomicBool,
    has_sent: AtomicBool,
    /// Exists if the body is held back, and is cancelled when the application asks for it.
    asked: OnceLock<CancellationToken>,
}

impl Interim {
    /// Also gives a request of HTTP/2 its real target. Returns `None` if that is invalid.
    pub(crate) fn of(outbox: Arc<Outbox>, head: &mut Parts) -> Option<Self> {
        let protocol = match head.version {
            Version::HTTP_2 => Protocol::Http2 { stream: http2::take_note(head)? },
            Version::HTTP_11 => Protocol::Http11,
            _ => Protocol::Http10,
        };
        let is_client_waiting = (protocol != Protocol::Http10 && head.headers.contains_key(EXPECT)).into();
        Some(Self { outbox, protocol, is_client_waiting, has_sent: false.into(), asked: OnceLock::new() })
    }

    pub(crate) fn is_client_waiting(&self) -> bool {
        self.is_client_waiting.load(Relaxed)
    }

    /// Returns a token that is cancelled when the application asks for the body.
    pub(crate) fn hold_body(&self) -> CancellationToken {
        self.asked.get_or_init(CancellationToken::new).clone()
    }

    /// Lets the client send its body. In HTTP/1, hyper sends `100 Continue` when the body is read.
    pub(crate) fn ask_for_body(&self) {
        if self.is_client_waiting.swap(false, Relaxed) && self.protocol != Protocol::Http11 {
            self.send(StatusCode::CONTINUE, &HeaderMap::new());
        }
        self.asked.get().into_iter().for_each(CancellationToken::cancel);
    }

    /// Passes on an interim response of the application.
    pub(crate) fn forward(&self, status: StatusCode, headers: &HeaderMap) {
        if status == StatusCode::CONTINUE {
            return self.ask_for_body();
        }
        let mut headers = headers.clone();
        crate::head::remove_hop_by_hop(&mut headers);
        headers.remove(CONTENT_LENGTH);
        self.send(status, &headers);
    }

    fn send(&self, status: StatusCode, headers: &HeaderMap) {
        let response = match self.protocol {
            Protocol::Http10 => return,
            Protocol::Http2 { stream } => http2::interim_response(stream, status, headers),
            Protocol::Http11 => {
                let reason = status.canonical_reason().unwrap_or_default();
                let mut text = format!("HTTP/1.1 {} {reason}\r\n", status.as_str()).into_bytes();
                for (name, value) in headers {
                    text.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
                }
                text.extend(b"\r\n");
                text
            }
        };
        self.has_sent.store(true, Relaxed);
        self.outbox.add(&response);
    }

    /// Waits until the interim responses are ahead of the final one in the connection.
    pub(crate) async fn finish(self: Arc<Self>, response: &mut Response) {
        // The client may or may not send a body that nobody asked for, so the start of its next request is unknown.
        let is_unasked = self.asked.get().is_some() && self.is_client_waiting();
        if is_unasked && self.protocol == Protocol::Http11 && response.status() != StatusCode::SWITCHING_PROTOCOLS {
            header::set(response.headers_mut(), CONNECTION, "close");
        }
        if !self.has_sent.load(Relaxed) {
            return;
        }
        let outbox = self.outbox.clone();
        // Backends have only weak references, so nothing more is added for this request.
        drop(self);
        let emptied = outbox.emptied.notified();
        if !locked(&outbox.waiting).is_empty() {
            emptied.await;
        }
    }
}
