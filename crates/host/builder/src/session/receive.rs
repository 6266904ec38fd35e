//! Receives a directory, such as the build context, from the client. Every file is requested unless the whole directory
//! is [unchanged](super::unchanged).
//!
//! Contents that this host already has are not stored again.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use sha2::{Digest, Sha256};
use skep_image::SparseWriter;

use super::listing::Listing;
use super::unchanged::Fingerprint;
use super::{LONG_QUEUE, SHORT_QUEUE, Session};
use crate::error::{Result, invalid};
use crate::progress::{Change, Task};
use crate::wire::proto::Packet;
use crate::wire::proto::packet::Kind;

/// Files up to this size are received in memory, and written to disk only if the store lacks their digest.
const BUFFER_BYTES: usize = 1 << 20;
/// Limit of the buffers of all unfinished files. A client sends four at a time.
const MAX_BUFFERED_BYTES: usize = 256 * BUFFER_BYTES;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Wanted {
    /// The client's name for the directory.
    pub(crate) name: String,
    /// Paths to transfer; empty for the whole directory.
    pub(crate) paths: Vec<String>,
    pub(crate) excludes: Vec<String>,
}

#[derive(Default)]
struct Arriving {
    hasher: Sha256,
    buffer: Vec<u8>,
    draft: Option<SparseWriter>,
}

impl Arriving {
    /// Appends the buffer to the draft file, which is created if need be, and returns that file.
    fn flush(&mut self, path: &Path) -> io::Result<SparseWriter> {
        let mut draft = self.draft.take().map_or_else(|| fs::File::create(path).map(SparseWriter::new), Ok)?;
        draft.write_all(&std::mem::take(&mut self.buffer))?;
        Ok(draft)
    }

    /// Takes the next packet of the file. An empty packet ends it: the file is then stored, and its digest returned.
    fn take(&mut self, packet: &Packet, store: &Path) -> io::Result<Option<String>> {
        let draft = || store.join(format!("draft-{}", packet.id));
        self.hasher.update(&packet.data);
        self.buffer.extend_from_slice(&packet.data);
        if self.buffer.len() > BUFFER_BYTES {
            self.draft = Some(self.flush(&draft())?);
        }
        if !packet.data.is_empty() {
            return Ok(None);
        }
        let digest = hex::encode(self.hasher.finalize_reset());
        if !store.join(&digest).exists() {
            self.flush(&draft())?.finish()?;
            fs::rename(draft(), store.join(&digest))?;
        } else if self.draft.is_some() {
            fs::remove_file(draft())?;
        }
        Ok(Some(digest))
    }
}

impl Session {
    /// Receives a directory into an empty listing. Nobody else may write to the listing's store meanwhile. Blocks.
    pub(crate) fn receive(&self, wanted: &Wanted, listing: &mut Listing, task: &Task) -> Result<()> {
        let mut metadata = vec![("dir-name", wanted.name.as_str())];
        metadata.extend(wanted.paths.iter().map(|path| ("followpaths", path.as_str())));
        metadata.extend(wanted.excludes.iter().map(|pattern| ("exclude-patterns", pattern.as_str())));
        let mut call = self.call("/moby.filesync.v1.FileSync/DiffCopy", &metadata, (LONG_QUEUE, SHORT_QUEUE));
        let mut arriving: HashMap<u32, Arriving> = HashMap::new();
        let mut files = Vec::new();
        let mut fingerprint = Fingerprint::default();
        let mut is_listed = false;
        let (mut bytes, mut buffered_bytes) = (0, 0);
        let mut reported = Instant::now();
        let report = |bytes, is_done| {
            task.report(Change::Transfer { name: format!("transferring {}:", wanted.name), bytes, is_done });
        };
        while !(is_listed && arriving.is_empty()) {
            let packet = call.next_packet()?;
            bytes += packet.data.len() as u64;
            if reported.elapsed() > PROGRESS_INTERVAL {
                reported = Instant::now();
                report(bytes, false);
            }
            match (packet.kind(), &packet.stat, arriving.get_mut(&packet.id)) {
                (Kind::Stat, None, _) if !is_listed => {
                    is_listed = true;
                    listing.record = std::mem::take(&mut fingerprint).record_name();
                    if listing.recall(&files) {
                        files.clear();
                    }
                    for &id in &files {
                        arriving.insert(id, Arriving::default());
                        call.send(Kind::Request, Packet { id, ..Packet::default() });
                    }
                }
                (Kind::Stat, Some(stat), _) if !is_listed => {
                    files.extend(listing.add(stat)?);
                    fingerprint.add(stat);
                }
                (Kind::Data, _, Some(file)) => {
                    buffered_bytes -= file.buffer.len();
                    if let Some(digest) = file.take(&packet, &listing.store)? {
                        arriving.remove(&packet.id);
                        listing.contents.insert(packet.id.into(), digest);
                    } else {
                        buffered_bytes += file.buffer.len();
                    }
                    if buffered_bytes > MAX_BUFFERED_BYTES {
                        return Err(invalid("the client sent too many files at once".to_owned()));
                    }
                }
                (kind, ..) => return Err(invalid(format!("the client sent an unexpected packet: {kind:?}"))),
            }
        }
        call.send(Kind::Finish, Packet::default());
        // The client confirms the end. Some only close the call.
        let _ = call.next_packet();
        report(bytes, true);
        Ok(listing.remember(&files)?)
    }
}

impl Listing {
    /// Removes the contents of earlier transfers. No other build may be using the store.
    pub(crate) fn remove_other_contents(&self) -> io::Result<()> {
        let needed: HashSet<&str> = self.contents.values().chain(&self.record).map(String::as_str).collect();
        let mut others =
            fs::read_dir(&self.store)?.flatten().filter(|file| !needed.contains(&*file.file_name().to_string_lossy()));
        others.try_for_each(|file| fs::remove_file(file.path()))
    }
}
