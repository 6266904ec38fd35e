//! Layers on disk: `layers/<diff id>/{diff,blob,layer.json}`, created in `layers/tmp` and then renamed.
//!
//! A layer's directory is created only after the layer's tar has been verified against the diff id, which is the tar's
//! digest. [`durability`] makes sure that a layer's files still match that digest after a power failure. This module
//! does not know who uses a layer.

mod compare;
mod durability;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use serde::{Deserialize, Serialize};
use skep_os::file::{Durability, put_in_place, write};
use skep_os::locked;
use skep_os::sync::start_writeback;

use self::durability::Unsynced;
use super::ImageError;
use super::compress::{
    Compression, HashReader, HashWriter, decompress, decompress_archive, read_and_compress, write_and_compress,
};
use super::disk::Scratch;
use super::id::{DiffId, Digest};
use super::{pack, unpack};

/// Content of `layer.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Layer {
    pub(super) diff_id: DiffId,
    /// Total size of its files, which Docker calls the layer's size.
    pub(super) size_bytes: u64,
    pub(super) tar_bytes: u64,
    pub(super) source: Source,
    /// The boot during which it was unpacked. Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    boot: Option<String>,
}

/// Source from which the layer's exact tar can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Source {
    /// Blob from a registry or an archive, or one that was pushed. Registries know it by this digest.
    Blob { compression: Compression, digest: Digest, size_bytes: u64 },
    /// A tar that a host has compressed to save space. No registry knows these bytes.
    Kept,
    /// A single file in the layer's directory, from which the tar is created (`pack::single_file`).
    SingleFile { name: String },
}

#[derive(Debug)]
pub(super) struct Layers {
    root: PathBuf,
    /// Id of this boot.
    boot: String,
    known: Mutex<BTreeMap<DiffId, Arc<Layer>>>,
    unsynced: Unsynced,
}

/// Data of a new layer: a file in a scratch directory.
pub(super) struct Incoming<'a> {
    pub(super) file: &'a Path,
    /// Digest and size of the file, if known. The file is then stored unchanged.
    pub(super) digest: Option<(Digest, u64)>,
    pub(super) diff_id: Option<DiffId>,
}

impl Layers {
    pub(super) fn open(root: PathBuf, boot: String) -> Result<Self, ImageError> {
        fs::create_dir_all(&root).map_err(ImageError::io("create", &root))?;
        let layers = Self { root, boot, known: Mutex::default(), unsynced: Unsynced::default() };
        skep_os::file::empty_directory(&layers.scratch_root())
            .map_err(ImageError::io("empty", layers.scratch_root()))?;
        let mut known = BTreeMap::new();
        for entry in fs::read_dir(&layers.root).map_err(ImageError::io("read", &layers.root))? {
            let entry = entry.map_err(ImageError::io("read", &layers.root))?;
            let Some(diff_id) =
                entry.file_name().to_str().and_then(|name| format!("sha256:{name}").parse::<DiffId>().ok())
            else {
                continue;
            };
            match read_description(&entry.path()).filter(|layer| layer.diff_id == diff_id) {
                Some(layer) => {
                    known.insert(diff_id, Arc::new(layer));
                }
                None => {
                    tracing::warn!(layer = %diff_id, "removed a layer whose description could not be read");
                    layers.discard(&diff_id)?;
                }
            }
        }
        *layers.known() = known;
        layers.recover();
        Ok(layers)
    }

    pub(super) fn scratch_root(&self) -> PathBuf {
        self.root.join("tmp")
    }

