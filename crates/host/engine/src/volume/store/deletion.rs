//! Deletes the folders of volumes and of their copies. If a file system is mounted inside such a folder, the files on
//! that file system are never deleted. The functions block.
//!
//! The functions find mounts in the kernel's mount table. Comparing device numbers would miss a bind mount of the same
//! file system.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::volume::{Result, VolumeError};

const MOUNTS: &str = "/proc/self/mountinfo";
/// Position of the mount point in a line of that table.
const MOUNT_POINT_FIELD: usize = 4;

/// Fails if anything is mounted on `folder` or below it.
pub(super) fn check_has_no_mount(folder: &Path) -> Result<()> {
    refuse_mount(mounts_in(folder)?.first())
}

/// Returns the mount points on `folder` and below it.
pub(super) fn mounts_in(folder: &Path) -> Result<Vec<PathBuf>> {
    let folder = match fs::canonicalize(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        found => found.map_err(VolumeError::io("find", folder))?,
    };
    let table = fs::read(MOUNTS).map_err(VolumeError::io("read", MOUNTS))?;
    let lines = table.split(|byte| *byte == b'\n');
    let points = lines.filter_map(|line| line.split(|byte| *byte == b' ').nth(MOUNT_POINT_FIELD)).map(unescaped);
    Ok(points.filter(|point| point.starts_with(&folder)).collect())
}

pub(super) fn refuse_mount(point: Option<&PathBuf>) -> Result<()> {
    match point {
        Some(point) => Err(VolumeError::Conflict(format!(
            "something else is mounted on {}, and its files are not deleted or replaced with a volume; unmount it first",
            point.display()
        ))),
        None => Ok(()),
    }
}

/// The table has white space and backslashes as a backslash and three octal digits.
fn unescaped(field: &[u8]) -> PathBuf {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut path = parts.next().unwrap_or_default().to_vec();
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(3)) {
        path.push(digits.iter().fold(0, |byte, digit| (byte << 3) | (digit & 7)));
        path.extend(rest);
    }
    OsString::from_vec(path).into()
}

/// Deletes an entry of the scratch directory. After a failure it stays there, and the next start tries again.
pub(super) fn delete(path: &Path) {
    let deleted = check_has_no_mount(path).and_then(|()| {
        let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
        match removed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(VolumeError::io("delete", path)),
        }
    });
    if let Err(error) = deleted {
        let error = skep_model::error::sentence(&error);
        tracing::warn!(error, "could not delete the files of a volume, the next start tries again");
    }
}

/// Empties the scratch directory, which is created if need be.
pub(super) fn empty(scratch: &Path) -> io::Result<()> {
    fs::create_dir_all(scratch)?;
    for entry in fs::read_dir(scratch)? {
        delete(&entry?.path());
    }
    Ok(())
}
