//! Content-addressed stores for the files that clients upload. A store is kept between deploys, so that a client sends
//! only new or changed files (ADR 0048).
//!
//! A store is an entry of the build cache. Each file in a store is named by the SHA-256 of its content, and this host
//! computes that digest itself. The cache may drop a store at any time, so a client must be ready to send everything.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use sha2::{Digest, Sha256};
use skep_image::SparseWriter;

use crate::cache::{self, Slot};
use crate::error::{BuildError, Result, invalid};
use crate::tenant::{Tenant, scoped};

pub(crate) const DIGEST_BYTES: usize = 32;
/// Limit of one upload after its decompression.
const MAX_UPLOAD_BYTES: u64 = 64 << 30;
const MAX_UPLOAD_FILES: usize = 2_000_000;
const BUFFER_BYTES: usize = 256 << 10;

/// A store, which the cache keeps while this value lives. Its methods block.
pub struct Contents {
    slot: Arc<Slot>,
}

impl Contents {
    pub(crate) fn open(cache: &cache::Cache, tenant: Option<&Tenant>, name: &str) -> Result<Self> {
        let slot = cache.slot(&scoped(tenant, skep_build::key::hash(&(cache::CONTEXT, "contents", name))));
        let alone = slot.lock.blocking_write();
        cache.keep_directory(&slot, cache::CONTEXT, &format!("files of {name:.200}"), &|| Ok(()))?;
        drop(alone);

        Ok(Self { slot })
    }

    pub(crate) fn folder(&self) -> PathBuf {
        self.slot.data()
    }

    /// Returns all digests, one after the other.
    pub fn digests(&self) -> Result<Vec<u8>> {
        let files = fs::read_dir(self.folder())?.flatten();
        Ok(files.flat_map(|file| hex::decode(file.file_name().as_encoded_bytes())).flatten().collect())
    }

    /// Reads a gzip stream of contents, each after its length in eight bytes. What has arrived whole stays.
    pub fn add(&self, upload: &mut dyn Read) -> Result<()> {
        static DRAFTS: AtomicU64 = AtomicU64::new(0);
        let draft = self.folder().join(format!("draft-{}", DRAFTS.fetch_add(1, Ordering::Relaxed)));
        let mut input = BufReader::with_capacity(BUFFER_BYTES, flate2::read::MultiGzDecoder::new(upload));
        let mut room = MAX_UPLOAD_BYTES;
        for _ in 0..=MAX_UPLOAD_FILES {
            if input.fill_buf().map_err(unreadable)?.is_empty() {
                return Ok(());
            }
            let mut length = [0; 8];
            input.read_exact(&mut length).map_err(unreadable)?;
            let length = u64::from_be_bytes(length);
            let Some(rest) = room.checked_sub(length) else { break };
            room = rest;
            let digest = receive(input.by_ref().take(length), &draft).inspect_err(|_| _ = fs::remove_file(&draft))?;
            fs::rename(&draft, self.folder().join(digest))?;
        }
        Err(invalid(format!(
            "the upload has more than {MAX_UPLOAD_FILES} files or 64 GiB: exclude some in .dockerignore"
        )))
    }

    /// `digest` is in hex.
    pub fn file(&self, digest: &str) -> Result<File> {
        let is_digest = hex::decode(digest).is_ok_and(|bytes| bytes.len() == DIGEST_BYTES);
        is_digest
            .then(|| File::open(self.folder().join(digest)).ok())
            .flatten()
            .ok_or_else(|| invalid(skep_build::MISSING_CONTENT))
    }

    /// Checks that the store has these contents. Removes the others once they are as large, so that a switch between
    /// two branches sends little.
    pub fn keep(&self, needed: &HashSet<&str>) -> Result<()> {
        let _alone = self.slot.lock.blocking_write();
        let files = fs::read_dir(self.folder())?.flatten();
        let (used, others): (Vec<_>, Vec<_>) =
            files.partition(|file| needed.contains(&*file.file_name().to_string_lossy()));
        if used.len() < needed.len() {
            return Err(invalid(skep_build::MISSING_CONTENT));
        }
        let bytes =
            |files: &[fs::DirEntry]| files.iter().flat_map(fs::DirEntry::metadata).map(|file| file.len()).sum::<u64>();
        if !self.slot.has_other_users() && bytes(&others) > bytes(&used) {
            others.iter().try_for_each(|file| fs::remove_file(file.path()))?;
        }
        Ok(())
    }
}

fn unreadable(reason: impl std::fmt::Display) -> BuildError {
    invalid(format!("cannot read the upload: {reason}"))
}

/// Returns the digest of what it has written.
fn receive(mut content: io::Take<impl BufRead>, draft: &Path) -> Result<String> {
    let (mut file, mut hasher) = (SparseWriter::new(File::create(draft)?), Sha256::new());
    while let chunk @ [_, ..] = content.fill_buf().map_err(unreadable)? {
        hasher.update(chunk);
        file.write_all(chunk)?;
        let length = chunk.len();
        content.consume(length);
    }
    if content.limit() > 0 {
        return Err(unreadable("it ends within a file"));
    }
    file.finish()?;
    Ok(hex::encode(hasher.finalize()))
}
