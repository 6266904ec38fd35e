//! Bodies of requests and responses, and the proxy's own responses.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, StreamExt};
use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, StatusCode};
use http_body_util::{BodyExt, BodyStream};
use hyper::body::{Frame, Incoming, SizeHint};
use skep_os::unread::Watched;

pub(crate) type Request = http::Request<Body>;
pub(crate) type Response = http::Response<Body>;

pub(crate) enum Body {
    Whole(Bytes),
    Incoming(Incoming),
    Stream(BoxStream<'static, io::Result<Frame<Bytes>>>),
}

impl Default for Body {
    fn default() -> Self {
        Self::Whole(Bytes::new())
    }
}

impl Body {
    /// Wraps the body of a client's request, so that reading fails if no data flows either way for `patience`.
    /// The response sets `has_sent` with each of its parts.
    pub(crate) fn of_client(body: Watched<Incoming>, patience: Duration, has_sent: Arc<AtomicBool>) -> Self {
        let next = move |(mut body, has_sent): (Watched<Incoming>, Arc<AtomicBool>)| async move {
            loop {
                has_sent.store(false, Relaxed);
                match tokio::time::timeout(patience, body.frame()).await {
                    Ok(frame) => {
                        return Ok(frame.transpose().map_err(io::Error::other)?.map(|frame| (frame, (body, has_sent))));
                    }
                    Err(_) if has_sent.load(Relaxed) => {}
                    Err(_) => {
                        body.abandon();
                        return Err(io::Error::from(io::ErrorKind::TimedOut));
                    }
                }
            }
        };
        Self::Stream(stream::try_unfold((body, has_sent), next).fuse().boxed())
    }

    /// Whether all of it is in memory.
    pub(crate) fn is_whole(&self) -> bool {
        matches!(self, Self::Whole(_))
    }

    pub(crate) fn try_clone(&self) -> Option<Self> {
        if let Self::Whole(bytes) = self { Some(Self::Whole(bytes.clone())) } else { None }
    }

    /// Reads up to `limit` bytes into memory. Returns [`Self::Whole`] if that was all and there are no trailers, and
    /// otherwise a stream that still has the whole body.
    pub(crate) async fn read_ahead(mut self, limit: u64) -> io::Result<Self> {
        let mut start = BytesMut::new();
        while let Some(frame) = self.frame().await.transpose()? {
            match frame.data_ref().filter(|data| (start.len() + data.len()) as u64 <= limit) {
                Some(data) => start.extend_from_slice(data),
                None => {
                    let read = stream::iter([Ok(Frame::data(start.freeze())), Ok(frame)]);
                    return Ok(Self::Stream(read.chain(BodyStream::new(self)).boxed()));
                }
            }
        }
        Ok(Self::Whole(start.freeze()))
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Self::Whole(bytes) => Poll::Ready((!bytes.is_empty()).then(|| Ok(Frame::data(std::mem::take(bytes))))),
            Self::Incoming(body) => Pin::new(body).poll_frame(context).map_err(io::Error::other),
            Self::Stream(frames) => frames.poll_next_unpin(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Whole(bytes) => bytes.is_empty(),
            Self::Incoming(body) => body.is_end_stream(),
            Self::Stream(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Incoming(body) => body.size_hint(),
            Self::Stream(_) => SizeHint::new(),
        }
    }
}

pub(crate) fn answer(status: StatusCode, text: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Body::Whole(text.into()));
    *response.status_mut() = status;
    response
}

/// Removes the body of an answer to HEAD. Its length stays in the header, as for GET.
pub(crate) fn drop_for_head(response: &mut Response) {
    if let Body::Whole(bytes) = std::mem::take(response.body_mut())
        && !bytes.is_empty()
    {
        response.headers_mut().entry(http::header::CONTENT_LENGTH).or_insert(bytes.len().into());
    }
}

/// Returns a response whose body is the name of its status, spelled as Go and therefore Traefik spell it.
pub(crate) fn status(status: StatusCode) -> Response {
    match status {
        StatusCode::PAYLOAD_TOO_LARGE => answer(status, "Request Entity Too Large"),
        _ => answer(status, status.canonical_reason().unwrap_or_default()),
    }
}

/// Returns a plain-text error with the headers that Go's `http.Error` sets.
pub(crate) fn error(status: StatusCode, text: &'static str) -> Response {
    let mut response = answer(status, text);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
