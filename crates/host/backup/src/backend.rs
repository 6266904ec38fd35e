//! Gives the library `rustic_core` access to the files of a backup repository, in a folder, an S3 bucket or on an SFTP
//! server.
//!
//! This module refuses to change the repository once the backup job has failed, or has lost its lock on the repository.
//! The check is here because every write to the repository goes through this module.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use bytes::Bytes;
use jiff::Timestamp;
use rustic_core::{BytesList, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend};
use skep_os::locked;

use crate::cipher::sha256;
use crate::error::{Error, ErrorKind, Result};
use crate::file_cache::FileCache;
use crate::limits::LONGEST_OUTAGE;
use crate::store::{DRAFTS, Store};
use crate::tree_cache::TreeCache;
use crate::uploads::Uploads;
use crate::watch::Watch;

pub(crate) struct Backend {
    pub(crate) store: Arc<dyn Store>,
    /// The repository's folder in the target.
    pub(crate) folder: String,
    pub(crate) watch: Watch,
    /// End of the time in which others respect the job's lock. `None` before it has one.
    locked_until: Mutex<Option<Timestamp>>,
    /// Packs of this job that no index can name yet.
    unindexed: Mutex<Vec<Id>>,
    /// A failed read does not fail the job: rustic_core does without an earlier snapshot that it cannot read.
    last_read_error: Mutex<Option<Error>>,
    /// The snapshot of the job's last pass. It stays in memory, as the parent of the next pass.
    provisional: Mutex<Option<(Id, Bytes)>>,
    trees: TreeCache,
    files: FileCache,
    /// The index files, as listed under the job's lock, with those that it has added since.
    indexes: Mutex<Option<Vec<(Id, u32)>>>,
    /// The index files, as the job has first listed them.
    first_indexes: OnceLock<Vec<(Id, u32)>>,
    /// The index files that name a lost pack, as they are without it. See `losses.rs`.
    mended_indexes: Mutex<HashMap<Id, Bytes>>,
    /// The path of one such pack.
    lost_pack: OnceLock<String>,
    /// The snapshots on which a prune acts.
    settled_snapshots: OnceLock<Vec<Id>>,
    uploads: Uploads,
}

impl Backend {
    pub(crate) fn new(store: Arc<dyn Store>, folder: &str, watch: &Watch) -> Self {
        Self {
            store,
            folder: folder.to_owned(),
            watch: watch.clone(),
            locked_until: Mutex::default(),
            unindexed: Mutex::default(),
            last_read_error: Mutex::default(),
            provisional: Mutex::default(),
            trees: TreeCache::default(),
            files: FileCache::default(),
            indexes: Mutex::default(),
            first_indexes: OnceLock::new(),
            mended_indexes: Mutex::default(),
            lost_pack: OnceLock::new(),
            settled_snapshots: OnceLock::new(),
            uploads: Uploads::new(watch),
        }
    }

    pub(crate) fn path(&self, kind: FileType, id: &Id) -> String {
        let hex = id.to_hex();
        match kind {
            FileType::Config => format!("{}/config", self.folder),
            FileType::Pack => format!("{}/data/{}/{}", self.folder, &hex[..2], hex.as_str()),
            _ => format!("{}/{}/{}", self.folder, kind.dirname(), hex.as_str()),
        }
    }

    pub(crate) fn ids(&self, kind: FileType) -> Result<Vec<(Id, u32)>> {
        self.watch.step()?;
        if kind == FileType::Config {
            let config = self.read(kind, &Id::default(), None)?;
            return Ok(config.map(|config| (Id::default(), config.len() as u32)).into_iter().collect());
        }
        let files = self.store.files(&format!("{}/{}", self.folder, kind.dirname()))?;
        let ids = Vec::from_iter(files.iter().filter_map(|file| file.name.parse().ok().zip(file.size.try_into().ok())));
        if kind == FileType::Index {
            self.first_indexes.get_or_init(|| ids.clone());
        }
        Ok(ids)
    }

    /// A reader takes no lock, so a prune may remove its files. A prune removes index files first. If one is gone, the
    /// error is `Locked`, so that the daemon repeats the job.
    fn missing(&self, path: &str) -> Error {
        let has_lost_one = |first: &Vec<(Id, u32)>| {
            self.ids(FileType::Index).is_ok_and(|present| first.iter().any(|index| !present.contains(index)))
        };
        match self.first_indexes.get().is_some_and(has_lost_one) {
            true => Error::new(ErrorKind::Locked, format!("a prune has removed {path} meanwhile")),
            false => Error::damaged(format!("{path} is missing")),
        }
    }

