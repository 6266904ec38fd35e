//! Filters the bytes that a client sends before hyper parses them, to drop oversized query parameters that the client
//! library dockerode adds.
//!
//! dockerode repeats the fields of a JSON body in the URL's query, and hyper refuses a URI of more than 64 KiB. In
//! Docker's API, the names of body fields begin with a capital letter, and the names of query parameters never do. So
//! the filter drops every query parameter that begins with a capital letter. The filter also tracks the length of each
//! body, to find where the next request on the connection begins.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// First bytes of the preface of HTTP/2. Every request of HTTP/1 is longer.
const HTTP2: &[u8] = b"PRI ";
/// Bytes that are kept of a line. The headers that give a body's length are shorter.
const KEPT_OF_LINE: usize = 128;

pub(crate) struct Inbound<T> {
    io: T,
    /// Bytes that were read to find the protocol, and that hyper has yet to get.
    first: Vec<u8>,
    scanner: Scanner,
}

impl<T: AsyncRead + Unpin> Inbound<T> {
    pub(crate) fn new(io: T) -> Self {
        Self { io, first: Vec::new(), scanner: Scanner::default() }
    }

    /// Waits for the client's first bytes, and returns whether they are those of HTTP/2.
    pub(crate) async fn is_http2(&mut self) -> io::Result<bool> {
        self.first = vec![0; HTTP2.len()];
        self.io.read_exact(&mut self.first).await?;
        let is_http2 = self.first == HTTP2;
        if is_http2 {
            self.scanner.place = Place::OtherProtocol;
        }
        Ok(is_http2)
    }

