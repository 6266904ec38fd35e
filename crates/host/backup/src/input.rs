//! Reads the input that the daemon sends to a running backup job.
//!
//! The input is either messages about the freezing of the containers that write to the volume, or the output of a
//! command such as a database dump.
//!
//! A separate thread reads the input, so that a job can still fail and remove its repository lock while it waits for
//! input.

use std::io::{self, Read};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};

use bytes::{Buf, Bytes};

use crate::error::{Error, ErrorKind, Result};
use crate::job::Signal;
use crate::watch::{CHECK_PERIOD, Watch};

const CHUNK_BYTES: usize = 64 << 10;
const QUEUED_CHUNKS: usize = 4;
const MAX_SIGNAL_BYTES: usize = 256;

pub(crate) struct Input {
    chunks: Receiver<Bytes>,
    current: Bytes,
    watch: Watch,
}

impl Input {
    pub(crate) fn new(mut source: Box<dyn Read + Send>, watch: &Watch) -> Self {
        let (sender, chunks) = mpsc::sync_channel(QUEUED_CHUNKS);
        std::thread::spawn(move || {
            let mut buffer = vec![0; CHUNK_BYTES];
            loop {
                match source.read(&mut buffer) {
                    Ok(length @ 1..) if sender.send(Bytes::copy_from_slice(&buffer[..length])).is_ok() => {}
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    _ => return,
                }
            }
        });
        Self { chunks, current: Bytes::new(), watch: watch.clone() }
    }

    /// Waits for the next line. The wait is no stall: the other hosts of a run may need hours to prepare.
    pub(crate) fn signal(&mut self) -> Result<Signal> {
        let mut line = Vec::new();
        while !line.ends_with(b"\n") && line.len() < MAX_SIGNAL_BYTES && self.fill(Watch::step)? {
            line.push(self.current.get_u8());
        }
        serde_json::from_slice(&line).map_err(|_| Error::new(ErrorKind::Pause, "the daemon did not confirm the pause"))
    }

    /// Returns true if input has arrived that was not read yet.
    pub(crate) fn has_more(&mut self) -> bool {
        if self.current.is_empty() {
            self.current = self.chunks.try_recv().unwrap_or_default();
        }
        !self.current.is_empty()
    }

    /// Waits until `current` has data, and returns false at the end of the input.
    fn fill(&mut self, meanwhile: fn(&Watch) -> Result<()>) -> Result<bool> {
        while self.current.is_empty() {
            meanwhile(&self.watch)?;
            match self.chunks.recv_timeout(CHECK_PERIOD) {
                Ok(chunk) => self.current = chunk,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(false),
            }
        }
        Ok(true)
    }
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.fill(Watch::check).map_err(io::Error::other)?;
        let length = buffer.len().min(self.current.len());
        self.current.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
