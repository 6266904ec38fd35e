//! Receives one image layer from another host, which is not trusted.
//!
//! The data is written to a temporary file, and its digest is checked before anything is unpacked. If that file would
//! make the disk nearly full, the file is deleted and the rest of the data is only hashed. If the digest then proves
//! right, space is freed for the layer, and the layer is requested again.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::path::PathBuf;

use skep_model::nodes::disk::Mark;
use skep_model::size::format_bytes;
use skep_os::sync::EarlyWriteback;
use skep_os::try_blocking;

use crate::archive::BodyReader;
use crate::compress::{Compression, HashReader, decompress};
use crate::disk::Scratch;
use crate::error::ImageError;
use crate::id::{DiffId, Digest};
use crate::layer::{Source, digest_of};
use crate::peers::LayerSource;
use crate::store::{ImageStore, Lease};
use crate::{Result, boxed};

const BLOB: &str = "blob";
const BYTES_PER_SPACE_CHECK: usize = 128 * 1024;

/// Limit of unchecked data on disk.
#[derive(Clone, Copy)]
struct Allowance {
    bytes: u64,
    /// Free space that must remain.
    floor: Mark,
}

/// A layer whose data had the right digest.
struct Checked {
    /// Directory with the data as it was sent; `None` if that exceeded the allowance.
    spool: Option<Scratch>,
    sent_bytes: u64,
    tar_bytes: u64,
}

impl ImageStore {
    /// Fetches a layer unless it is here. `blob` is its digest in a registry, if it has one.
    #[boxed]
    pub async fn receive_layer(&self, id: &DiffId, blob: Option<Digest>, from: &dyn LayerSource) -> Result<Lease> {
        let lease = self.lease(std::slice::from_ref(id));
        let lock = self.inner.registries.lock(&format!("layer {id}"));
        let _alone = lock.lock().await;
        if self.inner.layers.get(id).is_some() {
            return Ok(lease);
        }
        let unchecked_bytes = if from.is_shunned() { 0 } else { u64::MAX };
        let mut checked = self.transfer(id, from, Allowance { bytes: unchecked_bytes, floor: Mark::Pressure }).await?;
        // The store keeps a compressed copy beside the files.
        let stored_bytes = checked.tar_bytes.saturating_add(checked.sent_bytes);
        if checked.spool.is_none() {
            self.ensure_room(id.short(), stored_bytes.saturating_add(checked.sent_bytes)).await?;
            checked = self.transfer(id, from, Allowance { bytes: checked.sent_bytes, floor: Mark::Reserve }).await?;
        }
        self.ensure_room(id.short(), stored_bytes).await?;
        let (store, id) = (self.clone(), id.clone());
        try_blocking(move || store.unpack_checked(id, blob, checked)).await?;
        Ok(lease)
    }

    async fn transfer(&self, id: &DiffId, from: &dyn LayerSource, allowance: Allowance) -> Result<Checked> {
        let data = BodyReader::new(from.layer(id).await.map_err(ImageError::io("receive", id.as_str()))?);
        let (store, id) = (self.clone(), id.clone());
        try_blocking(move || store.check_layer(&id, data, allowance)).await
    }