    pub(super) fn scratch(&self) -> Result<Scratch, ImageError> {
        Scratch::new(&self.scratch_root())
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<DiffId, Arc<Layer>>> {
        locked(&self.known)
    }

    pub(super) fn get(&self, diff_id: &DiffId) -> Option<Arc<Layer>> {
        self.known().get(diff_id).cloned()
    }

    pub(super) fn need(&self, diff_id: &DiffId) -> Result<Arc<Layer>, ImageError> {
        self.get(diff_id).ok_or_else(|| {
            ImageError::Internal(format!("layer {diff_id} is missing: pull, load or build its image again"))
        })
    }

    pub(super) fn ids(&self) -> Vec<DiffId> {
        self.known().keys().cloned().collect()
    }

    /// Returns the total size of all layers.
    pub(super) fn total_bytes(&self) -> u64 {
        self.known().values().map(|layer| layer.size_bytes).sum()
    }

    fn dir(&self, diff_id: &DiffId) -> PathBuf {
        self.root.join(diff_id.hex())
    }

    pub(super) fn diff_dir(&self, diff_id: &DiffId) -> PathBuf {
        self.dir(diff_id).join("diff")
    }

    pub(super) fn blob_path(&self, diff_id: &DiffId) -> PathBuf {
        self.dir(diff_id).join("blob")
    }

    /// Returns the path of an empty file that keeps the layer for the build cache, also through a restart.
    pub(super) fn pin_path(&self, diff_id: &DiffId) -> PathBuf {
        self.dir(diff_id).join("pinned")
    }

    /// Unpacks and verifies a layer. After a failure, nothing of it remains. `consumed` is called with the number of
    /// bytes read from the file.
    pub(super) fn register(
        &self,
        incoming: &Incoming<'_>,
        consumed: impl FnMut(u64) + Send,
    ) -> Result<Arc<Layer>, ImageError> {
        let scratch = self.scratch()?;
        let file = File::open(incoming.file).map_err(ImageError::io("open", incoming.file))?;

        let (compression, tar) = decompress(Watched { inner: file, read: 0, consumed })
            .map_err(|error| ImageError::Layer(error.to_string()))?;
        let keep = incoming.digest.is_none() && compression == Compression::None;
        let mut layer = if keep {
            unpack_and_keep(tar, &scratch)?
        } else {
            while_syncing(incoming.file, || unpack_into(tar, &scratch))?
        };
        if let Some(expected) = &incoming.diff_id
            && *expected != layer.diff_id
        {
            return Err(ImageError::DiffIdMismatch {
                expected: expected.to_string(),
                actual: layer.diff_id.to_string(),
            });
        }
        if keep {
            // The disk empties its own cache while other layers are unpacked, instead of before the answer.
            sync_blob(&scratch.join("blob"))?;
        } else {
            let (digest, size_bytes) = match &incoming.digest {
                Some((digest, size)) => (digest.clone(), *size),
                None => digest_of(incoming.file)?,
            };
            let blob = scratch.join("blob");
            // A rename works if the file is on the same file system, as scratch files are.
            fs::rename(incoming.file, &blob)
                .or_else(|_| fs::copy(incoming.file, &blob).map(|_| ()))
                .map_err(ImageError::io("keep", incoming.file))?;
            layer.source = Source::Blob { compression, digest, size_bytes };
        }
        self.place(&scratch, layer)
    }

    /// Unpacks a layer whose diff id is not known yet, while it arrives. `lease` runs before garbage collection can see
    /// the layer.
    pub(super) fn register_new<L>(
        &self,
        input: impl Read + Send,
        lease: impl FnOnce(&[DiffId]) -> L,
    ) -> Result<(DiffId, L), ImageError> {
        let scratch = self.scratch()?;
        let tar = decompress_archive(input).map_err(|error| ImageError::Layer(error.to_string()))?;
        let layer = unpack_and_keep(tar, &scratch)?;
        let lease = lease(std::slice::from_ref(&layer.diff_id));
        Ok((self.place(&scratch, layer)?.diff_id.clone(), lease))
    }

    /// Unpacks `tar`, which is read from the scratch file `blob`, and keeps that file as the layer's own copy. The
    /// caller has hashed and measured the tar, so it is not hashed again.
    pub(super) fn register_checked(
        &self,
        mut tar: impl Read,
        blob: &Path,
        diff_id: DiffId,
        tar_bytes: u64,
        source: Source,
    ) -> Result<(), ImageError> {
        let scratch = self.scratch()?;
        let diff = scratch.join("diff");
        make_root(&diff)?;
        let size_bytes = while_syncing(blob, || unpack::unpack(&mut tar, &diff))?;
        fs::rename(blob, scratch.join("blob")).map_err(ImageError::io("keep", blob))?;
        self.place(&scratch, Layer { diff_id, size_bytes, tar_bytes, source, boot: None }).map(drop)
    }

    /// Makes an overlay's upper directory a layer by renaming it. `lease` runs before garbage collection can see it.
    pub(super) fn register_upper<L>(&self, upper: &Path, lease: impl FnOnce(&[DiffId]) -> L) -> Result<L, ImageError> {
        let scratch = self.scratch()?;
        let (diff, blob) = (scratch.join("diff"), scratch.join("blob"));
        fs::rename(upper, &diff).map_err(ImageError::io("move", upper))?;
        let output = File::create(&blob).map_err(ImageError::io("create", &blob))?;
        let packed = write_and_compress(output, |output| {
            let mut tar = HashWriter::new(output);
            let pack::Packed { size_bytes, is_exact } = pack::upper_dir(&diff, &mut tar)?;
            let (diff_id, tar_bytes) = tar.finish().map_err(ImageError::io("write", &blob))?;
            Ok::<_, ImageError>((Layer { diff_id, size_bytes, tar_bytes, source: Source::Kept, boot: None }, is_exact))
        });
        let (layer, is_exact) = packed.map_err(ImageError::io("write", &blob))??;
        // Every image with this id will get this directory, so it must be what the id says.
        if !is_exact {
            fs::remove_dir_all(&diff).map_err(ImageError::io("remove", &diff))?;
            make_root(&diff)?;
            let tar = File::open(&blob).and_then(decompress).map_err(ImageError::io("read", &blob))?;
            unpack::unpack(tar.1, &diff)?;
        }
        let lease = lease(std::slice::from_ref(&layer.diff_id));
        self.place(&scratch, layer).map(|_| lease)
    }

    /// Creates a layer with a single file. If possible, the file is a hard link to `exe`, so that containers and the
    /// daemon share its memory pages.
    /// `known` is the digest and length of the layer's tar, if the caller has them.
    pub(super) fn register_single_file(
        &self,
        name: &str,
        exe: &Path,
        link: bool,
        known: Option<(DiffId, u64)>,
    ) -> Result<Arc<Layer>, ImageError> {
        let scratch = self.scratch()?;
        let diff = scratch.join("diff");
        make_root(&diff)?;
        let file = diff.join(name);
        if !link || fs::hard_link(exe, &file).is_err() {
            fs::copy(exe, &file).map_err(ImageError::io("copy", exe))?;
            std::os::unix::fs::chown(&file, Some(0), Some(0)).map_err(ImageError::io("change the owner of", &file))?;
            fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o755))
                .map_err(ImageError::io("change the mode of", &file))?;
        }
        let (diff_id, tar_bytes) = match known {
            Some(known) => known,
            None => HashReader::new(pack::single_file(name, &file)?).finish().map_err(ImageError::io("read", &file))?,
        };
        let size_bytes = fs::metadata(&file).map_err(ImageError::io("read", &file))?.len();
        let source = Source::SingleFile { name: name.to_owned() };
        let layer = self.place(&scratch, Layer { diff_id, size_bytes, tar_bytes, source, boot: None })?;
        self.mark_single_file(&layer.diff_id).map(|()| layer)
    }

    /// Syncs nothing: most steps of a build never become part of an image.
    fn place(&self, scratch: &Scratch, layer: Layer) -> Result<Arc<Layer>, ImageError> {
        let layer = Layer { boot: Some(self.boot.clone()), ..layer };
        let description = scratch.join("layer.json");
        let text = serde_json::to_vec(&layer).map_err(|error| ImageError::Internal(error.to_string()))?;
        let written = fs::write(&description, &text).and_then(|()| File::open(&description));
        start_writeback(&written.map_err(ImageError::io("write", description))?);
        let mut known = self.known();
        if let Some(there) = known.get(&layer.diff_id) {
            return Ok(there.clone());
        }
        let dir = self.dir(&layer.diff_id);
        fs::rename(scratch.path(), &dir).map_err(ImageError::io("create", dir))?;
        let layer = Arc::new(layer);
        known.insert(layer.diff_id.clone(), layer.clone());
        self.unsynced.add(&layer.diff_id);
        Ok(layer)
    }

    /// Returns the layer's exact tar.
    pub(super) fn tar(&self, layer: &Layer) -> Result<Box<dyn Read + Send>, ImageError> {
        if let Source::SingleFile { name } = &layer.source {
            return Ok(Box::new(pack::single_file(name, &self.diff_dir(&layer.diff_id).join(name))?));
        }
        let path = self.blob_path(&layer.diff_id);
        let file = File::open(&path).map_err(ImageError::io("open", &path))?;
        Ok(decompress(file).map_err(ImageError::io("read", path))?.1)
    }

    /// Returns the layer as a blob for registries. Compresses it first if necessary, and keeps the result as its blob.
    pub(super) fn blob(&self, diff_id: &DiffId) -> Result<(Compression, Digest, u64), ImageError> {
        let layer = self.need(diff_id)?;
        if let Source::Blob { compression, digest, size_bytes } = &layer.source {
            return Ok((*compression, digest.clone(), *size_bytes));
        }
        let scratch = self.scratch()?;
        let path = scratch.join("blob");
        let output = File::create(&path).map_err(ImageError::io("create", &path))?;
        let writer = HashWriter::new(BufWriter::new(output));
        let mut gzip = flate2::write::GzEncoder::new(writer, flate2::Compression::new(6));
        io::copy(&mut self.tar(&layer)?, &mut gzip).map_err(ImageError::io("compress", &path))?;
        let finished = gzip.finish().and_then(HashWriter::finish);
        let (digest, size_bytes) = finished.map_err(ImageError::io("compress", &path))?;
        let source = Source::Blob { compression: Compression::Gzip, digest: digest.clone(), size_bytes };
        let layer = Layer { source, ..(*layer).clone() };
        let text = serde_json::to_vec(&layer).map_err(|error| ImageError::Internal(error.to_string()))?;
        let file = File::open(&path).and_then(|file| file.sync_all().map(|()| file));
        let file = file.map_err(ImageError::io("write", &path))?;

        // The old description fits the new file as well, because readers detect the compression by the content.
        let mut known = self.known();
        let target = self.blob_path(diff_id);
        put_in_place(&file, &path, &target, Durability::Synced).map_err(ImageError::io("keep", target))?;
        let description = self.dir(diff_id).join("layer.json");
        write(&description, &text, Durability::Whole).map_err(ImageError::io("write", description))?;
        known.insert(diff_id.clone(), Arc::new(layer));
        Ok((Compression::Gzip, digest, size_bytes))
    }

    /// Removes layers from the list at once. Their files are deleted when the returned scratch directories are dropped.
    pub(super) fn unlist(&self, unneeded: impl Fn(&DiffId) -> bool) -> Result<Vec<(Arc<Layer>, Scratch)>, ImageError> {
        let mut known = self.known();
        let ids: Vec<DiffId> = known.keys().filter(|id| unneeded(id)).cloned().collect();
        let mut gone = Vec::new();
        for id in ids {
            let scratch = self.discard(&id)?;
            gone.extend(known.remove(&id).map(|layer| (layer, scratch)));
        }
        Ok(gone)
    }

    fn discard(&self, diff_id: &DiffId) -> Result<Scratch, ImageError> {
        let dir = self.dir(diff_id);
        let scratch = self.scratch().or_else(|error| {
            // A full disk may have no space for a directory. Deleting the description frees some: a layer without one
            // is removed at the next start.
            fs::remove_file(dir.join("layer.json")).map_err(|_| error)?;
            self.scratch()
        })?;
        fs::rename(&dir, scratch.join("layer")).map_err(ImageError::io("remove", dir))?;
        Ok(scratch)
    }
}

