//! Reads and discards the rest of a request's body after an early response.
//!
//! A connection that is closed with unread data is reset. A client that is still sending, such as `docker build`
//! uploading its context, then reports "broken pipe" and never shows the server's error. So a server passes its
//! requests through [`watch`], and calls [`Unread::discard`] with the response.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

struct Limits {
    time: Duration,
    bytes: usize,
}

const KNOWN_CLIENT: Limits = Limits { time: Duration::from_secs(60), bytes: usize::MAX };
const ANYBODY: Limits = Limits { time: Duration::from_secs(10), bytes: 16 << 20 };
/// Time that a connection stays open after the limit of bytes. Most clients read while they send, and so still get the
/// response.
const LINGER: Duration = Duration::from_secs(2);

/// Response extension: the client is signed in or is the daemon's owner, and gets the higher limits.
#[derive(Clone, Copy)]
pub struct KnownClient;

/// A request's body that goes to its [`Unread`] if it is dropped before its end.
pub struct Watched<B> {
    /// `None` after the end of the body or an error.
    rest: Option<(B, oneshot::Sender<B>)>,
}

/// Receiver of the part of a body that its handler does not read.
pub struct Unread<B>(Option<oneshot::Receiver<B>>);

pub fn watch<B: Body>(request: Request<B>) -> (Request<Watched<B>>, Unread<B>) {
    if request.body().is_end_stream() {
        return (request.map(|_| Watched { rest: None }), Unread(None));
    }
    let (sender, receiver) = oneshot::channel();
    (request.map(|body| Watched { rest: Some((body, sender)) }), Unread(Some(receiver)))
}

impl<B> Watched<B> {
    /// Drops the body without reading its rest, for a client that has stalled.
    pub fn abandon(mut self) {
        self.rest = None;
    }
}

impl<B: Body + Unpin> Body for Watched<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let Some((body, _)) = &mut self.rest else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(&mut *body).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) || body.is_end_stream() {
            self.rest = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.rest.as_ref().map_or(SizeHint::with_exact(0), |(body, _)| body.size_hint())
    }
}

impl<B> Drop for Watched<B> {
    fn drop(&mut self) {
        if let Some((body, sender)) = self.rest.take() {
            // Without a receiver, the connection has ended.
            let _ = sender.send(body);
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin + Send + 'static> Unread<B> {
    /// Reads the rest of the body in the background, as soon as its handler has dropped it.
    ///
    /// This must be the last step before the response goes to hyper. An earlier read would send `100 Continue`, and so
    /// ask for the body that is being refused.
    pub fn discard<R>(self, response: &Response<R>) {
        let Some(mut receiver) = self.0 else { return };
        let dropped = match receiver.try_recv() {
            Ok(body) => Some(body),
            Err(TryRecvError::Empty) => None,
            // The handler has read it all.
            Err(TryRecvError::Closed) => return,
        };
        let limits = if response.extensions().get::<KnownClient>().is_some() { KNOWN_CLIENT } else { ANYBODY };
        tokio::spawn(async move {
            let body = match dropped {
                Some(body) => body,
                None => receiver.await.ok()?,
            };
            tokio::time::timeout(limits.time, drain(body, limits.bytes)).await.ok()
        });
    }
}

async fn drain(mut body: impl Body<Data = Bytes> + Unpin, max_bytes: usize) {
    let mut read_bytes = 0_usize;
    while read_bytes <= max_bytes {
        let Some(Ok(frame)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await else { return };
        read_bytes = read_bytes.saturating_add(frame.data_ref().map_or(0, Bytes::len));
    }
    tokio::time::sleep(LINGER).await;
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tokio::sync::mpsc;
    use tokio::time::{Instant, sleep};

    use super::*;

    struct Upload(mpsc::Receiver<Bytes>);

    impl Body for Upload {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            self.0.poll_recv(context).map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
        }
    }

    /// Returns the client's end of a request whose handler has dropped the body, which buffers one chunk.
    fn refused() -> (mpsc::Sender<Bytes>, Unread<Upload>) {
        let (client, chunks) = mpsc::channel(1);
        (client, watch(Request::new(Upload(chunks))).1)
    }

    fn response(is_known: bool) -> Response<()> {
        let mut response = Response::new(());
        if is_known {
            response.extensions_mut().insert(KnownClient);
        }
        response
    }

    #[tokio::test(start_paused = true)]
    async fn an_unread_body_is_read_up_to_the_limits_of_its_client() {
        // An unknown client sends 16 MiB, one that exceeds the limit, and one into the buffer.
        for (is_known, offered, accepted, seconds) in [(true, 100, 100, 60), (false, 100, 18, 2), (false, 5, 5, 10)] {
            let (client, unread) = refused();
            unread.discard(&response(is_known));
            let begun = Instant::now();
            let mebibyte = Bytes::from(vec![0; 1 << 20]);
            let mut sent = 0;
            while sent < offered && client.send(mebibyte.clone()).await.is_ok() {
                sent += 1;
            }
            client.closed().await;
            assert_eq!((sent, begun.elapsed().as_secs()), (accepted, seconds));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_is_dropped_after_the_response_is_read_too() {
        let (client, chunks) = mpsc::channel(1);
        let (request, unread) = watch(Request::new(Upload(chunks)));
        unread.discard(&response(false));
        sleep(ANYBODY.time * 2).await;
        drop(request);
        for _ in 0..3 {
            client.send(Bytes::from("chunk")).await.unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_read_before_the_response() {
        let (client, unread) = refused();
        client.send(Bytes::from("chunk")).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(client.capacity(), 0);
        unread.discard(&response(false));
        assert!(client.reserve().await.is_ok());
    }
}
