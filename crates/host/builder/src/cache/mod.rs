//! The build cache. It keeps the results of build steps, and reusable directories such as cache mounts.
//!
//! Each cache entry is a directory `build/<id>` with a file `entry.json`. The entry of a step names a layer, which is
//! pinned in the image store. The entry of a cache mount, a build context or a download has its files in the
//! subdirectory `data`.

mod durability;
pub(crate) mod inline;
mod prune;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};

use serde::{Deserialize, Serialize};
use skep_boxed::boxed;
use skep_image::{DiffId, ImageStore, Lease};
use skep_model::Timestamp;
use skep_os::clock::now;
use skep_os::file::{Durability, write};
use skep_os::locked;
use tokio::sync::RwLock;

pub use self::prune::{CacheLimit, Prune, Usage};
use crate::error::Result;

// Kinds of entries, by the names that `docker buildx du` shows.
pub(crate) const STEP: &str = "regular";
pub(crate) const MOUNT: &str = "exec.cachemount";
pub(crate) const CONTEXT: &str = "source.local";
pub(crate) const DOWNLOAD: &str = "source.http";
pub(crate) const CONFIG: &str = "internal";

const ENTRY: &str = "entry.json";
/// File with the id of the boot during which the cache was last written.
const BOOT: &str = "boot";

/// The result of a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The step's cache key, computed from the content of the files that it reads. The record may also be stored under
    /// the step's quick key (see `job::step`).
    pub(crate) key: String,
    pub layer: DiffId,
    pub created: Timestamp,
    /// True if the step had secrets. Other hosts do not get it.
    pub(crate) is_private: bool,
}

/// The caches of other hosts.
pub trait CachePeers: Send + Sync {
    /// Returns the means to search for one build's steps, or `None` if there is no other host to ask.
    fn search(&self) -> Option<Box<dyn CacheSearch>>;
}

#[boxed]
pub trait CacheSearch: Send + Sync {
    /// Finds a step on a trusted host, and brings its layer here.
    async fn fetch(&self, key: &str) -> Option<(Record, Lease)>;
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Entry {
    kind: String,
    description: String,
    record: Option<Record>,
    created: Timestamp,
    last_used: Timestamp,
    uses: u64,
    /// Size of `data`, if it has been measured since its last use.
    #[serde(skip)]
    bytes: Option<u64>,
}

/// A handle to the entry with one id, which may not exist yet. The entry is not pruned while a build holds the handle.
pub(crate) struct Slot {
    directory: PathBuf,
    entry: Mutex<Option<Entry>>,
    /// Builds hold this lock while they use the entry: exclusively, except for a shared cache mount.
    pub(crate) lock: Arc<RwLock<()>>,
}

impl Slot {
    pub(crate) fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// Returns whether builds hold the slot, apart from one reference of the caller.
    pub(crate) fn has_other_users(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) > 2
    }

    fn entry(&self) -> Option<Entry> {
        locked(&self.entry).clone()
    }

    fn remove(&self) {
        *locked(&self.entry) = None;
        // The entry goes first: a directory without one is removed at the next start.
        let _ = fs::remove_file(self.directory.join(ENTRY));
        let _ = fs::remove_dir_all(&self.directory);
    }
}

pub(crate) struct Cache {
    root: PathBuf,
    images: ImageStore,
    slots: Mutex<BTreeMap<String, Arc<Slot>>>,
    /// Held from pinning a layer until its entry is stored, so that a prune in between does not unpin the layer.
    pinning: Mutex<()>,
    has_marked_boot: OnceLock<()>,
}

