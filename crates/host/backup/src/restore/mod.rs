//! Restores and trial restores.
//!
//! rustic_core's own restore holds a plan of all files and 20 packs in memory, panics when a disk is full, and only
//! logs an owner that it could not set. So `tree.rs` walks the snapshot and creates the entries, `content.rs` fetches
//! and checks their data, and `entry.rs` has the system calls.

mod content;
mod entry;
mod tree;

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FlockOperation, RenameFlags};
use rustix::io::Errno;

use crate::error::{Error, ErrorKind, Result};
use crate::job::Phase;
use crate::lock::Lock;
use crate::repository::Session;
use crate::snapshot::{DATA_FOLDER, Snapshot};

pub(crate) fn restore(session: &Session, id: &str, folder: &Path) -> Result<Snapshot> {
    let staging = Staging::create(folder)?;
    let snapshot = read(session, id, Some(&staging))?;
    staging.move_to(folder).map_err(|error| unwritable(folder, &error))?;
    Ok(snapshot)
}

pub(crate) fn verify(session: &Session, id: &str, scratch: Option<&Path>) -> Result<Snapshot> {
    read(session, id, scratch.map(Staging::create).transpose()?.as_ref())
}

fn read(session: &Session, id: &str, staging: Option<&Staging>) -> Result<Snapshot> {
    let _lock = Lock::take_for_reading(session)?;
    let file = session.snapshot(id)?;
    let mut snapshot = Snapshot::of(&file);
    let watch = &session.backend.watch;
    watch.update(|progress| {
        progress.phase = Phase::Restoring;
        progress.total_bytes = file.summary.is_some().then_some(snapshot.bytes);
    });
    tree::extract(session, file.tree, staging)?;
    let restored = watch.progress();
    // A summary of restic's own counts other things, or is missing.
    if snapshot.consistency.is_some() && file.summary.is_some() {
        if (restored.files, restored.bytes) != (snapshot.files, snapshot.bytes) {
            return Err(Error::damaged(format!(
                "the snapshot has {} files with {} bytes, but {} with {} were saved",
                restored.files, restored.bytes, snapshot.files, snapshot.bytes
            )));
        }
    } else {
        snapshot.files = restored.files;
        snapshot.bytes = restored.bytes;
    }
    Ok(snapshot)
}

/// A private folder beside the destination, in which the restore grows. It is removed when it is dropped.
struct Staging {
    path: PathBuf,
    folder: File,
    /// Holds a link to each file with several names, so that no table of them is needed in memory.
    links: File,
}

impl Staging {
    fn create(destination: &Path) -> Result<Self> {
        let name = destination.file_name().filter(|_| destination.is_absolute());
        let name =
            name.ok_or_else(|| Error::invalid(format!("invalid folder {destination:?}: give an absolute path")))?;
        if destination.symlink_metadata().is_ok() {
            return Err(unwritable(destination, &Errno::EXIST.into()));
        }
        let path = destination.with_file_name(format!(".{}.restoring", name.display()));
        Self::create_at(&path).map_err(|error| unwritable(&path, &error))
    }

    fn create_at(path: &Path) -> io::Result<Self> {
        match DirBuilder::new().mode(0o700).create(path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let folder = File::from(entry::open_folder(CWD, path.as_os_str())?);
        rustix::fs::flock(&folder, FlockOperation::NonBlockingLockExclusive)
            .map_err(|_| io::Error::other("another restore uses it"))?;
        // A restore that was killed has left its files.
        skep_os::file::empty_directory(path)?;
        // Restored files must not inherit an ACL from the folders above.
        match rustix::fs::fremovexattr(&folder, "system.posix_acl_default") {
            Ok(()) | Err(Errno::NODATA | Errno::NOTSUP) => {}
            Err(errno) => return Err(errno.into()),
        }
        let links = File::from(entry::create_folder(&folder, "links".as_ref())?);
        Ok(Self { path: path.to_owned(), folder, links })
    }

    fn move_to(self, destination: &Path) -> io::Result<()> {
        fs::remove_dir_all(self.path.join("links"))?;
        rustix::fs::syncfs(&self.folder)?;
        rustix::fs::renameat_with(&self.folder, DATA_FOLDER, CWD, destination, RenameFlags::NOREPLACE)?;
        skep_os::file::sync_directory(destination.parent().unwrap_or(destination))
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // The next restore to this destination removes the files that stay.
        let _ = fs::remove_dir_all(&self.path);
    }
}

fn unwritable(path: &Path, cause: &io::Error) -> Error {
    Error::new(ErrorKind::Destination, format!("writing {path:?}: {cause}"))
}
