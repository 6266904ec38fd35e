//! Disk access of a manager as a trait, so that a simulation can replace it ([`SimDisk`](crate::SimDisk)).
//!
//! `log/` and `snapshot.rs` decide what is written when, and what counts as durable. The guarantees are those of POSIX
//! and no more: bytes are durable after [`DiskFile::sync`], names after [`Disk::sync_dir`].

use std::fmt;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Mode of opening a file. Only the owner can read a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// The file must exist.
    Existing,
    /// The file is created if it is missing, and truncated otherwise.
    Empty,
}

/// Operations on directories and names.
pub trait Disk: fmt::Debug + Send + Sync + 'static {
    /// Creates `dir` and its missing parents, accessible only to the owner.
    fn make_dir(&self, dir: &Path) -> io::Result<()>;
    /// Returns the paths of the files in `dir`, in any order.
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>>;
    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn DiskFile>>;
    /// Replaces `to` atomically.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes the names in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Simulated duration of the next piece of work. Zero for a real disk, which takes its time by itself.
    fn latency(&self) -> Duration {
        Duration::ZERO
    }
}

/// One open file.
pub trait DiskFile: fmt::Debug + Send + Sync + 'static {
    fn len(&self) -> io::Result<u64>;
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Fills `out` from `offset`, or fails with `UnexpectedEof`.
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;
    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Sets the length. New bytes are zero.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Takes the disk's blocks for the file up to this length, without changing the file. It does what the disk allows.
    fn preallocate(&self, _len: u64) {}
    /// Makes everything written so far durable.
    fn sync(&self) -> io::Result<()>;
    /// Locks the file against all other handles, also those of this process, until it is closed. Returns false if
    /// another handle has the lock.
    fn try_lock(&self) -> io::Result<bool>;
}

/// The files of this host.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostDisk;

impl Disk for HostDisk {
    fn make_dir(&self, dir: &Path) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        dir.parent().map_or(Ok(()), |above| self.sync_dir(above))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        fs::read_dir(dir)?.map(|found| Ok(found?.path())).collect()
    }

    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).mode(0o600);
        if how == Open::Empty {
            options.create(true).truncate(true);
        }
        Ok(Box::new(HostFile(options.open(path)?)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }
}

#[derive(Debug)]
struct HostFile(File);

impl DiskFile for HostFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(out, offset)
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write_all_at(data, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn preallocate(&self, len: u64) {
        if let Err(error) = rustix::fs::fallocate(&self.0, rustix::fs::FallocateFlags::KEEP_SIZE, 0, len) {
            tracing::debug!(%error, "cannot take room for the Raft log in advance");
        }
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn try_lock(&self) -> io::Result<bool> {
        match self.0.try_lock() {
            Ok(()) => Ok(true),
            Err(TryLockError::WouldBlock) => Ok(false),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}
