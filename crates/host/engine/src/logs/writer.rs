//! Writing of a container's log, with rotation.
//!
//! Writes go to the page cache and are not synced. A crash of the daemon loses nothing; a crash of the host may lose as
//! much as with Docker.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skep_model::Timestamp;

use super::encoder::Encoder;
use super::remote::{Backlog, Remote};
use super::{MAX_LINE, Rotation};
use crate::container::StdStream;

#[derive(Debug)]
pub(crate) struct LogWriter {
    path: PathBuf,
    /// `None` if lines are only sent elsewhere.
    file: Option<File>,
    remote: Option<Remote>,
    size: u64,
    rotation: Rotation,
    attributes: BTreeMap<String, String>,
    /// Compression of the last full file, in the background.
    compression: CompressionThread,
    stdout: Pending,
    stderr: Pending,
    /// Buffer that is reused for every record.
    scratch: Vec<u8>,
}

/// Beginning of a line whose end has not arrived. The spool has it, too, in case the daemon is killed.
type Pending = Vec<u8>;

impl LogWriter {
    pub(crate) fn open(path: &Path, rotation: Rotation) -> std::io::Result<Self> {
        let file = append(path)?;
        let size = file.metadata()?.len();
        Ok(Self { file: Some(file), size, rotation, ..Self::without_file(path) })
    }

    pub(crate) fn without_file(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            file: None,
            remote: None,
            size: 0,
            rotation: Rotation { max_bytes: None, max_files: 1, compress: false },
            attributes: BTreeMap::new(),
            compression: CompressionThread(None),
            stdout: Pending::new(),
            stderr: Pending::new(),
            scratch: Vec::new(),
        }
    }

    /// Also sends every line to this log.
    pub(crate) fn with_remote(mut self, remote: Option<Remote>) -> Self {
        self.remote = remote;
        self
    }

    /// Backlog that output has to wait for.
    pub(crate) fn backlog(&self) -> Option<Arc<Backlog>> {
        self.remote.as_ref().and_then(Remote::backlog)
    }

    /// Adds attributes to every line.
    pub(crate) fn with_attributes(mut self, attributes: BTreeMap<String, String>) -> Self {
        self.attributes = attributes;
        self
    }

    /// Size of the present file in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Bytes of an incomplete line that are waiting for the rest.
    pub(crate) fn waiting(&self, stream: StdStream) -> usize {
        if stream == StdStream::Stderr { self.stderr.len() } else { self.stdout.len() }
    }

    /// Takes output as it comes from the pipe, and writes the complete lines.
    pub(crate) fn write(&mut self, stream: StdStream, data: &[u8], now: Timestamp) -> std::io::Result<()> {
        let mut batch = std::mem::take(&mut self.scratch);
        let pending = if stream == StdStream::Stderr { &mut self.stderr } else { &mut self.stdout };
        let encoder = Encoder::new(stream, &self.attributes, now);
        split(pending, data, |line| {
            encoder.append(&mut batch, line);
            if let Some(remote) = &mut self.remote {
                remote.queue(stream, line, now);
            }
        });
        let result = if batch.is_empty() { Ok(()) } else { self.append(&batch) };
        batch.clear();
        batch.shrink_to(4 * MAX_LINE);
        self.scratch = batch;
        result
    }

    /// Removes everything that was written after the file had `size` bytes.
    pub(crate) fn rewind(&mut self, size: u64) -> std::io::Result<()> {
        if size < self.size {
            if let Some(file) = &self.file {
                file.set_len(size)?;
            }
            self.size = size;
        }
        Ok(())
    }

    /// Writes the rest of a stream that has ended, which is a line without a newline.
    pub(crate) fn finish(&mut self, stream: StdStream, now: Timestamp) -> std::io::Result<()> {
        let pending = std::mem::take(self.pending(stream));
        if pending.is_empty() {
            return Ok(());
        }
        let mut batch = Vec::new();
        Encoder::new(stream, &self.attributes, now).append(&mut batch, &pending);
        if let Some(remote) = &mut self.remote {
            remote.queue(stream, &pending, now);
        }
        self.append(&batch)
    }

    fn pending(&mut self, stream: StdStream) -> &mut Pending {
        if stream == StdStream::Stderr { &mut self.stderr } else { &mut self.stdout }
    }

    fn append(&mut self, batch: &[u8]) -> std::io::Result<()> {
        self.rotate_if_full()?;
        let Some(file) = &mut self.file else { return Ok(()) };
        file.write_all(batch)?;
        self.size += batch.len() as u64;
        Ok(())
    }

    /// As in moby, the file is rotated before a record if it has reached its limit.
    pub(crate) fn rotate_if_full(&mut self) -> std::io::Result<()> {
        if self.rotation.max_bytes.is_some_and(|max| self.size >= max) { self.rotate() } else { Ok(()) }
    }

    fn rotate(&mut self) -> std::io::Result<()> {
        self.compression.end();
        let path = &self.path;
        for n in (1..self.rotation.max_files.saturating_sub(1)).rev() {
            for (from, to) in
                [(numbered(path, n), numbered(path, n + 1)), (compressed(path, n), compressed(path, n + 1))]
            {
                if std::fs::rename(from, &to).is_err() {
                    // The other form of the previous file, which is removed.
                    let _ = std::fs::remove_file(to);
                }
            }
        }
        if self.rotation.max_files > 1 {
            std::fs::rename(path, numbered(path, 1))?;
            let _ = std::fs::remove_file(compressed(path, 1));
        } else {
            std::fs::remove_file(path)?;
        }
        self.file = Some(append(path)?);
        self.size = 0;
        if self.rotation.compress {
            let path = path.clone();
            self.compression.0 = Some(std::thread::spawn(move || {
                if let Err(error) = compress(&path) {
                    tracing::warn!(%error, log = %path.display(), "could not compress a full log file");
                }
            }));
        }
        Ok(())
    }
}

