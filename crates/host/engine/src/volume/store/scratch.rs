//! Scratch folders on the volumes' file system, for the files of a backup or a restore. The methods block.

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use super::{DATA, SCRATCH, VolumeStore, random_name};
use crate::volume::{Result, VolumeError};

/// A folder that no survey lists. It is deleted when this is dropped, or else when the daemon starts again.
#[derive(Debug)]
pub struct ScratchFolder {
    path: PathBuf,
}

impl VolumeStore {
    /// Creates an empty folder that only root can enter.
    pub fn scratch_folder(&self) -> Result<ScratchFolder> {
        let path = self.scratch();
        fs::DirBuilder::new().mode(0o700).create(&path).map_err(VolumeError::io("create", &path))?;
        Ok(ScratchFolder { path })
    }

    /// Returns a new path in the directory that is emptied at every start.
    pub(super) fn scratch(&self) -> PathBuf {
        self.inner.root.join(SCRATCH).join(random_name())
    }
}

impl ScratchFolder {
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The place where [`VolumeStore::keep_aside`] expects a volume's files. The caller creates it.
    pub fn data(&self) -> PathBuf {
        self.path.join(DATA)
    }
}

impl Drop for ScratchFolder {
    fn drop(&mut self) {
        if let Err(error) = delete_in_background(self.path.clone()) {
            tracing::warn!(path = %self.path.display(), %error, "could not delete a scratch folder, the next start will");
        }
    }
}

/// Deletes a folder of the directory that is emptied at every start.
pub(super) fn delete_in_background(scratch: PathBuf) -> std::io::Result<()> {
    let delete = move || super::deletion::delete(&scratch);
    std::thread::Builder::new().name("delete-copy".to_owned()).spawn(delete).map(drop)
}