impl Cache {
    /// Reads the cache. Drops unreadable entries, and those that a power failure may have cut short. Blocks.
    pub(crate) fn open(root: PathBuf, images: ImageStore) -> Self {
        let cache =
            Self { root, images, slots: Mutex::default(), pinning: Mutex::default(), has_marked_boot: OnceLock::new() };
        let files = fs::read_dir(&cache.root).into_iter().flatten().flatten();
        for directory in files.filter(|file| file.file_name() != BOOT) {
            let slot = cache.slot(&directory.file_name().to_string_lossy());
            let stored = fs::read(slot.directory.join(ENTRY)).ok();
            *locked(&slot.entry) = stored.and_then(|json| serde_json::from_slice(&json).ok());
        }
        // Earlier releases stored only the first part of the id.
        let is_this_boot = |id: &[u8]| !id.is_empty() && cache.images.boot().as_bytes().starts_with(id);
        let has_rebooted = fs::read(cache.root.join(BOOT)).is_ok_and(|id| !is_this_boot(&id));
        let slots: Vec<_> = locked(&cache.slots).values().cloned().collect();
        slots.iter().filter(|slot| !cache.is_whole(slot, has_rebooted)).for_each(|slot| slot.remove());
        if has_rebooted {
            let _ = fs::remove_file(cache.root.join(BOOT));
        }
        cache
    }

    /// Returns the slot of an entry. `id` must be a hash, because it becomes the name of a directory.
    pub(crate) fn slot(&self, id: &str) -> Arc<Slot> {
        let empty = || Arc::new(Slot { directory: self.root.join(id), entry: Mutex::default(), lock: Arc::default() });
        locked(&self.slots).entry(id.to_owned()).or_insert_with(empty).clone()
    }

    pub(crate) fn record(&self, key: &str) -> Option<Record> {
        locked(&self.slots).get(key)?.entry()?.record
    }

    /// Stores the result of a step, or notes that it was used again. The caller has leased its layer. Blocks.
    pub(crate) fn keep_record(&self, slot: &Slot, description: &str, record: &Record) -> Result<()> {
        let _pinning = locked(&self.pinning);
        self.images.pin(&record.layer)?;
        self.keep(slot, STEP, description, Some(record))
    }

    /// Records a use of the slot's data directory. At the first use, creates the directory and calls `fill`. Blocks.
    pub(crate) fn keep_directory(
        &self,
        slot: &Slot,
        kind: &str,
        description: &str,
        fill: &dyn Fn() -> Result<()>,
    ) -> Result<()> {
        // Steps that share a new cache mount arrive here together.
        static FILLING: Mutex<()> = Mutex::new(());
        let _filling = slot.entry().is_none().then(|| locked(&FILLING));
        if slot.entry().is_none() {
            self.prepare_root()?;
            skep_os::file::empty_directory(&slot.data())?;
            fill()?;
        }
        if kind == MOUNT {
            slot.mark_unsynced()?;
        }
        self.keep(slot, kind, description, None)
    }

    /// Returns the time at which an image config was first built, so that building it again gives the same id. With
    /// `is_anew`, that time is now. Blocks.
    pub(crate) fn first_use(&self, key: &str, is_anew: bool) -> Result<Timestamp> {
        let slot = self.slot(key);
        let _alone = slot.lock.blocking_write();
        if is_anew {
            slot.remove();
        }
        self.keep_directory(&slot, CONFIG, "time of an image config", &|| Ok(()))?;
        Ok(slot.entry().map_or_else(now, |entry| entry.created))
    }

    fn keep(&self, slot: &Slot, kind: &str, description: &str, record: Option<&Record>) -> Result<()> {
        let mut entry = slot.entry().filter(|entry| entry.record.as_ref() == record).unwrap_or_else(|| Entry {
            kind: kind.to_owned(),
            description: description.to_owned(),
            record: record.cloned(),
            created: now(),
            ..Entry::default()
        });
        entry.last_used = now();
        entry.uses += 1;
        entry.bytes = None;
        self.prepare_root()?;
        fs::create_dir_all(&slot.directory)?;
        write(&slot.directory.join(ENTRY), serde_json::json!(entry).to_string().as_bytes(), Durability::Renamed)?;
        *locked(&slot.entry) = Some(entry);
        Ok(())
    }

    fn prepare_root(&self) -> Result<()> {
        use std::os::unix::fs::DirBuilderExt;
        if self.has_marked_boot.get().is_none() {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.root)?;
            write(&self.root.join(BOOT), self.images.boot().as_bytes(), Durability::Synced)?;
            let _ = self.has_marked_boot.set(());
        }
        Ok(())
    }
}