/// Unpacks a tar into `diff` of a scratch directory. The caller stores the blob.
fn unpack_into(tar: impl Read, scratch: &Scratch) -> Result<Layer, ImageError> {
    let diff = scratch.join("diff");
    make_root(&diff)?;
    let mut tar = HashReader::new(tar);
    let size_bytes = unpack::unpack(&mut tar, &diff)?;
    let (diff_id, tar_bytes) =
        tar.finish().map_err(|error| ImageError::Layer(format!("the layer's data is truncated or broken: {error}")))?;
    Ok(Layer { diff_id, size_bytes, tar_bytes, source: Source::Kept, boot: None })
}

/// Runs `unpack` while the layer's blob, which is complete, is synced.
fn while_syncing<T>(blob: &Path, unpack: impl FnOnce() -> Result<T, ImageError>) -> Result<T, ImageError> {
    std::thread::scope(|scope| {
        // Without the thread, the sync before the image is added does all the work.
        let syncing = std::thread::Builder::new().spawn_scoped(scope, || sync_blob(blob));
        let unpacked = unpack()?;
        syncing.ok().and_then(|thread| thread.join().ok()).transpose().map(|_| unpacked)
    })
}

fn sync_blob(blob: &Path) -> Result<(), ImageError> {
    File::open(blob).and_then(|file| file.sync_data()).map_err(ImageError::io("sync", blob))
}

