//! The folder that holds the undo journal of a copy: its lock, the files in it, and the order in which they are
//! removed.

use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, Mode, flock, fsync, mkdirat};
use rustix::io::Errno;

use super::log;
use crate::error::{Context, Result};
use crate::metadata::Identity;
use crate::target::remove::remove;
use crate::tree::Tree;

/// Folder with a hard link to each inode that a record mentions, named by the inode's number.
const KEPT: &str = "kept";
/// File that holds room for a rollback on a full disk.
pub(super) const RESERVE: &[u8] = b"reserve";

/// Open and locked, so that no rollback runs while an update still writes.
pub(super) struct JournalFolder {
    path: PathBuf,
    pub(super) tree: Tree,
}

impl JournalFolder {
    /// Makes the folder and `kept`. Only root may enter them: kept files can be setuid programs and devices.
    pub(super) fn create(path: &Path) -> Result<JournalFolder> {
        let made = std::fs::DirBuilder::new().mode(0o700).create(path).map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => io::Error::other("an earlier update has left one; recover the copy first"),
            _ => error,
        });
        made.context("create the journal", path.as_os_str().as_bytes())?;
        let folder = JournalFolder::open(path)?;
        mkdirat(folder.tree.root(), KEPT, Mode::RWXU).context("create", KEPT.as_bytes())?;
        Ok(folder)
    }

    pub(super) fn open(path: &Path) -> Result<JournalFolder> {
        let tree = Tree::open(path)?;
        let locked = flock(tree.root(), FlockOperation::NonBlockingLockExclusive).map_err(|errno| match errno {
            Errno::WOULDBLOCK => io::Error::other("an update or a rollback still uses it; try again when it has ended"),
            other => other.into(),
        });
        locked.context("lock the journal", path.as_os_str().as_bytes())?;
        Ok(JournalFolder { path: path.to_owned(), tree })
    }

    pub(super) fn open_kept(&self) -> Result<Tree> {
        Tree::open(&self.path.join(KEPT))
    }

    /// Syncs the names of the parts, and the folder's own.
    pub(super) fn sync(&self) -> Result<()> {
        fsync(self.tree.root()).context("sync", self.path.as_os_str().as_bytes())?;
        self.sync_parent()
    }

    fn sync_parent(&self) -> Result<()> {
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        fsync(Tree::open(parent)?.root()).context("sync", parent.as_os_str().as_bytes())
    }

    /// Removes the journal. The log goes first, and for good, because a rollback needs all kept inodes.
    pub(super) fn discard(self, on_freed: &mut dyn FnMut(Identity)) -> Result<()> {
        let shown = self.path.as_os_str().as_bytes();
        remove(&self.tree, log::NAME, on_freed)?;
        fsync(self.tree.root()).context("sync", shown)?;
        remove(&self.tree, RESERVE, on_freed)?;
        remove(&self.tree, KEPT.as_bytes(), on_freed)?;
        std::fs::remove_dir(&self.path).context("remove", shown)?;
        self.sync_parent()
    }
}

impl Drop for JournalFolder {
    /// Closing is not enough: a child that another thread has just forked shares the lock.
    fn drop(&mut self) {
        let _ = flock(self.tree.root(), FlockOperation::Unlock);
    }
}

/// Returns the name of an inode in `kept`.
pub(super) fn kept_name(inode: u64) -> Vec<u8> {
    inode.to_string().into_bytes()
}
