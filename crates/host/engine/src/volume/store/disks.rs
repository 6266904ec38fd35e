//! Remembers which disk holds each host folder that a task bind-mounts.
//!
//! After a reboot that disk may not be mounted, and a database would then start with an empty folder. The engine uses
//! this module to detect the missing disk, and refuses to start the task. The methods do blocking I/O.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use sha2::{Digest as _, Sha256};

use super::{VolumeStore, write_json};
use crate::volume::Result;

/// Directory with a note for each mount point. Not a valid volume name.
const DISKS: &str = ".disks";
/// A tree with more folders than this counts as filled, even without a file.
const MAX_EMPTY_FOLDERS: usize = 1_000;

/// A disk that had a task's folder, and is not mounted now.
#[derive(Debug, PartialEq, Eq)]
pub struct MissingDisk {
    pub mount_point: PathBuf,
    /// The file that remembers it.
    pub note: PathBuf,
}

impl VolumeStore {
    /// Notes the disk that has the folder, unless that is the root's.
    pub(crate) fn note_disk(&self, folder: &Path) -> Result<()> {
        let folder = resolved(folder);
        let mount_point = folder.ancestors().find(|path| is_mounted(path)).filter(|path| path.parent().is_some());
        match mount_point {
            Some(path) if !self.disk_note(path).exists() => {
                self.make_area(DISKS)?;
                write_json(&self.disk_note(path), &path.to_string_lossy())
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the disk whose absence leaves the folder without files.
    pub fn missing_disk(&self, folder: &Path) -> Option<MissingDisk> {
        let folder = resolved(folder);
        let mut unmounted = folder.ancestors().take_while(|path| !is_mounted(path));
        let mount_point = unmounted.find(|path| self.disk_note(path).exists())?;
        let is_empty = has_files(&folder).map_or_else(|error| error.kind() == ErrorKind::NotFound, |found| !found);
        is_empty.then(|| MissingDisk { mount_point: mount_point.to_owned(), note: self.disk_note(mount_point) })
    }

    fn disk_note(&self, mount_point: &Path) -> PathBuf {
        let hash = Sha256::digest(mount_point.as_os_str().as_encoded_bytes());
        self.inner.root.join(DISKS).join(hex::encode(&hash[..8]))
    }
}

fn resolved(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

fn is_mounted(path: &Path) -> bool {
    let status = statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
    status.is_ok_and(|status| status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// Whether a folder has files. Empty folders do not count, since `mkdir -p`, mounts and `lost+found` leave them.
pub fn has_files(root: &Path) -> io::Result<bool> {
    let mut unvisited = vec![root.to_owned()];
    let mut seen = 0;
    while let Some(folder) = unvisited.pop() {
        for entry in folder.read_dir()? {
            let entry = entry?;
            seen += 1;
            if !entry.file_type()?.is_dir() || seen > MAX_EMPTY_FOLDERS {
                return Ok(true);
            }
            unvisited.push(entry.path());
        }
    }
    Ok(false)
}
