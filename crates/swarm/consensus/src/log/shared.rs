//! The state that the Raft log's writer thread shares with the rest of the log's code, such as the open file and the
//! cache of entries.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::time::Instant;

use super::cache::Cache;
use super::disk::Disk;
use crate::lock::locked;
use crate::types::LogId;

pub(super) struct Shared {
    pub(super) path: PathBuf,
    cache: Mutex<Cache>,
    disk: Mutex<Option<Arc<Disk>>>,
    failure: Mutex<Option<String>>,
    /// Start of the writer's current group, if any.
    writing: Mutex<Option<Instant>>,
}

impl Shared {
    pub(super) fn new(disk: Arc<Disk>, cache: Cache) -> Self {
        Self {
            path: disk.path().to_owned(),
            cache: Mutex::new(cache),
            disk: Mutex::new(Some(disk)),
            failure: Mutex::new(None),
            writing: Mutex::new(None),
        }
    }

    /// Returns the file, unless the writer has closed it.
    pub(super) fn disk(&self) -> Option<Arc<Disk>> {
        locked(&self.disk).clone()
    }

    pub(super) fn writing_since(&self) -> Option<Instant> {
        *locked(&self.writing)
    }

    pub(super) fn cache(&self) -> MutexGuard<'_, Cache> {
        locked(&self.cache)
    }

    pub(super) fn why_failed(&self) -> Option<String> {
        locked(&self.failure).clone()
    }

    pub(super) fn fail(&self, why: &str) {
        locked(&self.failure).get_or_insert_with(|| why.to_owned());
    }

    pub(super) fn set_writing(&self, since: Option<Instant>) {
        *locked(&self.writing) = since;
    }

    pub(super) fn take_dirty_committed(&self) -> Option<LogId> {
        let mut cache = self.cache();
        std::mem::take(&mut cache.committed_dirty).then_some(cache.committed).flatten()
    }

    pub(super) fn forget_disk(&self) {
        locked(&self.disk).take();
    }
}