    pub(crate) fn get(&self, kind: FileType, id: &Id, range: Option<Range<u64>>) -> Result<Bytes> {
        self.watch.step()?;
        let path = self.path(kind, id);
        let data = self.read(kind, id, range.clone())?.ok_or_else(|| self.missing(&path))?;
        if range.is_some_and(|range| range.end - range.start != data.len() as u64) {
            return Err(Error::damaged(format!("{path} is too short")));
        }
        Ok(data)
    }

    pub(crate) fn read(&self, kind: FileType, id: &Id, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        if range.is_some() {
            return self.store.read(&self.path(kind, id), range);
        }
        if let Some(content) = self.files.get(kind, id) {
            return Ok(Some(content));
        }
        let content = self.store.read(&self.path(kind, id), None)?;
        Ok(content.inspect(|content| self.files.keep(kind, id, std::slice::from_ref(content))))
    }

    fn get_trees(&self, id: &Id, range: Range<u64>) -> Result<Bytes> {
        self.watch.step()?;
        match self.trees.get(id, || self.get(FileType::Pack, id, None)) {
            Ok(Some(pack)) if range.end <= pack.len() as u64 => {
                Ok(pack.slice(range.start as usize..range.end as usize))
            }
            // A ranged read may still work, for example if the pack has a bad sector elsewhere.
            Ok(_) | Err(_) => self.get(FileType::Pack, id, Some(range)),
        }
    }

    /// Writes a file under the hash of its content.
    pub(crate) fn add(&self, kind: FileType, content: Vec<u8>) -> Result<Id> {
        let id = Id::new(sha256(&content));
        self.put(kind, &id, &[content.into()])?;
        Ok(id)
    }

    fn put(&self, kind: FileType, id: &Id, parts: &[Bytes]) -> Result<()> {
        // No index or snapshot may arrive before its packs.
        if kind != FileType::Pack {
            self.uploads.finish()?;
        }
        {
            let mut unindexed = locked(&self.unindexed);
            self.check_may_change()?;
            match kind {
                FileType::Pack => unindexed.push(*id),
                // An index may arrive although its write reports an error.
                FileType::Index => unindexed.clear(),
                _ => {}
            }
        }
        if kind == FileType::Pack {
            let (store, path, parts) = (self.store.clone(), self.path(kind, id), parts.to_vec());
            return self.uploads.start(move || store.write(&path, &parts));
        }
        self.store.write(&self.path(kind, id), parts).map_err(|error| self.watch.fail(error))?;
        self.files.keep(kind, id, parts);
        if kind == FileType::Index
            && let Some(listed) = &mut *locked(&self.indexes)
        {
            listed.push((*id, parts.iter().map(|part| part.len() as u32).sum()));
        }
        Ok(())
    }

    /// Checks the lock before each try, so that no removal arrives after an outage has let the lock expire.
    pub(crate) fn delete(&self, kind: FileType, id: &Id) -> Result<()> {
        self.uploads.finish()?;
        locked(&self.indexes).take();
        let began = Instant::now();
        loop {
            self.check_may_change()?;
            match self.store.try_to_remove(&self.path(kind, id)) {
                Err(error) if error.kind.is_temporary() && began.elapsed() < LONGEST_OUTAGE => {}
                result => return result.map_err(|error| self.watch.fail(error)),
            }
        }
    }

    /// Removes the packs of a failed job that no index names, so that the job does not leave the target full.
    pub(crate) fn abandon_packs(&self) -> Result<()> {
        let _ = self.uploads.finish();
        let packs = std::mem::take(&mut *locked(&self.unindexed));
        packs.iter().try_for_each(|id| self.store.remove(&self.path(FileType::Pack, id)))
    }

    /// Returns the paths of the files that jobs are writing, or were writing when they were killed.
    pub(crate) fn drafts(&self) -> Result<Vec<String>> {
        let folder = format!("{}/{DRAFTS}", self.folder);
        Ok(self.store.files(&folder)?.iter().map(|draft| format!("{folder}/{}", draft.name)).collect())
    }

    /// Has the job read `content` in place of an index file that names the lost `pack`.
    pub(crate) fn mend_index(&self, id: Id, content: Vec<u8>, pack: &Id) {
        self.lost_pack.get_or_init(|| self.path(FileType::Pack, pack));
        locked(&self.mended_indexes).insert(id, content.into());
    }