    /// Returns the connection after an upgrade. Nothing is buffered by then.
    pub(crate) fn into_inner(self) -> T {
        self.io
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Place {
    /// The method and the path, and any empty lines before them.
    #[default]
    BeforeQuery,
    NextParameter,
    KeptParameter,
    DroppedParameter,
    /// The rest of the first line, and the headers.
    Head,
    /// Bytes that are left of a body with a length.
    Body(u64),
    ChunkSize,
    /// Bytes that are left of a chunk and its line end.
    Chunk(u64),
    Trailers,
    /// The rest of the connection passes unchanged: it is upgraded, or its framing is not understood.
    OtherProtocol,
}

#[derive(Default)]
struct Scanner {
    place: Place,
    line: Vec<u8>,
    /// The part that follows the present head, by its headers so far. `None` is the next request.
    after_head: Option<Place>,
}

impl Scanner {
    /// Moves the bytes that stay to the front, and returns their number.
    fn filter(&mut self, bytes: &mut [u8]) -> usize {
        let (mut read, mut kept) = (0, 0);
        while read < bytes.len() {
            let rest = bytes.len() - read;
            let (count, is_kept) = match self.place {
                Place::OtherProtocol => (rest, true),
                Place::Body(left) => (self.pass(left, rest, Place::Body, Place::BeforeQuery), true),
                Place::Chunk(left) => (self.pass(left, rest, Place::Chunk, Place::ChunkSize), true),
                Place::Head | Place::ChunkSize | Place::Trailers => (self.read_line(&bytes[read..]), true),
                Place::BeforeQuery | Place::NextParameter | Place::KeptParameter | Place::DroppedParameter => {
                    (1, self.read_target(bytes[read]))
                }
            };
            if is_kept {
                if read != kept {
                    bytes.copy_within(read..read + count, kept);
                }
                kept += count;
            }
            read += count;
        }
        kept
    }

    /// Passes up to `left` of the `available` bytes, and returns their number.
    fn pass(&mut self, left: u64, available: usize, within: fn(u64) -> Place, after: Place) -> usize {
        let count = usize::try_from(left).map_or(available, |left| left.min(available));
        self.place = if count as u64 == left { after } else { within(left - count as u64) };
        count
    }

    /// Takes a byte of a request's first line, and returns whether it stays.
    fn read_target(&mut self, byte: u8) -> bool {
        let (place, is_kept) = match (self.place, byte) {
            (Place::BeforeQuery, b'\r' | b'\n') if self.line.is_empty() => return true,
            (_, b'\n') => (Place::Head, true),
            (Place::BeforeQuery, b'?') => (Place::NextParameter, true),
            (Place::BeforeQuery, _) => (Place::BeforeQuery, true),
            (_, b' ') => (Place::Head, true),
            (place, b'&') => (Place::NextParameter, place != Place::DroppedParameter),
            (Place::NextParameter, b'A'..=b'Z') | (Place::DroppedParameter, _) => (Place::DroppedParameter, false),
            _ => (Place::KeptParameter, true),
        };
        self.place = place;
        // One byte of the line tells it from an empty one.
        match byte {
            b'\n' => self.line.clear(),
            _ if self.line.is_empty() => self.line.push(byte),
            _ => {}
        }
        is_kept
    }

    /// Takes the bytes up to the end of a line, and returns their number.
    fn read_line(&mut self, bytes: &[u8]) -> usize {
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let text = &bytes[..end.unwrap_or(bytes.len())];
        self.line.extend(text.iter().take(KEPT_OF_LINE - self.line.len()).map(u8::to_ascii_lowercase));
        let Some(end) = end else { return bytes.len() };
        let is_whole = self.line.len() < KEPT_OF_LINE;
        let line = std::str::from_utf8(self.line.trim_ascii_end()).unwrap_or("?");
        match (self.place, line) {
            (Place::Head, "") => self.place = self.after_head.take().unwrap_or_default(),
            (Place::Head, _) => self.after_head = after_header(line, is_whole, self.after_head),
            (Place::ChunkSize, _) => self.place = after_chunk_size(line, is_whole),
            (_, "") => self.place = Place::BeforeQuery,
            _ => {}
        }
        self.line.clear();
        end + 1
    }
}

/// An upgrade counts before chunks, and chunks before a length.
fn after_header(line: &str, is_whole: bool, so_far: Option<Place>) -> Option<Place> {
    match (line.split_once(':'), so_far) {
        (Some(("upgrade", _)), _) | (_, Some(Place::OtherProtocol)) => Some(Place::OtherProtocol),
        (Some(("transfer-encoding", _)), _) => Some(Place::ChunkSize),
        (Some(("content-length", value)), None) => match value.trim().parse() {
            Ok(length) if is_whole => Some(Place::Body(length)),
            Ok(_) | Err(_) => Some(Place::OtherProtocol),
        },
        _ => so_far,
    }
}

fn after_chunk_size(line: &str, is_whole: bool) -> Place {
    const LINE_END: u64 = 2;
    match u64::from_str_radix(line.split(';').next().unwrap_or_default().trim(), 16) {
        Ok(0) if is_whole => Place::Trailers,
        Ok(size) if is_whole => Place::Chunk(size.saturating_add(LINE_END)),
        Ok(_) | Err(_) => Place::OtherProtocol,
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Inbound<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        loop {
            if this.first.is_empty() {
                ready!(Pin::new(&mut this.io).poll_read(cx, buf))?;
            } else {
                let count = this.first.len().min(buf.remaining());
                buf.put_slice(this.first.drain(..count).as_slice());
            }
            let has_ended = buf.filled().len() == before;
            let kept = this.scanner.filter(&mut buf.filled_mut()[before..]);
            buf.set_filled(before + kept);
            // A read of nothing would mean the end.
            if kept > 0 || has_ended {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Inbound<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Looks like a request, and must pass unchanged as a body.
    const DECOY: &str = "\r\n\r\nGET /?Name=a HTTP/1.1\r\n\r\n";

    /// Checks that the parts in `«»` are dropped, however the bytes are cut into reads.
    #[track_caller]
    fn assert_drops_marked(marked: &str) {
        let parts = Vec::from_iter(marked.split(['«', '»']));
        let expected = String::from_iter(parts.iter().step_by(2).copied());
        for size in [1, 2, 3, 7, 4096] {
            let (mut scanner, mut passed) = (Scanner::default(), Vec::new());
            for piece in parts.concat().into_bytes().chunks_mut(size) {
                let kept = scanner.filter(piece);
                passed.extend_from_slice(&piece[..kept]);
            }
            assert_eq!(String::from_utf8_lossy(&passed), expected, "reads of {size} bytes");
        }
    }

    #[test]
    fn only_parameters_with_a_capital_letter_are_dropped() {
        assert_drops_marked("POST /A/b?«Name=a&Env=b&»version=7&«Data=c&»fromImage=X?Y&«Z» HTTP/1.1\r\nA: ?B\r\n\r\n");
    }

    #[test]
    fn queries_are_found_after_every_kind_of_body_and_never_in_one() {
        let length = DECOY.len();
        for first in [
            "GET /info HTTP/1.1\r\n\r\n".to_owned(),
            "GET /info?a=b HTTP/1.1\nHost: d\n\n\r\n".to_owned(),
            "POST / HTTP/1.1\r\nContent-Length: 0\r\n\r\n".to_owned(),
            format!("POST / HTTP/1.1\r\nX: {}\r\ncontent-LENGTH: {length}\r\n\r\n{DECOY}", "x".repeat(500)),
            format!(
                "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n{length:X};a\r\n{DECOY}\r\n0\r\nT: 1\r\n\r\n"
            ),
        ] {
            assert_drops_marked(&format!("{first}POST /?«Name=a» HTTP/1.1\r\n\r\n").repeat(2));
        }
    }

    #[test]
    fn nothing_is_dropped_after_an_upgrade_or_a_length_that_is_none() {
        for header in ["Upgrade: tcp\r\nContent-Length: 2", "Content-Length: 2\r\nUpgrade: tcp", "Content-Length: x"] {
            assert_drops_marked(&format!("POST /?«Tty=1» HTTP/1.1\r\n{header}\r\n\r\n{DECOY}{DECOY}"));
        }
    }

    #[tokio::test]
    async fn the_bytes_that_tell_the_protocol_are_not_lost() {
        let long = format!("POST /?Data={} HTTP/1.1\r\n\r\n", "A".repeat(1 << 20));
        let preface = format!("PRI * HTTP/2.0{DECOY}");
        for (sent, is_http2, expected) in [(&long, false, "POST /? HTTP/1.1\r\n\r\n"), (&preface, true, &preface)] {
            let (mut inbound, mut text) = (Inbound::new(sent.as_bytes()), String::new());
            assert_eq!(inbound.is_http2().await.unwrap(), is_http2);
            inbound.read_to_string(&mut text).await.unwrap();
            assert_eq!(text, expected);
        }
    }
}
