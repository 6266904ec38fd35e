//! Restores a volume from a backup, or tests that the backup can be restored.
//!
//! The restore function of the library `rustic_core` is not used. It holds a plan of all files and 20 pack files in
//! memory, panics when a disk is full, and only logs a failure to set a file's owner. Instead, `tree.rs` walks the
//! snapshot and creates the files, `content.rs` fetches and checks their data, and `entry.rs` has the system calls.

mod browse;
mod content;
mod entry;
mod tree;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustic_core::repofile::SnapshotFile;
use rustix::fs::{CWD, RenameFlags};
use rustix::io::Errno;
use skep_model::data::backup::Snapshot;

pub(crate) use self::browse::browse;
use crate::error::{Error, ErrorKind, Result};
use crate::job::{Outcome, Phase};
use crate::repository::Session;
use crate::scratch::{Scratch, staging_path};
use crate::snapshot::{self, DATA_FOLDER};

/// Writes nothing to the target, not even a lock. A prune beside it can remove data, but cannot change it.
pub(crate) fn restore(session: &Session, id: &str, folder: &Path) -> Result<Outcome> {
    let staging = Staging::create(folder)?;

    let file = session.snapshot(id)?;
    let needed = snapshot::disk_bytes(&file).unwrap_or(0);
    staging.scratch.ensure_room(needed).map_err(|error| unwritable(folder, &error))?;
    let snapshot = read(session, &file, Some(&staging))?;

    staging.move_to(folder).map_err(|error| unwritable(folder, &error))?;
    Ok(Outcome::Restored { snapshot })
}

pub(crate) fn extract(session: &Session, id: &str, path: &str, folder: &Path) -> Result<Outcome> {
    let staging = Staging::create(folder)?;
    let file = session.snapshot(id)?;
    tree::extract(session, file.tree, path, Some(&staging))?;
    staging.move_to(folder).map_err(|error| unwritable(folder, &error))?;
    Ok(Outcome::Restored { snapshot: snapshot::read(&file) })
}

/// Writes only if half of the disk's room stays free, since nobody has asked for a test restore.
pub(crate) fn verify(session: &Session, id: &str, scratch: Option<&Path>) -> Result<Outcome> {
    let file = session.snapshot(id)?;
    let staging = match scratch.zip(snapshot::disk_bytes(&file)) {
        Some((folder, needed)) => Staging::create_if_room(folder, needed.saturating_mul(2))?,
        None => None,
    };
    Ok(Outcome::Verified { snapshot: read(session, &file, staging.as_ref())?, was_written: staging.is_some() })
}

fn read(session: &Session, file: &SnapshotFile, staging: Option<&Staging>) -> Result<Snapshot> {
    let mut snapshot = snapshot::read(file);
    let watch = &session.backend.watch;
    watch.update(|progress| {
        progress.phase = Phase::Restoring;
        progress.total_bytes = file.summary.is_some().then_some(snapshot.bytes);
    });
    tree::extract(session, file.tree, "", staging)?;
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
    scratch: Scratch,
    /// Holds a link to each file with several names, so that no table of them is needed in memory.
    links: File,
}

impl Staging {
    fn create(destination: &Path) -> Result<Self> {
        let path = Self::path_for(destination)?;
        Self::create_at(&path).map_err(|error| unwritable(&path, &error))
    }

    fn create_if_room(destination: &Path, bytes: u64) -> Result<Option<Self>> {
        let path = Self::path_for(destination)?;
        match Self::create_at(&path).and_then(|staging| staging.scratch.ensure_room(bytes).map(|()| staging)) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(None),
            other => other.map(Some).map_err(|error| unwritable(&path, &error)),
        }
    }

    fn path_for(destination: &Path) -> Result<PathBuf> {
        match destination.symlink_metadata() {
            Ok(_) => Err(Error::invalid(format!("{destination:?} exists: choose a new folder"))),
            Err(_) => staging_path(destination),
        }
    }

    fn create_at(path: &Path) -> io::Result<Self> {
        let scratch = Scratch::create(path)?;
        // Restored files must not inherit an ACL from the folders above.
        match rustix::fs::fremovexattr(&scratch.folder, "system.posix_acl_default") {
            Ok(()) | Err(Errno::NODATA | Errno::NOTSUP) => {}
            Err(errno) => return Err(errno.into()),
        }
        let links = File::from(entry::create_folder(&scratch.folder, "links".as_ref())?);
        Ok(Self { scratch, links })
    }

    fn move_to(self, destination: &Path) -> io::Result<()> {
        fs::remove_dir_all(self.scratch.path.join("links"))?;
        rustix::fs::syncfs(&self.scratch.folder)?;
        rustix::fs::renameat_with(&self.scratch.folder, DATA_FOLDER, CWD, destination, RenameFlags::NOREPLACE)?;
        skep_os::file::sync_directory(destination.parent().unwrap_or(destination))
    }
}

fn unwritable(path: &Path, cause: &io::Error) -> Error {
    Error::new(ErrorKind::Destination, format!("writing {path:?}: {cause}"))
}
