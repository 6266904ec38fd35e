//! Moves a container's output from its pipe to its log through a spool file, so that nothing is lost if the daemon is
//! killed in between.
//!
//! Output must never exist only in the daemon's memory. `splice` moves bytes from the pipe into the spool file inside
//! the kernel, where a kill cannot interrupt the move. The daemon copies the bytes from the spool file to the log. Then
//! it marks them as done, with a single write to the spool file's header.
//!
//! A kill can interrupt the write to the log, so the header also records the log's size before that write. If a new
//! daemon finds unfinished lines in the spool file, it truncates the log to that size and writes the lines again. A
//! crash of the host loses the spool file, but also ends the container.
//!
//! ```text
//!   pipe --splice--> | header: log size, begin | done … | begin: half a line, new bytes | --> log
//! ```

use std::fs::{File, OpenOptions};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::FallocateFlags;
use rustix::pipe::SpliceFlags;
use skep_model::Timestamp;

use super::LogWriter;
use crate::container::StdStream;

const HEADER: u64 = 16;
/// Bytes per `splice`.
const BATCH: usize = 64 * 1024;
/// Space that is no longer needed is released in steps of this size.
const RELEASE_STEP: u64 = 1 << 20;

#[derive(Debug)]
pub(crate) struct Spool {
    file: File,
    stream: StdStream,
    /// Range of the bytes that are not in the log yet.
    begin: u64,
    end: u64,
    released: u64,
}

impl Spool {
    /// Opens or creates the spool, and writes what a killed daemon has left in it to the log.
    pub(crate) fn open(path: &Path, stream: StdStream, log: &mut LogWriter, now: Timestamp) -> std::io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut header = [0; HEADER as usize];
        let size = file.metadata()?.len();
        let known = size >= HEADER && file.read_exact_at(&mut header, 0).is_ok();
        let number = |bytes: &[u8]| bytes.iter().rev().fold(0u64, |n, b| n << 8 | u64::from(*b));
        let begin = if known { number(&header[8..]).max(HEADER) } else { HEADER };
        let mut spool = Self { file, stream, begin, end: size.max(begin), released: begin };
        let mut left = vec![0; usize::try_from(spool.end - begin).unwrap_or(0)];
        spool.file.read_exact_at(&mut left, begin)?;
        if super::writer::has_complete(&left) {
            // The daemon was killed while writing the log, which may have none, some or all of the lines. They are
            // written again from there.
            log.rewind(number(&header[..8]))?;
        }
        log.write(stream, &left, now)?;
        spool.advance(log)?;
        Ok(spool)
    }

    /// Moves the pipe's contents into the log, and calls `inspect` with the new bytes. Returns `None` at the end of the
    /// pipe.
    pub(crate) fn take<T>(
        &mut self,
        pipe: impl AsFd,
        log: &mut LogWriter,
        now: Timestamp,
        inspect: impl FnOnce(&[u8]) -> T,
    ) -> std::io::Result<Option<T>> {
        thread_local!(static BUFFER: std::cell::RefCell<Vec<u8>> = std::cell::RefCell::new(vec![0; BATCH]));
        // The log's size is written before the bytes arrive, so that the file never has new bytes with an old size.
        log.rotate_if_full()?;
        self.write_header(log.size())?;
        let mut offset = self.end;
        let flags = SpliceFlags::NONBLOCK;
        let taken = rustix::pipe::splice(pipe, None, &self.file, Some(&mut offset), BATCH, flags)?;
        if taken == 0 {
            return Ok(None);
        }
        BUFFER.with_borrow_mut(|buffer| {
            let new = &mut buffer[..taken];
            self.file.read_exact_at(new, self.end)?;
            self.end += taken as u64;
            // A full disk costs log lines. It must not stop the container, which has to wait when its pipe is full.
            if let Err(error) = log.write(self.stream, new, now).and_then(|()| self.advance(log)) {
                tracing::warn!(%error, "could not write the log of a container");
            }
            Ok(Some(inspect(new)))
        })
    }

    /// Keeps only the half line that the log is still waiting for.
    fn advance(&mut self, log: &LogWriter) -> std::io::Result<()> {
        let waiting = log.waiting(self.stream) as u64;
        self.begin = self.end.saturating_sub(waiting).max(HEADER);
        self.write_header(log.size())?;
        if self.begin - self.released >= RELEASE_STEP {
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            let from = self.released;
            if rustix::fs::fallocate(&self.file, flags, from, self.begin - from).is_ok() {
                self.released = self.begin;
            }
        }
        Ok(())
    }

    fn write_header(&self, log_size: u64) -> std::io::Result<()> {
        let mut header = [0; HEADER as usize];
        header[..8].copy_from_slice(&log_size.to_le_bytes());
        header[8..].copy_from_slice(&self.begin.to_le_bytes());
        // A single write within one page: a kill leaves the old or the new header.
        self.file.write_all_at(&header, 0)
    }
}