/// Unpacks a tar and stores a compressed copy as the blob.
fn unpack_and_keep(tar: impl Read, scratch: &Scratch) -> Result<Layer, ImageError> {
    let path = scratch.join("blob");
    let blob = File::create(&path).map_err(ImageError::io("create", &path))?;
    read_and_compress(tar, blob, |tar| unpack_into(tar, scratch)).map_err(ImageError::io("write", &path))?
}

fn make_root(diff: &Path) -> Result<(), ImageError> {
    use std::os::unix::fs::PermissionsExt as _;
    fs::create_dir(diff).map_err(ImageError::io("create", diff))?;
    fs::set_permissions(diff, fs::Permissions::from_mode(0o755)).map_err(ImageError::io("change the mode of", diff))
}

fn read_description(dir: &Path) -> Option<Layer> {
    serde_json::from_slice(&fs::read(dir.join("layer.json")).ok()?).ok()
}

pub(super) fn digest_of(path: &Path) -> Result<(Digest, u64), ImageError> {
    let file = File::open(path).map_err(ImageError::io("open", path))?;
    HashReader::new(file).finish().map_err(ImageError::io("read", path))
}

/// Reports how much of a file has been read.
struct Watched<R, F> {
    inner: R,
    read: u64,
    consumed: F,
}

impl<R: Read, F: FnMut(u64)> Read for Watched<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buffer)?;
        self.read += n as u64;
        (self.consumed)(self.read);
        Ok(n)
    }
}