#[derive(Debug)]
struct CompressionThread(Option<std::thread::JoinHandle<()>>);

impl CompressionThread {
    fn end(&mut self) {
        if let Some(thread) = self.0.take() {
            let _ = thread.join();
        }
    }
}

impl Drop for CompressionThread {
    /// Waits, because the next writer renames the file that is being compressed.
    fn drop(&mut self) {
        self.end();
    }
}

/// Compresses `x.log.1` to `x.log.1.gz`.
fn compress(log: &Path) -> std::io::Result<()> {
    let (plain, packed) = (numbered(log, 1), compressed(log, 1));
    let partial = packed.with_extension("part");
    let mut to = flate2::write::GzEncoder::new(create(&partial)?, flate2::Compression::default());
    std::io::copy(&mut File::open(&plain)?, &mut to)?;
    to.finish()?;
    std::fs::rename(partial, packed)?;
    std::fs::remove_file(plain)
}

fn create(path: &Path) -> std::io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;
    OpenOptions::new().create(true).write(true).truncate(true).mode(0o640).open(path)
}

/// Path of the `n`th full file, counted from the newest.
pub(super) fn numbered(log: &Path, n: usize) -> PathBuf {
    let mut name = log.as_os_str().to_owned();
    name.push(format!(".{n}"));
    PathBuf::from(name)
}

pub(super) fn compressed(log: &Path, n: usize) -> PathBuf {
    let mut name = numbered(log, n).into_os_string();
    name.push(".gz");
    PathBuf::from(name)
}

/// Returns whether [`LogWriter::write`] would write any of it.
pub(crate) fn has_complete(data: &[u8]) -> bool {
    data.len() >= MAX_LINE || data.contains(&b'\n')
}

/// Appends new data to the waiting line, and passes on what is complete: lines, and parts of lines that are too long to
/// wait for.
fn split(pending: &mut Vec<u8>, data: &[u8], mut give: impl FnMut(&[u8])) {
    let mut rest = data;
    while let Some(end) = memchr::memchr(b'\n', rest) {
        let (line, after) = rest.split_at(end + 1);
        rest = after;
        if pending.is_empty() {
            pieces(line, &mut give);
        } else {
            pending.extend_from_slice(line);
            pieces(pending, &mut give);
            pending.clear();
        }
    }
    pending.extend_from_slice(rest);
    while pending.len() >= MAX_LINE {
        let cut = character_boundary(pending, MAX_LINE);
        give(&pending[..cut]);
        pending.drain(..cut);
    }
}

fn pieces(mut line: &[u8], give: &mut impl FnMut(&[u8])) {
    while line.len() > MAX_LINE {
        let (piece, rest) = line.split_at(character_boundary(line, MAX_LINE));
        give(piece);
        line = rest;
    }
    give(line);
}

fn append(path: &Path) -> std::io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;
    OpenOptions::new().create(true).append(true).mode(0o640).open(path)
}

/// Position near `limit` that does not split a UTF-8 character.
fn character_boundary(bytes: &[u8], limit: usize) -> usize {
    (limit.saturating_sub(3)..=limit)
        .rev()
        .find(|cut| bytes.get(*cut).is_none_or(|b| b & 0xc0 != 0x80))
        .unwrap_or(limit)
}
