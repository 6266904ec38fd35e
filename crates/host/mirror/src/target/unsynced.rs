//! Tracks the files and folders that a round (one pass of copying) has changed, so that only these are synced to disk.
//!
//! Syncing a whole file system would also wait for every other writer on it, such as a busy database. So a round that
//! has changed little syncs only its own files and folders. The last round of a copy is usually such a round.

use std::collections::BTreeSet;
use std::os::fd::AsFd;

use rustix::fs::{FileType, OFlags, fsync};

use crate::error::{Context, Result};
use crate::tree::{Tree, split};

/// Each `fsync` waits for the disk, so beyond this number one sync of the file system is faster.
const MAX_PATHS: usize = 200;

#[derive(Default)]
pub(super) enum Unsynced {
    /// Also the state at the start: an earlier connection may have ended before its sync.
    #[default]
    FileSystem,
    Paths(BTreeSet<Vec<u8>>),
}

impl Unsynced {
    /// Adds a regular file or a folder whose content or metadata has changed.
    pub(super) fn add(&mut self, path: &[u8]) {
        if let Unsynced::Paths(paths) = self {
            paths.insert(path.to_vec());
            if paths.len() > MAX_PATHS {
                *self = Unsynced::FileSystem;
            }
        }
    }

    /// Adds the folder in which `path` was created or removed.
    pub(super) fn add_parent(&mut self, path: &[u8]) {
        self.add(split(path).0);
    }

    pub(super) fn sync(&mut self, tree: &Tree) -> Result<()> {
        match std::mem::replace(self, Unsynced::Paths(BTreeSet::new())) {
            Unsynced::FileSystem => tree.sync(),
            Unsynced::Paths(paths) => paths.iter().try_for_each(|path| sync_path(tree, path)),
        }
    }
}

/// A path that was removed again is covered by the sync of its folder.
fn sync_path(tree: &Tree, path: &[u8]) -> Result<()> {
    let opened = match tree.pin(path)? {
        Some((_, status)) if status.file_type == FileType::Directory => tree.folder(path)?,
        Some((_, status)) => tree.file(path, status.identity, OFlags::RDONLY)?.map(Into::into),
        None => None,
    };
    opened.map_or(Ok(()), |fd| fsync(fd.as_fd()).context("sync", path))
}
