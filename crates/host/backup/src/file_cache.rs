//! In-memory cache of a repository's config and index files. These files never change, and `rustic_core` would
//! otherwise fetch them again for each pass of a backup.

use std::collections::HashMap;
use std::sync::Mutex;

use bytes::Bytes;
use rustic_core::{FileType, Id};

use skep_os::locked;

/// The index of about 200,000 files.
const MAX_BYTES: usize = 8 << 20;

#[derive(Default)]
pub(crate) struct FileCache(Mutex<HashMap<Id, Bytes>>);

impl FileCache {
    pub(crate) fn get(&self, kind: FileType, id: &Id) -> Option<Bytes> {
        locked(&self.0).get(&key(kind, id)?).cloned()
    }

    /// Does nothing for another kind of file, or if it is full.
    pub(crate) fn keep(&self, kind: FileType, id: &Id, parts: &[Bytes]) {
        let Some(key) = key(kind, id) else { return };
        let mut files = locked(&self.0);
        if files.values().chain(parts).map(Bytes::len).sum::<usize>() <= MAX_BYTES {
            files.insert(key, parts.concat().into());
        }
    }
}

fn key(kind: FileType, id: &Id) -> Option<Id> {
    match kind {
        FileType::Config => Some(Id::default()),
        FileType::Index => Some(*id),
        _ => None,
    }
}
