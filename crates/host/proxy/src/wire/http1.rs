//! Finds the request lines in a client's HTTP/1 stream, and escapes the bytes in them that hyper would refuse. It finds
//! each next request by skipping the length of the previous body.
//!
//! After anything unusual, such as an upgrade or a request with two lengths, the rest of the stream passes unchanged.

use std::io::BufRead;

use super::target::escape_target;

/// Length up to which a line is kept while its end is missing. No valid line that states a length is longer.
const MAX_KEPT_BYTES: usize = 128;

#[derive(Clone, Copy, Default, PartialEq)]
enum State {
    /// Before a request, where empty lines are allowed.
    #[default]
    Idle,
    RequestLine,
    Headers(Framing),
    Body(u64),
    ChunkSize,
    /// Number of bytes up to the next chunk.
    Chunk(u64),
    Trailers,
    Opaque,
}

#[derive(Clone, Copy, PartialEq)]
enum Framing {
    Unstated,
    Length(u64),
    Chunked,
}

#[derive(Default)]
pub(super) struct Reader {
    state: State,
    /// The beginning of a line whose end has not arrived.
    line: Vec<u8>,
}

impl Reader {
    /// Returns the bytes that take the place of `input`, or `None` if it stays as it is.
    pub(super) fn read(&mut self, input: &[u8]) -> Option<Vec<u8>> {
        let mut changed: Option<Vec<u8>> = None;
        let mut position = 0;
        while position < input.len() {
            let rest = &input[position..];
            if self.state == State::Idle && !matches!(rest[0], b'\r' | b'\n') {
                self.state = State::RequestLine;
            }
            // A method may have a backtick, too. No known one does, so the whole line is escaped.
            let is_request_line = self.state == State::RequestLine;
            let piece = &rest[..self.advance(rest)];
            if is_request_line && let Some(escaped) = escape_target(piece) {
                changed.get_or_insert_with(|| input[..position].to_vec()).extend(escaped);
            } else if let Some(changed) = &mut changed {
                changed.extend_from_slice(piece);
            }
            position += piece.len();
        }
        changed
    }

    /// Passes over a line or a body, or the part of it that `input` has. Returns the number of bytes.
    fn advance(&mut self, input: &[u8]) -> usize {
        let pass = |left: u64, same: fn(u64) -> State, next: State| {
            let length = left.min(input.len() as u64);
            (length as usize, if length == left { next } else { same(left - length) })
        };
        let (length, next) = match self.state {
            State::Opaque => return input.len(),
            State::Idle => return 1,
            State::Body(left) => pass(left, State::Body, State::Idle),
            State::Chunk(left) => pass(left, State::Chunk, State::ChunkSize),
            _ => return self.advance_line(input),
        };
        self.state = next;
        length
    }

    fn advance_line(&mut self, input: &[u8]) -> usize {
        let length = { input }.skip_until(b'\n').unwrap_or(input.len());
        let piece = &input[..length];
        let is_ended = piece.ends_with(b"\n");
        let is_split = !is_ended || !self.line.is_empty();
        if is_split {
            self.line.extend(piece.iter().take(MAX_KEPT_BYTES - self.line.len()));
        }
        if is_ended {
            let line = if is_split { &self.line } else { piece };
            self.state = after_line(self.state, line).unwrap_or(State::Opaque);
            self.line.clear();
        }
        length
    }
}

/// Returns the state after a line, or `None` if the line is unusual. A line without its line feed has been cut.
fn after_line(state: State, line: &[u8]) -> Option<State> {
    let is_empty = line == b"\r\n" || line == b"\n";
    let value = |name: &[u8]| {
        let (start, value) = line.split_at_checked(name.len())?;
        start.eq_ignore_ascii_case(name).then_some(value)
    };
    let is_never_granted = |protocol: &[u8]| protocol.trim_ascii() == b"h2c";
    let number = |text: &[u8], radix| {
        let digits = text.strip_suffix(b"\n")?.split(|byte| *byte == b';').next()?.trim_ascii();
        u64::from_str_radix(str::from_utf8(digits).ok()?, radix).ok()
    };
    Some(match state {
        State::RequestLine => State::Headers(Framing::Unstated),
        State::Headers(Framing::Unstated | Framing::Length(0)) | State::Trailers if is_empty => State::Idle,
        State::Headers(Framing::Length(length)) if is_empty => State::Body(length),
        State::Headers(Framing::Chunked) if is_empty => State::ChunkSize,
        State::Headers(framing) => match (value(b"content-length:"), value(b"transfer-encoding:")) {
            (None, None) if value(b"upgrade:").is_none_or(is_never_granted) => state,
            (Some(length), _) if framing == Framing::Unstated => State::Headers(Framing::Length(number(length, 10)?)),
            // hyper refuses any other last coding, and closes the connection.
            (_, Some(_)) if framing == Framing::Unstated => State::Headers(Framing::Chunked),
            _ => return None,
        },
        State::ChunkSize => match number(line, 16)? {
            0 => State::Trailers,
            size => State::Chunk(size.checked_add(2)?),
        },
        // hyper ends a trailer only at a carriage return.
        State::Trailers if !line.ends_with(b"\r\n") => return None,
        _ => state,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_request_lines_change_however_the_stream_is_cut() {
        let lookalike = "GET /< HTTP/1.1\r\n\r\n";
        let stream = |target: &str| {
            let line = format!("PUT {target} HTTP/1.1\r\n");
            let length = lookalike.len();
            [
                format!("{line}X: <{}>\r\n\r\n\r\n", "x".repeat(200)),
                format!("{line}content-LENGTH: {length}\r\n\r\n{lookalike}"),
                format!("{line}Transfer-Encoding: chunked\r\n\r\n{length:x};a\r\n{lookalike}\r\n0\r\nX: <\r\n\r\n"),
                format!("{line}Upgrade: websocket\r\n\r\n{lookalike}"),
            ]
            .concat()
        };
        let input = stream("/`?\"<>");
        for size in 1..=input.len() {
            let mut reader = Reader::default();
            let pieces = input.as_bytes().chunks(size).flat_map(|piece| reader.read(piece).unwrap_or(piece.to_vec()));
            assert_eq!(String::from_utf8(pieces.collect()).unwrap(), stream("/%60?%22%3C%3E"), "{size}");
        }
    }
}
