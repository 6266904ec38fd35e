//! A layer between a client's connection and hyper, for two things that Traefik does and hyper cannot.
//!
//! - It escapes the bytes of a request's target that hyper refuses, such as `"` in a query.
//! - It sends responses with a status of 1xx, such as `103 Early Hints`.
//!
//! hyper still decides alone where a request ends and whether it is valid, and backends get only what hyper writes.

mod hpack;
mod http1;
mod http2;
mod interim;
mod target;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(crate) use self::interim::{Interim, Outbox};

/// Limit of the headers of a request or a response in HTTP/1.
pub(crate) const MAX_HEADERS: usize = 1000;

enum Reader {
    /// The bytes so far, which are the beginning of HTTP/2's preface.
    Undecided(Vec<u8>),
    Http1(http1::Reader),
    Http2(http2::Reader),
}

pub(crate) struct Wire<S> {
    stream: S,
    reader: Reader,
    max_header_bytes: usize,
    /// Changed input that hyper has not read yet.
    unread: Bytes,
    outbox: Arc<Outbox>,
    /// The rest of the interim responses that are being written.
    unsent: Bytes,
}

impl<S> Wire<S> {
    pub(crate) fn new(stream: S, max_header_bytes: usize) -> (Self, Arc<Outbox>) {
        let outbox = Arc::new(Outbox::default());
        let wire = Self {
            stream,
            reader: Reader::Undecided(Vec::new()),
            max_header_bytes,
            unread: Bytes::new(),
            outbox: outbox.clone(),
            unsent: Bytes::new(),
        };
        (wire, outbox)
    }

    /// Returns the bytes that take the place of `input`, or `None` if it stays as it is.
    fn change(&mut self, input: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let start = match &mut self.reader {
            Reader::Http1(reader) => return Ok(reader.read(input)),
            Reader::Http2(reader) => return reader.read(input),
            Reader::Undecided(start) => start,
        };
        start.extend_from_slice(input);
        let next = if start.starts_with(http2::PREFACE) {
            Reader::Http2(http2::Reader::new(self.max_header_bytes))
        } else if http2::PREFACE.starts_with(start) {
            return Ok(Some(Vec::new()));
        } else {
            Reader::Http1(http1::Reader::default())
        };
        let start = std::mem::take(start);
        self.reader = next;
        Ok(Some(self.change(&start)?.unwrap_or(start)))
    }
}

impl<S: AsyncWrite + Unpin> Wire<S> {
    fn poll_unsent(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unsent.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Wire<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let wire = self.get_mut();
        let before = buffer.filled().len();
        while wire.unread.is_empty() {
            ready!(Pin::new(&mut wire.stream).poll_read(context, buffer))?;
            let input = &buffer.filled()[before..];
            if input.is_empty() {
                return Poll::Ready(Ok(()));
            }
            let Some(changed) = wire.change(input)? else { return Poll::Ready(Ok(())) };
            wire.unread = changed.into();
            buffer.set_filled(before);
        }
        let length = wire.unread.len().min(buffer.remaining());
        buffer.put_slice(&wire.unread[..length]);
        wire.unread.advance(length);
        if wire.unread.is_empty() {
            wire.unread = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Wire<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_unsent(context))?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_unsent(context))?;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// Also sends the interim responses. hyper flushes only when it has written all that it has buffered, so the stream
    /// is between two responses of HTTP/1 or two frames of HTTP/2.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_unsent(context))?;
        let takes_none = matches!(&self.reader, Reader::Http2(reader) if reader.has_small_table);
        if let Some(responses) = self.outbox.take(context.waker()).filter(|_| !takes_none) {
            self.unsent = responses.into();
            ready!(self.poll_unsent(context))?;
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