    pub(crate) fn lost_pack(&self) -> Option<&str> {
        self.lost_pack.get().map(String::as_str)
    }

    /// Puts the mended index files in the place of the target's. It needs the exclusive lock.
    pub(crate) fn store_mended_indexes(&self) -> Result<()> {
        let mended = std::mem::take(&mut *locked(&self.mended_indexes));
        mended.into_iter().try_for_each(|(id, content)| {
            self.add(FileType::Index, content.into())?;
            self.delete(FileType::Index, &id)
        })
    }

    pub(crate) fn settle_snapshots(&self, ids: Vec<Id>) {
        self.settled_snapshots.get_or_init(|| ids);
    }

    pub(crate) fn set_locked_until(&self, end: Timestamp) {
        *locked(&self.locked_until) = Some(end);
    }

    pub(crate) fn check_lock(&self) -> Result<()> {
        match *locked(&self.locked_until) {
            Some(end) if end < Timestamp::now() => {
                Err(Error::new(ErrorKind::Locked, "the job's lock was removed or has expired"))
            }
            _ => Ok(()),
        }
    }

    fn check_may_change(&self) -> Result<()> {
        self.watch.step()?;
        self.check_lock().map_err(|error| self.watch.fail(error))
    }

    /// Returns the cause of an error of rustic_core.
    pub(crate) fn explain(&self, error: &RusticError) -> Error {
        if let Some(cause) = self.watch.check().err().or_else(|| locked(&self.last_read_error).take()) {
            return cause;
        }
        if error.is_incorrect_password() {
            return Error::wrong_key();
        }
        if let Some(pack) = self.lost_pack() {
            return Error::damaged(format!("{pack} is missing"));
        }
        let text = error.display_log();
        let text = text.trim_start_matches("Error: ").split(" (kind: ").next().unwrap_or_default();
        Error::damaged(text.trim_end_matches('.').replace('\n', " "))
    }

    fn noting<T>(&self, result: Result<T>) -> RusticResult<T> {
        result.inspect_err(|error| *locked(&self.last_read_error) = Some(error.clone())).map_err(to_rustic)
    }
}

fn to_rustic(error: Error) -> Box<RusticError> {
    RusticError::new(rustic_core::ErrorKind::Backend, error.message)
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        self.folder.clone()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        if let Some(ids) = self.settled_snapshots.get().filter(|_| kind == FileType::Snapshot) {
            // rustic_core has no use for the size of a snapshot.
            return Ok(ids.iter().map(|id| (*id, 0)).collect());
        }
        if kind != FileType::Index || locked(&self.locked_until).is_none() {
            return self.noting(self.ids(kind));
        }
        match &mut *locked(&self.indexes) {
            Some(listed) => Ok(listed.clone()),
            unlisted => Ok(unlisted.insert(self.noting(self.ids(kind))?).clone()),
        }
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        if let Some(mended) = locked(&self.mended_indexes).get(id).filter(|_| kind == FileType::Index) {
            return Ok(mended.clone());
        }
        let provisional = locked(&self.provisional).clone();
        match provisional {
            Some((held, content)) if kind == FileType::Snapshot && held == *id => Ok(content),
            _ => self.noting(self.get(kind, id, None)),
        }
    }

    fn read_partial(&self, kind: FileType, id: &Id, is_tree: bool, offset: u32, length: u32) -> RusticResult<Bytes> {
        let range = u64::from(offset)..u64::from(offset) + u64::from(length);
        self.noting(if is_tree && kind == FileType::Pack {
            self.get_trees(id, range)
        } else {
            self.get(kind, id, Some(range))
        })
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        self.path(kind, id)
    }
}

impl WriteBackend for Backend {
    /// Holds snapshots back. rustic_core writes one even if it has skipped files, so `backup.rs` writes the real one.
    fn write_bytes(&self, kind: FileType, id: &Id, is_tree: bool, content: BytesList) -> RusticResult<()> {
        if kind == FileType::Snapshot {
            *locked(&self.provisional) = Some((*id, content.slice().concat().into()));
            return Ok(());
        }
        self.put(kind, id, content.slice()).map_err(to_rustic)?;
        // The next pass reads them as its parent.
        if is_tree && kind == FileType::Pack {
            self.trees.get(id, || Ok(content.slice().concat().into())).map_err(to_rustic)?;
        }
        Ok(())
    }

    fn remove(&self, kind: FileType, id: &Id, _cacheable: bool) -> RusticResult<()> {
        self.delete(kind, id).map_err(to_rustic)
    }
}
