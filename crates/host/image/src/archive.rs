//! Helpers for image archives: blocking readers and writers for HTTP bodies, and the unpacking of an archive's members
//! into temporary files.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf as _, Bytes};
use futures_util::StreamExt as _;
use skep_tarball::{ExtractError, Reader};
use tokio::sync::mpsc;

use super::compress::decompress_archive;
use super::disk::Scratch;
use super::types::ByteStream;
use super::{ImageError, Result};

/// Reads a body on a blocking thread.
pub struct BodyReader {
    chunks: mpsc::Receiver<io::Result<Bytes>>,
    chunk: Bytes,
}

impl BodyReader {
    /// Must be called on the runtime. The reader is then used on a blocking thread.
    pub fn new(mut stream: ByteStream) -> Self {
        // The connection passes on one chunk at a time. Reading ahead saves a thread switch for each.
        const READ_AHEAD_CHUNKS: usize = 32;
        let (sender, chunks) = mpsc::channel(READ_AHEAD_CHUNKS);
        tokio::spawn(async move {
            let forward = async {
                while let Some(chunk) = stream.next().await
                    && sender.send(chunk).await.is_ok()
                {}
            };
            tokio::select! {
            () = forward => {}
            () = sender.closed() => {}
            }
        });
        Self { chunks, chunk: Bytes::new() }
    }
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self.chunks.blocking_recv() {
                Some(chunk) => self.chunk = chunk?,
                None => return Ok(0),
            }
        }
        // A full buffer means fewer and larger writes for the caller.
        let mut filled = 0;
        loop {
            let length = self.chunk.len().min(buffer.len() - filled);
            self.chunk.copy_to_slice(&mut buffer[filled..][..length]);
            filled += length;
            match (filled < buffer.len()).then(|| self.chunks.try_recv()) {
                Some(Ok(chunk)) => self.chunk = chunk?,
                Some(Err(_)) | None => return Ok(filled),
            }
        }
    }
}

/// Writes a body from a blocking thread. Fails once nobody reads the body any more.
pub struct BodyWriter {
    sender: mpsc::Sender<io::Result<Bytes>>,
    pending: Vec<u8>,
}

const CHUNK_BYTES: usize = 256 * 1024;
const CHUNKS_AHEAD: usize = 4;

impl BodyWriter {
    pub fn channel() -> (Self, ByteStream) {
        let (sender, receiver) = mpsc::channel(CHUNKS_AHEAD);
        let stream = Box::pin(tokio_stream::wrappers::ReceiverStream::new(receiver));
        (Self { sender, pending: Vec::with_capacity(CHUNK_BYTES) }, stream)
    }

    /// Ends the body with an error, so that the reader does not take it for complete.
    pub fn fail(self, error: &ImageError) {
        let _ = self.sender.blocking_send(Err(io::Error::other(error.sentence())));
    }
}

impl Write for BodyWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.pending.extend_from_slice(bytes);
        if self.pending.len() >= CHUNK_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let chunk = std::mem::replace(&mut self.pending, Vec::with_capacity(CHUNK_BYTES));
        self.sender.blocking_send(Ok(chunk.into())).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

/// Files of an archive in a scratch directory. They are named by numbers, because an archive's names cannot be trusted
/// as paths.
pub(super) struct Members {
    scratch: Scratch,
    files: BTreeMap<String, PathBuf>,
    /// Before version 25, `docker save` wrote a layer of several images only once, and symlinks to it.
    links: BTreeMap<String, String>,
    /// The sum of what [`Self::bytes`] has returned.
    read_bytes: AtomicU64,
}

impl Members {
    pub(super) fn read(input: impl Read + Send, scratch: Scratch) -> Result<Self> {
        let broken = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof => ImageError::Invalid("the archive cannot be read: unexpected EOF".into()),
            _ => ImageError::Invalid(format!("the archive cannot be read: {error}")),
        };
        let mut members =
            Self { scratch, files: BTreeMap::new(), links: BTreeMap::new(), read_bytes: AtomicU64::new(0) };
        let mut archive = Reader::new(decompress_archive(input).map_err(broken)?);
        for index in 0_u64.. {
            let Some(member) = archive.next_member().map_err(broken)? else { break };
            let name = clean("", &String::from_utf8_lossy(&member.name));
            if member.kind.is_symlink() || member.kind.is_hard_link() {
                let from = if member.kind.is_symlink() { parent(&name) } else { "" };
                let target = clean(from, &String::from_utf8_lossy(&member.target));
                members.links.insert(name, target);
            } else if member.kind.is_file() {
                let path = members.scratch.join(index.to_string());
                let file = File::create(&path).map_err(ImageError::io("create", &path))?;
                archive.extract(file).map_err(|error| match error {
                    ExtractError::Read(error) => broken(error),
                    ExtractError::Write(error) => ImageError::io("write", &path)(error),
                })?;
                members.files.insert(name, path);
            }
        }
        Ok(members)
    }

    pub(super) fn file(&self, name: &str) -> Option<&PathBuf> {
        const MAX_LINKS: usize = 8;
        let mut name = clean("", name);
        for _ in 0..MAX_LINKS {
            if let Some(path) = self.files.get(&name) {
                return Some(path);
            }
            name = self.links.get(&name)?.clone();
        }
        None
    }

    pub(super) fn need(&self, name: &str) -> Result<&PathBuf> {
        self.file(name).ok_or_else(|| ImageError::Invalid(format!("invalid archive: it has no {name}")))
    }

    /// Returns the contents of a small file.
    pub(super) fn bytes(&self, name: &str) -> Result<Vec<u8>> {
        const MAX_BYTES: u64 = 16 * 1024 * 1024;
        const MAX_TOTAL_MIB: u64 = 128;
        let path = self.need(name)?;
        let size = std::fs::metadata(path).map_err(ImageError::io("read", path))?.len();
        if size > MAX_BYTES {
            return Err(ImageError::Invalid(format!("invalid archive: {name} is too large ({size} bytes)")));
        }
        // Many entries may name the same file.
        if self.read_bytes.fetch_add(size, Ordering::Relaxed) + size > MAX_TOTAL_MIB << 20 {
            let text = format!("invalid archive: its manifests and configs take more than {MAX_TOTAL_MIB} MiB");
            return Err(ImageError::Invalid(text));
        }
        std::fs::read(path).map_err(ImageError::io("read", path))
    }

    pub(super) fn json<T: serde::de::DeserializeOwned>(&self, name: &str) -> Result<T> {
        serde_json::from_slice(&self.bytes(name)?)
            .map_err(|error| ImageError::Invalid(format!("invalid archive: {name} cannot be read: {error}")))
    }
}

fn parent(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(parent, _)| parent)
}

fn clean(base: &str, name: &str) -> String {
    let mut components: Vec<&str> = base.split('/').filter(|c| !c.is_empty()).collect();
    for component in name.split('/') {
        match component {
            "" | "." => {}
            ".." => drop(components.pop()),
            component => components.push(component),
        }
    }
    components.join("/")
}
