//! Receives a client's directory. Only files that changed since the last build are requested, and only new contents
//! are written.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use sha2::{Digest, Sha256};
use skep_os::file::Durability;

use super::listing::Listing;
use super::{LONG_QUEUE, SHORT_QUEUE, Session};
use crate::error::{Result, invalid};
use crate::progress::{Change, Task};
use crate::wire::proto::packet::Kind;
use crate::wire::proto::{Packet, Stat};

/// File in the store with the digest for each [`fingerprint`] of the last transfer.
const INDEX: &str = "index.json";
/// A smaller file stays in memory until its digest shows whether the store has it.
const BUFFER_BYTES: usize = 1 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Wanted {
    /// The client's name for the directory.
    pub(crate) name: String,
    /// Empty means all.
    pub(crate) paths: Vec<String>,
    pub(crate) excludes: Vec<String>,
}

/// Returns a text that changes when the file does. Archives and reproducible builds give different contents the same
/// time in whole seconds, so such a file has none.
fn fingerprint(stat: &Stat) -> Option<String> {
    (stat.modified % 1_000_000_000 != 0)
        .then(|| format!("{} {} {}", stat.modified, stat.size, stat.path.escape_ascii()))
}

#[derive(Default)]
struct Arriving {
    fingerprint: Option<String>,
    hasher: Sha256,
    buffer: Vec<u8>,
    draft: Option<fs::File>,
}

impl Arriving {
    fn flush(&mut self, draft: &Path) -> io::Result<()> {
        let file = self.draft.take().map_or_else(|| fs::File::create(draft), Ok)?;
        self.draft.insert(file).write_all(&std::mem::take(&mut self.buffer))
    }

    /// Returns the digest at the end of the file, which an empty packet marks.
    fn take(&mut self, packet: &Packet, store: &Path) -> io::Result<Option<String>> {
        let draft = || store.join(format!("draft-{}", packet.id));
        self.hasher.update(&packet.data);
        self.buffer.extend_from_slice(&packet.data);
        if self.buffer.len() > BUFFER_BYTES {
            self.flush(&draft())?;
        }
        if !packet.data.is_empty() {
            return Ok(None);
        }
        let digest = hex::encode(self.hasher.finalize_reset());
        if !store.join(&digest).exists() {
            self.flush(&draft())?;
            fs::rename(draft(), store.join(&digest))?;
        }
        Ok(Some(digest))
    }
}

impl Session {
    /// Fills an empty listing. Its store must have no other writer. Blocks.
    pub(crate) fn receive(&self, wanted: &Wanted, listing: &mut Listing, task: &Task) -> Result<()> {
        let mut metadata = vec![("dir-name", wanted.name.as_str())];
        metadata.extend(wanted.paths.iter().map(|path| ("followpaths", path.as_str())));
        metadata.extend(wanted.excludes.iter().map(|pattern| ("exclude-patterns", pattern.as_str())));
        let mut call = self.call("/moby.filesync.v1.FileSync/DiffCopy", &metadata, (LONG_QUEUE, SHORT_QUEUE));
        let before: HashMap<String, String> =
            serde_json::from_slice(&fs::read(listing.store.join(INDEX)).unwrap_or_default()).unwrap_or_default();
        let (mut index, mut arriving) = (HashMap::new(), HashMap::new());
        let (mut is_listed, mut bytes, mut reported) = (false, 0, Instant::now());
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
            let (id, fingerprint, digest) = match (packet.kind(), &packet.stat, arriving.get_mut(&packet.id)) {
                (Kind::Stat, None, _) => {
                    is_listed = true;
                    continue;
                }
                (Kind::Stat, Some(stat), _) => {
                    let (Some(id), fingerprint) = (listing.add(stat)?, fingerprint(stat)) else { continue };
                    let Some(digest) = fingerprint.as_ref().and_then(|known| before.get(known)) else {
                        arriving.insert(id, Arriving { fingerprint, ..Arriving::default() });
                        call.send(Kind::Request, Packet { id, ..Packet::default() });
                        continue;
                    };
                    (id, fingerprint, digest.clone())
                }
                (Kind::Data, _, Some(file)) => {
                    let Some(digest) = Arriving::take(file, &packet, &listing.store)? else { continue };
                    (packet.id, arriving.remove(&packet.id).and_then(|file| file.fingerprint), digest)
                }
                (kind, ..) => return Err(invalid(format!("the client sent an unexpected packet: {kind:?}"))),
            };
            index.extend(fingerprint.map(|fingerprint| (fingerprint, digest.clone())));
            listing.contents.insert(id.into(), digest);
        }
        call.send(Kind::Finish, Packet::default());
        if index != before {
            let text = serde_json::to_vec(&index).map_err(io::Error::other)?;
            skep_os::file::write(&listing.store.join(INDEX), &text, Durability::Renamed)?;
        }
        // The client confirms the end. Some only close the call.
        let _ = call.next_packet();
        report(bytes, true);
        Ok(())
    }
}

impl Listing {
    /// Removes the contents of earlier transfers. No other build may be using the store.
    pub(crate) fn remove_other_contents(&self) -> io::Result<()> {
        let needed: HashSet<&str> = self.contents.values().map(String::as_str).chain([INDEX]).collect();
        let mut others =
            fs::read_dir(&self.store)?.flatten().filter(|file| !needed.contains(&*file.file_name().to_string_lossy()));
        others.try_for_each(|file| fs::remove_file(file.path()))
    }
}
