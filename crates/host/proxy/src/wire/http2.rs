//! Adds an internal header to each HTTP/2 request before hyper parses it. The header carries the request's stream id,
//! which the proxy needs to send interim (1xx) responses.
//!
//! If the request's target (its path and query) contains bytes that hyper would refuse, the header also carries an
//! escaped copy of the target. `:path` is then replaced with a short placeholder.
//!
//! The escaped copy cannot go into `:path` itself, because of HTTP/2's header compression (HPACK). The client and hyper
//! each keep a table of recent headers, with a fixed size in bytes. The escaped copy is longer than the original, so
//! hyper's table would overflow early and drop entries that the client still refers to.

use std::collections::VecDeque;
use std::io;

use http::request::Parts;
use http::{HeaderMap, HeaderName, StatusCode, Uri};

use super::hpack::{self, Field};
use super::target::escape_target;

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const NOTE: &str = "x-skep-stream";
/// Takes the place of a refused path. No such path is shorter, and without its note the request is invalid.
const PLACEHOLDER: &[u8] = b"/%";

const FRAME_HEAD_BYTES: usize = 9;
/// Size of a payload that every peer accepts.
const MAX_PAYLOAD_BYTES: usize = 16_384;
/// Size of the table of headers at the start, and the most entries that it can have.
const TABLE_BYTES: u32 = 4096;
const TABLE_ENTRIES: usize = 128;

const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const CONTINUATION: u8 = 9;

const END_STREAM: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

#[derive(Clone, Copy)]
struct Head {
    length: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

impl Head {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let &[high, middle, low, kind, flags, ref stream @ ..] = bytes.first_chunk::<FRAME_HEAD_BYTES>()?;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        Some(Self { length, kind, flags, stream: u32::from_be_bytes(*stream) & 0x7fff_ffff })
    }
}

pub(super) struct Reader {
    /// Number of the next bytes that pass unread.
    passing: usize,
    /// The beginning of a frame that is needed whole.
    held: Vec<u8>,
    /// The first frame of a header block that has not ended, and the block so far.
    block: Option<(Head, Vec<u8>)>,
    /// Number of bytes that the current block may still take, with the heads of its frames.
    room: usize,
    max_block_bytes: usize,
    newest_stream: u32,
    /// True if the client has shrunk the table for responses. The next block must confirm that, as only hyper can.
    pub(super) has_small_table: bool,
    /// Number of entries that the client has inserted into the table of headers.
    insertions: usize,
    /// Escaped targets whose placeholders are in that table, each with the number of its insertion.
    targets: VecDeque<(usize, Vec<u8>)>,
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a header block of HTTP/2 is invalid or too large")
}

impl Reader {
    pub(super) fn new(max_header_bytes: usize) -> Self {
        Self {
            passing: PREFACE.len(),
            held: Vec::new(),
            block: None,
            room: 0,
            // hyper answers 431 to a block that is somewhat too large.
            max_block_bytes: max_header_bytes.saturating_mul(2),
            newest_stream: 0,
            has_small_table: false,
            insertions: 0,
            targets: VecDeque::new(),
        }
    }

    /// Returns the bytes that take the place of `input`, or `None` if it stays as it is.
    pub(super) fn read(&mut self, input: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let mut joined = std::mem::take(&mut self.held);
        let was_holding = !joined.is_empty();
        if was_holding {
            joined.extend_from_slice(input);
        }
        let input = if was_holding { &joined } else { input };
        let mut output = Vec::new();
        // The bytes from `copied` to `position` pass unchanged, and are not in the output yet.
        let mut copied = 0;
        let mut position = 0;
        loop {
            let passed = self.passing.min(input.len() - position);
            self.passing -= passed;
            position += passed;
            let Some(head) = Head::parse(&input[position..]) else { break };
            let frame_bytes = FRAME_HEAD_BYTES + head.length;
            if head.length > MAX_PAYLOAD_BYTES {
                return Err(invalid());
            }
            if self.block.is_none() && ![HEADERS, SETTINGS].contains(&head.kind) {
                self.passing = frame_bytes;
                continue;
            }
            let Some(payload) = input.get(position + FRAME_HEAD_BYTES..position + frame_bytes) else { break };
            if self.block.is_none() && head.kind == SETTINGS {
                self.has_small_table |= payload.as_chunks().0.iter().any(shrinks_table);
            } else {
                output.extend_from_slice(&input[copied..position]);
                copied = position + frame_bytes;
                self.add_to_block(head, payload, &mut output).ok_or_else(invalid)?;
            }
            position += frame_bytes;
        }
        if !was_holding && copied == 0 && position == input.len() {
            return Ok(None);
        }
        output.extend_from_slice(&input[copied..position]);
        self.held = if was_holding && position == 0 { joined } else { input[position..].to_vec() };
        Ok(Some(output))
    }

