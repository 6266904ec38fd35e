//! Private folders for a backup job's temporary files, and checks of the free space on their disks.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, Mode, OFlags};

use crate::error::{Error, ErrorKind, Result};
use crate::job::{Action, Backup, Source};

/// Room that a job leaves to the tasks on the same disk: a twentieth of the disk, but at most this.
const MAX_RESERVE_BYTES: u64 = 256 << 20;

/// A folder that only one job uses. It is removed when it is dropped.
pub(crate) struct Scratch {
    pub(crate) path: PathBuf,
    pub(crate) folder: File,
}

impl Scratch {
    /// Creates the scratch folder of a backup of `volume`.
    pub(crate) fn beside(volume: &Path, path: &Path) -> Result<Self> {
        let (Some(parent), Some(name)) = (path.parent().filter(|_| path.is_absolute()), path.file_name()) else {
            return Err(Error::invalid(format!("invalid scratch folder {path:?}: give an absolute path")));
        };
        let resolved = parent.canonicalize().map_err(|error| unusable(path, &error))?.join(name);
        let volume = volume.canonicalize().unwrap_or_else(|_| volume.to_owned());
        if resolved.starts_with(&volume) || volume.starts_with(&resolved) {
            return Err(Error::invalid(format!("invalid scratch folder {path:?}: choose one beside the volume")));
        }
        Self::create(&resolved).map_err(|error| unusable(path, &error))
    }

    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        match DirBuilder::new().mode(0o700).create(path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let folder = File::from(rustix::fs::open(path, flags, Mode::empty())?);
        rustix::fs::flock(&folder, FlockOperation::NonBlockingLockExclusive)
            .map_err(|_| io::Error::other("another job uses it"))?;
        // A job that was killed has left its files.
        skep_os::file::empty_directory(path)?;
        Ok(Self { path: path.to_owned(), folder })
    }

    /// Returns the bytes that the job may still write to this disk.
    pub(crate) fn room(&self) -> io::Result<u64> {
        let disk = rustix::fs::fstatvfs(&self.folder)?;
        let reserve = MAX_RESERVE_BYTES.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 20);
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(reserve))
    }

    pub(crate) fn ensure_room(&self, bytes: u64) -> io::Result<()> {
        let room = self.room()?;
        if bytes <= room {
            return Ok(());
        }
        let message = format!("it needs {} MiB, and the disk can spare {} MiB", bytes.div_ceil(1 << 20), room >> 20);
        Err(io::Error::new(io::ErrorKind::StorageFull, message))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // The next job with this folder removes the files that stay.
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// Returns the folder in which the restore to `destination` grows.
pub(crate) fn staging_path(destination: &Path) -> Result<PathBuf> {
    let name = destination.file_name().filter(|_| destination.is_absolute());
    let name = name.ok_or_else(|| Error::invalid(format!("invalid folder {destination:?}: give an absolute path")))?;
    Ok(destination.with_file_name(format!(".{}.restoring", name.display())))
}

/// Removes the temporary files of a job whose process has ended without doing so.
pub(crate) fn remove_leftovers(action: &Action) {
    match action {
        Action::Backup { backup: Backup { source: Source::Paused { folder, scratch }, .. }, .. }
            if scratch.exists() =>
        {
            drop(Scratch::beside(folder, scratch));
        }
        Action::Restore { folder, .. }
        | Action::Extract { folder, .. }
        | Action::Verify { scratch: Some(folder), .. } => {
            drop(staging_path(folder).ok().filter(|path| path.exists()).map(|path| Scratch::create(&path)));
        }
        _ => {}
    }
}

pub(crate) fn unusable(path: &Path, cause: &io::Error) -> Error {
    Error::new(ErrorKind::Scratch, format!("keeping changed files in {path:?}: {cause}"))
}
