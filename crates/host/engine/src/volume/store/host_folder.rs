//! Replaces the files in a bind-mounted host folder, for example in a restore, and keeps the old files.
//!
//! The swarm tracks such a folder through a placeholder, which is an empty volume. When the swarm orders this host to
//! replace the placeholder's data, the host replaces the folder's files too.
//!
//! A set of files that is not in use, such as the old files or the files of a pending restore, is kept in
//! `.skep-aside-KEY/_data`, where `KEY` names the set. That directory is next to the host folder, so one rename can put
//! the set in the folder's place. A host folder that is a mount point cannot be renamed. In that case the unused sets
//! are kept inside the folder, and are moved one entry at a time.
//!
//! Each step can be repeated after a crash. All methods do blocking I/O.

use std::ffi::OsString;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

use skep_model::data::backup::ASIDE_PREFIX;
use skep_os::file::sync_directory;

use super::deletion::{mounts_in, refuse_mount};
use super::scratch::delete_in_background;
use super::{DATA, Result};
use crate::volume::error::VolumeError;

/// Name of a copy's files while they move into a mount point.
const ARRIVING: &str = "arriving";

/// A folder or a single file.
pub struct HostFolder {
    path: PathBuf,
    is_mount_point: bool,
}

impl HostFolder {
    pub fn at(path: &str) -> Result<Self> {
        let path = fs::canonicalize(path).unwrap_or_else(|_| path.into());
        Ok(Self { is_mount_point: mounts_in(&path)?.contains(&path), path })
    }

    /// The path without links.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn is_mount_point(&self) -> bool {
        self.is_mount_point
    }

    pub fn has_files(&self) -> bool {
        self.path.is_file() || entries(&self.path).is_ok_and(|names| names.iter().any(|name| name != "lost+found"))
    }

    fn base(&self) -> &Path {
        self.path.parent().filter(|_| !self.is_mount_point).unwrap_or(&self.path)
    }

    fn copy(&self, key: &str) -> PathBuf {
        self.base().join(format!("{ASIDE_PREFIX}{key}"))
    }

    pub fn has_copy(&self, key: &str) -> bool {
        self.copy(key).symlink_metadata().is_ok_and(|found| found.is_dir())
    }

    /// Returns the path of a copy's files, if it has any.
    pub fn files_of_copy(&self, key: &str) -> Option<PathBuf> {
        Some(self.copy(key).join(DATA)).filter(|files| self.has_copy(key) && !files.is_symlink() && files.exists())
    }

    /// Returns the path at which a copy's files belong. The caller creates it.
    pub fn prepare_copy(&self, key: &str) -> Result<PathBuf> {
        refuse_mount(mounts_in(&self.path)?.iter().find(|point| **point != self.path))?;
        let copy = self.copy(key);
        if !self.has_copy(key) {
            let create = fs::create_dir_all(self.base()).and_then(|()| fs::DirBuilder::new().mode(0o700).create(&copy));
            create.and_then(|()| sync_directory(self.base())).map_err(VolumeError::io("create", &copy))?;
        }
        Ok(copy.join(DATA))
    }

    /// Makes the present files the copy with this key.
    pub fn set_aside(&self, key: &str) -> Result<()> {
        let data = self.prepare_copy(key)?;
        let moved = match self.is_mount_point {
            true => fs::create_dir_all(&data).and_then(|()| move_entries(&self.path, &data)),
            false if self.path.exists() => fs::rename(&self.path, &data),
            false => Ok(()),
        };
        moved.and_then(|()| sync_directory(&self.copy(key))).map_err(VolumeError::io("set aside", &self.path))
    }

    /// Puts a copy's files in place. Files that the swarm did not know of are kept as the copy `before-KEY`.
    pub fn bring_back(&self, key: &str) -> Result<()> {
        let (data, arriving) = (self.copy(key).join(DATA), self.copy(key).join(ARRIVING));
        if data.exists() && self.has_files() {
            self.set_aside(&format!("before-{key}"))?;
        }
        let put_in_place = || {
            if data.exists() && !self.is_mount_point && self.path.is_dir() {
                fs::remove_dir(&self.path)?;
            }
            if data.exists() {
                fs::rename(&data, if self.is_mount_point { &arriving } else { &self.path })?;
            }
            if arriving.exists() {
                move_entries(&arriving, &self.path)?;
                fs::remove_dir(&arriving)?;
            }
            fs::remove_dir(self.copy(key))?;
            sync_directory(self.base())
        };
        put_in_place().map_err(VolumeError::io("replace", &self.path))
    }

    pub fn discard(&self, key: &str) -> Result<()> {
        delete_in_background(self.copy(key)).map_err(VolumeError::io("delete", &self.copy(key)))
    }
}

/// The names in a folder, without its copies.
fn entries(folder: &Path) -> io::Result<Vec<OsString>> {
    let mut names: Vec<OsString> =
        fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?;
    names.retain(|name| !name.as_encoded_bytes().starts_with(ASIDE_PREFIX.as_bytes()));
    Ok(names)
}

/// The owner and the mode of the folder go with its entries. A task may have left a link in the place of either folder.
fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    let original = from.symlink_metadata()?;
    if !original.is_dir() || !to.symlink_metadata()?.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    entries(from)?.iter().try_for_each(|name| fs::rename(from.join(name), to.join(name)))?;
    std::os::unix::fs::lchown(to, Some(original.uid()), Some(original.gid()))?;
    fs::set_permissions(to, original.permissions())?;
    sync_directory(to)
}