    /// Takes a frame of a header block, and writes the block if it has ended. Returns `None` if either is invalid.
    fn add_to_block(&mut self, head: Head, mut payload: &[u8], output: &mut Vec<u8>) -> Option<()> {
        let (first, mut block) = match self.block.take() {
            Some(begun) if head.kind == CONTINUATION && head.stream == begun.0.stream => begun,
            Some(_) => return None,
            None => {
                let padding = if head.flags & PADDED == 0 { 0 } else { usize::from(*payload.split_off_first()?) };
                let priority = if head.flags & PRIORITY == 0 { 0 } else { 5 };
                payload = payload.get(priority..payload.len().checked_sub(padding)?)?;
                self.room = self.max_block_bytes;
                (head, Vec::new())
            }
        };
        self.room = self.room.checked_sub(FRAME_HEAD_BYTES + head.length)?;
        if head.flags & END_HEADERS == 0 {
            block.extend_from_slice(payload);
            self.block = Some((first, block));
            return Some(());
        }
        let whole = if block.is_empty() {
            payload
        } else {
            block.extend_from_slice(payload);
            &block
        };
        put_block(output, first.stream, first.flags & END_STREAM, &self.with_note(first.stream, whole)?);
        Some(())
    }

    fn with_note(&mut self, stream: u32, mut block: &[u8]) -> Option<Vec<u8>> {
        let mut changed = Vec::with_capacity(block.len() + 32);
        let mut target = None;
        while !block.is_empty() {
            let before = block;
            match hpack::take_field(&mut block)? {
                Field::Indexed(index) if index >= hpack::FIRST_DYNAMIC && target.is_none() => {
                    let insertion = self.insertions.checked_sub(index - hpack::FIRST_DYNAMIC)?;
                    target = self.targets.iter().find(|(own, _)| *own == insertion).map(|(_, target)| target.clone());
                }
                Field::Literal { name, value, is_inserted } => {
                    self.insertions += usize::from(is_inserted);
                    let path = if name.is_path() { Some(value.decode()?) } else { None };
                    if let Some(escaped) =
                        path.filter(|path| path.starts_with(b"/")).and_then(|path| escape_target(&path))
                    {
                        hpack::put_field(&mut changed, ":path", PLACEHOLDER, is_inserted);
                        self.remember(&escaped, is_inserted);
                        target = Some(escaped);
                        continue;
                    }
                }
                Field::Indexed(_) | Field::TableSize => {}
            }
            changed.extend_from_slice(&before[..before.len() - block.len()]);
        }
        // A later block of a stream has its trailers.
        if stream > self.newest_stream {
            self.newest_stream = stream;
            let mut note = stream.to_string().into_bytes();
            note.extend(target.unwrap_or_default());
            hpack::put_field(&mut changed, NOTE, &note, false);
        }
        Some(changed)
    }

    /// Keeps a target for as long as the client's table can have it.
    fn remember(&mut self, escaped: &[u8], is_inserted: bool) {
        self.targets.extend(is_inserted.then(|| (self.insertions, escaped.to_vec())));
        // Escaping makes a target three times as long at most.
        let mut bytes: usize = self.targets.iter().map(|(_, target)| target.len()).sum();
        while bytes > 3 * TABLE_BYTES as usize || self.targets.len() > TABLE_ENTRIES {
            bytes -= self.targets.pop_front().map_or(bytes, |(_, target)| target.len());
        }
    }
}

fn shrinks_table(setting: &[u8; 6]) -> bool {
    matches!(*setting, [0, 1, ref size @ ..] if u32::from_be_bytes(*size) < TABLE_BYTES)
}

fn put_block(output: &mut Vec<u8>, stream: u32, first_flags: u8, mut block: &[u8]) {
    let mut kind = HEADERS;
    let mut flags = first_flags;
    loop {
        let (payload, rest) = block.split_at(block.len().min(MAX_PAYLOAD_BYTES));
        output.extend_from_slice(&(payload.len() as u32).to_be_bytes()[1..]);
        output.extend([kind, if rest.is_empty() { flags | END_HEADERS } else { flags }]);
        output.extend(stream.to_be_bytes());
        output.extend_from_slice(payload);
        if rest.is_empty() {
            return;
        }
        (kind, flags, block) = (CONTINUATION, 0, rest);
    }
}

/// Removes a request's note, gives the request its target, and returns the id of its stream. A header of the same name
/// from the client comes before the note, and is removed unread.
pub(super) fn take_note(head: &mut Parts) -> Option<u32> {
    let http::header::Entry::Occupied(entry) = head.headers.entry(const { HeaderName::from_static(NOTE) }) else {
        return None;
    };
    let note = entry.iter().next_back()?.clone();
    entry.remove();
    let note = str::from_utf8(note.as_bytes()).ok()?;
    let (stream, target) = note.split_at(note.find('/').unwrap_or(note.len()));
    if !target.is_empty() {
        let mut parts = head.uri.clone().into_parts();
        parts.path_and_query = Some(target.parse().ok()?);
        head.uri = Uri::from_parts(parts).ok()?;
    }
    stream.parse().ok()
}

/// Returns the frames of an interim response. They leave the client's table of headers as it is.
pub(super) fn interim_response(stream: u32, status: StatusCode, headers: &HeaderMap) -> Vec<u8> {
    let mut block = Vec::new();
    hpack::put_field(&mut block, ":status", status.as_str().as_bytes(), false);
    for (name, value) in headers {
        hpack::put_field(&mut block, name.as_str(), value.as_bytes(), false);
    }
    let mut frames = Vec::new();
    put_block(&mut frames, stream, 0, &block);
    frames
}
