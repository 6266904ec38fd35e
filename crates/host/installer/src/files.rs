//! Paths and operations of the files that an upgrade uses on a host.
//!
//! The daemon shares the files `lock`, `confirmation` and `failure` with the upgrade guard, which is the process that
//! installs the new binary. The two processes may be of different releases, so the names and contents of these files
//! must not change.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::error::{Result, cannot};

/// Leads to the running program, also after its file was replaced.
pub(crate) const RUNNING: &str = "/proc/self/exe";
pub(crate) const BUFFER_BYTES: usize = 256 << 10;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Files {
    /// The file from which the daemon is started.
    pub(crate) program: PathBuf,
    /// Folder in the data root.
    pub(crate) folder: PathBuf,
}

impl Files {
    /// The new and the old program lie beside the installed one, so that either step is a rename and needs no room.
    pub(crate) fn new_program(&self) -> PathBuf {
        self.program.with_file_name(".skep.new")
    }

    pub(crate) fn old_program(&self) -> PathBuf {
        self.program.with_file_name(".skep.old")
    }

    /// The old program, after an upgrade that succeeded.
    pub(crate) fn previous(&self) -> PathBuf {
        self.folder.join("previous")
    }

    pub(crate) fn upload(&self) -> PathBuf {
        self.folder.join("upload")
    }

    pub(crate) fn job(&self) -> PathBuf {
        self.folder.join("job.json")
    }

    pub(crate) fn package_log(&self) -> PathBuf {
        self.folder.join("package.log")
    }

    /// The guard locks this file while it runs.
    pub(crate) fn lock(&self) -> PathBuf {
        self.folder.join("lock")
    }

    /// A daemon that has come up writes the digest of its program here.
    pub(crate) fn confirmation(&self) -> PathBuf {
        self.folder.join("confirmation")
    }

    /// The guard writes the reason of a failure here.
    pub(crate) fn failure(&self) -> PathBuf {
        self.folder.join("failure")
    }

    pub(crate) fn is_guarded(&self) -> bool {
        File::open(self.lock()).is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    pub(crate) fn discard_staged(&self) {
        remove([self.upload(), self.new_program()]);
    }

    /// Makes `source` the installed program.
    pub(crate) fn put_in_place(&self, source: &Path) -> Result<()> {
        fs::rename(source, &self.program).map_err(cannot("replace", &self.program))?;
        self.program.parent().map_or(Ok(()), skep_os::file::sync_directory).map_err(cannot("sync", &self.program))
    }

    /// Changes when the installed program is replaced.
    pub(crate) fn program_inode(&self) -> Option<u64> {
        fs::metadata(&self.program).ok().map(|file| file.ino())
    }
}

/// Removes files that may be absent.
pub(crate) fn remove(paths: impl IntoIterator<Item = PathBuf>) {
    for path in paths {
        let _ = fs::remove_file(path);
    }
}

/// Makes a written program executable and durable.
pub(crate) fn seal(program: &Path) -> Result<()> {
    fs::set_permissions(program, Permissions::from_mode(0o755))
        .and_then(|()| File::open(program)?.sync_all())
        .map_err(cannot("write", program))
}

pub(crate) fn copy_program(from: &Path, to: &Path) -> Result<()> {
    remove([to.to_owned()]);
    fs::copy(from, to).inspect_err(|_| remove([to.to_owned()])).map_err(cannot("write", to))?;
    seal(to)
}

/// Returns a file's SHA-256 in hex.
pub(crate) async fn digest(path: PathBuf) -> Result<String> {
    skep_os::blocking(move || hash(&path).map_err(cannot("read", &path))).await
}

fn hash(path: &Path) -> io::Result<String> {
    let mut file = BufReader::with_capacity(BUFFER_BYTES, File::open(path)?);
    let mut hasher = Sha256::new();
    while !file.fill_buf()?.is_empty() {
        hasher.update(file.buffer());
        file.consume(file.buffer().len());
    }
    Ok(hex::encode(hasher.finalize()))
}
