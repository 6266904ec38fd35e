//! Framing of the messages between the sender and the receiver of a folder copy: four bytes of length, then one message
//! in MessagePack.

use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

pub(crate) const MAX_FRAME_BYTES: usize = 2 << 20;
const HEADER_BYTES: usize = 4;
/// Size of reads and writes on the stream: few system calls, and small enough to stay in the CPU's cache.
const TRANSFER_BYTES: usize = 256 << 10;
/// Limit of a message's nesting, which the decoder follows by recursion.
const MAX_DEPTH: usize = 16;

/// The caller's stream as a trait object, so that this crate's code is not compiled again in the caller's.
pub(crate) trait Stream: Read + Write {}

impl<S: Read + Write> Stream for S {}

pub(crate) struct Wire<'s> {
    stream: &'s mut dyn Stream,
    output: Vec<u8>,
    input: Vec<u8>,
    /// Part of `input` that has arrived and is not decoded yet.
    unread: std::ops::Range<usize>,
    sent: u64,
    received: u64,
}

impl<'s> Wire<'s> {
    pub(crate) fn new(stream: &'s mut dyn Stream) -> Self {
        let input = vec![0; HEADER_BYTES + MAX_FRAME_BYTES];
        Wire { stream, output: Vec::new(), input, unread: 0..0, sent: 0, received: 0 }
    }

    /// Returns the size of all messages that were sent.
    pub(crate) fn sent(&self) -> u64 {
        self.sent
    }

    /// Returns the size of all messages that were received.
    pub(crate) fn received(&self) -> u64 {
        self.received
    }

    /// Queues a message. It leaves when the buffer is full, or with the next `flush` or `receive`.
    pub(crate) fn send(&mut self, message: &impl Serialize) -> Result<()> {
        let header = self.output.len();
        let body = header + HEADER_BYTES;
        self.output.extend_from_slice(&[0; HEADER_BYTES]);
        let encoded = rmp_serde::encode::write(&mut self.output, message);
        let length = self.output.len() - body;
        if encoded.is_err() || length > MAX_FRAME_BYTES {
            self.output.truncate(header);
            return Err(Error::Connection(io::Error::other("a message does not fit into a frame")));
        }
        self.output[header..body].copy_from_slice(&(length as u32).to_be_bytes());
        self.sent += length as u64;
        if self.output.len() >= TRANSFER_BYTES { self.flush() } else { Ok(()) }
    }

    pub(crate) fn flush(&mut self) -> Result<()> {
        if self.output.is_empty() {
            return Ok(());
        }
        let written = self.stream.write_all(&self.output).and_then(|()| self.stream.flush());
        self.output.clear();
        written.map_err(Error::Connection)
    }

    /// Waits for the next message, and returns true if the stream ends before its first byte.
    pub(crate) fn has_ended(&mut self) -> Result<bool> {
        self.flush()?;
        match self.fill(1) {
            Ok(()) => Ok(false),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(true),
            Err(error) => Err(Error::Connection(error)),
        }
    }

    pub(crate) fn receive<'a, T: Deserialize<'a>>(&'a mut self) -> Result<T> {
        self.flush()?;
        self.fill(HEADER_BYTES).map_err(Error::Connection)?;
        let mut header = [0; HEADER_BYTES];
        header.copy_from_slice(&self.input[self.unread.start..][..HEADER_BYTES]);
        let length = u32::from_be_bytes(header) as usize;
        if length > MAX_FRAME_BYTES {
            return Err(Error::Protocol(format!("a frame of {length} bytes; the limit is {MAX_FRAME_BYTES}")));
        }
        self.fill(HEADER_BYTES + length).map_err(Error::Connection)?;
        let body = self.unread.start + HEADER_BYTES;
        self.unread.start = body + length;
        self.received += length as u64;
        let mut decoder = rmp_serde::Deserializer::from_read_ref(&self.input[body..body + length]);
        decoder.set_max_depth(MAX_DEPTH);
        // The decoder's text is left out: it quotes the input, at any length.
        T::deserialize(&mut decoder).map_err(|_| Error::protocol("a frame that cannot be decoded"))
    }

    /// Reads until `wanted` bytes are unread.
    fn fill(&mut self, wanted: usize) -> io::Result<()> {
        if self.unread.len() >= wanted {
            return Ok(());
        }
        self.input.copy_within(self.unread.clone(), 0);
        self.unread = 0..self.unread.len();
        let window = wanted.max(TRANSFER_BYTES);
        while self.unread.end < wanted {
            match self.stream.read(&mut self.input[self.unread.end..window]) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => self.unread.end += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