    fn check_layer(&self, id: &DiffId, data: BodyReader, allowance: Allowance) -> Result<Checked> {
        let space = self.space();
        // Nothing larger than the disk is read, so that endless data ends.
        let limit = if space.size == 0 { u64::MAX } else { space.size };
        // On a full disk these fail, and the layer is only hashed.
        let scratch = self.inner.layers.scratch().ok();
        let path = scratch.as_ref().map(|scratch| scratch.join(BLOB));
        let file = path.and_then(|path| Some((EarlyWriteback::new(File::create(&path).ok()?), path)));
        let mut spool = Spool { store: self, input: data.take(limit), file, allowance, sent_bytes: 0, broken: None };
        let hashed = decompress(&mut spool).and_then(|(_, tar)| HashReader::new(tar.take(limit)).finish());
        if let Some(error) = spool.broken {
            return Err(ImageError::io("receive", id.as_str())(error));
        }
        let wrong = |why: String| ImageError::WrongLayer { layer: id.short().to_owned(), why };
        let oversized = || ImageError::OversizedLayer { layer: id.short().to_owned(), disk: format_bytes(limit) };
        match hashed {
            Ok((actual, tar_bytes)) if actual == *id => {
                Ok(Checked { spool: spool.file.and(scratch), sent_bytes: spool.sent_bytes, tar_bytes })
            }
            _ if spool.sent_bytes >= limit => Err(oversized()),
            Ok((_, tar_bytes)) if tar_bytes >= limit => Err(oversized()),
            Ok((actual, _)) => Err(wrong(format!("its digest is {actual}"))),
            Err(error) => Err(wrong(error.to_string())),
        }
    }

    fn unpack_checked(&self, id: DiffId, blob: Option<Digest>, checked: Checked) -> Result<()> {
        let Checked { spool, sent_bytes, tar_bytes } = checked;
        let spool = spool.ok_or_else(|| self.no_room(id.short(), sent_bytes))?;
        let layers = &self.inner.layers;
        let file = &spool.join(BLOB);
        let sent = File::open(file).map_err(ImageError::io("open", file))?;
        let (compression, tar) = decompress(sent).map_err(ImageError::io("read", file))?;
        let tar = BufReader::with_capacity(BYTES_PER_SPACE_CHECK, AboveReserve { store: self, tar });
        // zstd adds less than this to data that it cannot compress. More is padding, which must not stay on the disk.
        let is_compact = sent_bytes.saturating_sub(tar_bytes) <= tar_bytes / 100;
        let source = match blob {
            // A registry's blob is kept as it is, so that a push of the image has the same digest.
            Some(digest) if digest_of(file)?.0 == digest => {
                Source::Blob { compression, digest, size_bytes: sent_bytes }
            }
            _ if compression == Compression::Zstd && is_compact => Source::Kept,
            _ => {
                let (actual, ()) = layers.register_new(tar, |_| ())?;
                let mismatch = ImageError::DiffIdMismatch { expected: id.to_string(), actual: actual.to_string() };
                return if actual == id { Ok(()) } else { Err(mismatch) };
            }
        };
        layers.register_checked(tar, file, id, tar_bytes, source)
    }
}

/// Copies what is read through it into a file, and deletes the file when it would exceed the allowance.
struct Spool<'a> {
    store: &'a ImageStore,
    input: io::Take<BodyReader>,
    file: Option<(EarlyWriteback, PathBuf)>,
    allowance: Allowance,
    sent_bytes: u64,
    /// Failure of the connection, which says nothing about the sender's honesty.
    broken: Option<io::Error>,
}

impl Read for Spool<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer).map_err(|error| {
            self.broken = Some(error);
            io::Error::from(io::ErrorKind::BrokenPipe)
        })?;
        self.sent_bytes += count as u64;
        if let Some((file, path)) = &mut self.file {
            let is_allowed = self.sent_bytes <= self.allowance.bytes
                && !self.store.space().falls_below(self.allowance.floor, count as u64);
            if !is_allowed || file.write_all(&buffer[..count]).is_err() {
                let _ = fs::remove_file(path);
                self.file = None;
            }
        }
        Ok(count)
    }
}

/// Fails when the disk reaches its reserve. Small files take more room than their tar, and other layers arrive, too.
struct AboveReserve<'a, R> {
    store: &'a ImageStore,
    tar: R,
}

impl<R: Read> Read for AboveReserve<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.tar.read(buffer)?;
        if self.store.space().falls_below(Mark::Reserve, count as u64) {
            return Err(rustix::io::Errno::NOSPC.into());
        }
        Ok(count)
    }
}
