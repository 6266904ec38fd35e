//! Walks a volume's folder.
//!
//! A container can swap a folder for a link during the walk. So each entry is named relative to its open folder, and no
//! link is followed.

use std::collections::BTreeSet;
use std::ffi::{CStr, CString, OsStr, OsString};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, StatxFlags, makedev, openat};
use serde::{Deserialize, Serialize};
use skep_model::data::backup::{ASIDE_PREFIX, Details};

use crate::error::{Error, ErrorKind, Result};
use crate::watch::Watch;

/// Limit of nested folders. Each level holds a descriptor.
pub(crate) const MAX_DEPTH: usize = 256;
const BLOCK_BYTES: u64 = 4096;

/// The metadata of an inode. Times are seconds and nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stat {
    pub(crate) device: u64,
    pub(crate) inode: u64,
    pub(crate) mode: u32,
    pub(crate) owner: u32,
    pub(crate) group: u32,
    pub(crate) links: u32,
    pub(crate) size: u64,
    pub(crate) mtime: (i64, u32),
    pub(crate) ctime: (i64, u32),
    /// The device that a device file stands for.
    pub(crate) special_device: u64,
}

impl Stat {
    /// Returns the metadata of an open file, and its room as in [`Found::room`].
    pub(crate) fn of(file: impl AsFd) -> io::Result<(Self, u64)> {
        Self::at(file, c"")
    }

    fn at(folder: impl AsFd, name: &CStr) -> io::Result<(Self, u64)> {
        let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::EMPTY_PATH;
        let raw = rustix::fs::statx(folder, name, flags, StatxFlags::BASIC_STATS)?;
        let stat = Self {
            device: makedev(raw.stx_dev_major, raw.stx_dev_minor),
            inode: raw.stx_ino,
            mode: raw.stx_mode.into(),
            owner: raw.stx_uid,
            group: raw.stx_gid,
            links: raw.stx_nlink,
            size: raw.stx_size,
            mtime: (raw.stx_mtime.tv_sec, raw.stx_mtime.tv_nsec),
            ctime: (raw.stx_ctime.tv_sec, raw.stx_ctime.tv_nsec),
            special_device: makedev(raw.stx_rdev_major, raw.stx_rdev_minor),
        };
        let room = raw.stx_blocks.saturating_mul(512).min(stat.size.next_multiple_of(BLOCK_BYTES));
        let names = if stat.kind() == FileType::Directory { 1 } else { stat.links.max(1) };
        Ok((stat, room / u64::from(names)))
    }

    pub(crate) fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.mode)
    }

    /// Returns the size of a regular file, and 0 for all others.
    pub(crate) fn content_bytes(&self) -> u64 {
        if self.kind() == FileType::RegularFile { self.size } else { 0 }
    }
}

/// An entry as the walk met it. In a volume in use, its name may lead to another file by now.
pub(crate) struct Found {
    /// Path within the volume. That of the root is empty.
    pub(crate) path: PathBuf,
    pub(crate) stat: Stat,
    /// Disk space of a copy: holes take none, and the names of a file share it.
    pub(crate) room: u64,
    /// A folder is `.` in itself, so that it stays the folder that was listed.
    folder: Arc<OwnedFd>,
    name: CString,
}

impl Found {
    /// Returns a descriptor of the entry without opening it for reading, which could block or start a device.
    pub(crate) fn pin(&self) -> io::Result<OwnedFd> {
        Ok(openat(&self.folder, &self.name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writers {
    /// An entry may vanish, and is left out then.
    Running,
    Frozen,
}

/// The entries that belong to a backup.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scope {
    /// The name of a single file of the host.
    only: Option<OsString>,
    /// True for a folder of the host, in which restores set copies aside.
    is_folder: bool,
    excluded: BTreeSet<PathBuf>,
}

impl Scope {
    pub(crate) fn of(details: &Details, path: &Path) -> Self {
        Self {
            only: path.file_name().filter(|_| details.is_file).map(OsStr::to_owned),
            is_folder: details.folder.is_some(),
            excluded: details.excluded.iter().map(PathBuf::from).collect(),
        }
    }

    pub(crate) fn is_file(&self) -> bool {
        self.only.is_some()
    }

    /// `folder` is the path of the entry's folder within the volume.
    fn has(&self, folder: &Path, name: &CStr) -> bool {
        let name = OsStr::from_bytes(name.to_bytes());
        let is_in_root = folder.as_os_str().is_empty();
        match &self.only {
            Some(only) if is_in_root => only == name,
            _ if is_in_root && self.is_folder && name.as_bytes().starts_with(ASIDE_PREFIX.as_bytes()) => false,
            _ => self.excluded.is_empty() || !self.excluded.contains(&folder.join(name)),
        }
    }
}

/// The entries in the order of [`Path`]: each folder before its content, which is sorted by name. Sockets are left out,
/// since no restore can bring them back.
pub(crate) struct Walk {
    /// The root's path, for errors.
    location: PathBuf,
    writers: Writers,
    scope: Scope,
    levels: Vec<Level>,
    watch: Watch,
}

struct Level {
    folder: Arc<OwnedFd>,
    path: PathBuf,
    names: std::vec::IntoIter<CString>,
}

impl Walk {
    pub(crate) fn new(root: Arc<OwnedFd>, location: &Path, writers: Writers, scope: Scope, watch: &Watch) -> Self {
        let above = Level { folder: root, path: PathBuf::new(), names: vec![c".".to_owned()].into_iter() };
        Self { location: location.to_owned(), writers, scope, levels: vec![above], watch: watch.clone() }
    }

    fn visit(&mut self, mut folder: Arc<OwnedFd>, mut name: CString, path: &Path) -> io::Result<Option<Found>> {
        let (mut stat, room) = Stat::at(&folder, &name)?;
        match stat.kind() {
            FileType::Socket | FileType::Unknown => return Ok(None),
            FileType::Directory if self.levels.len() > MAX_DEPTH => {
                return Err(io::Error::other(format!("folders are nested more than {MAX_DEPTH} deep")));
            }
            FileType::Directory => {
                let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                folder = Arc::new(openat(&folder, &name, flags, Mode::empty())?);
                name = c".".to_owned();
                stat = Stat::of(&folder)?.0;
                let mut names = names_in(&folder)?;
                names.retain(|name| self.scope.has(path, name));
                let names = names.into_iter();
                self.levels.push(Level { folder: folder.clone(), path: path.to_owned(), names });
            }
            _ => {}
        }
        Ok(Some(Found { path: path.to_owned(), stat, room, folder, name }))
    }
}

impl Iterator for Walk {
    type Item = Result<Found>;

    fn next(&mut self) -> Option<Result<Found>> {
        loop {
            let is_root = self.levels.len() == 1;
            let level = self.levels.last_mut()?;
            let Some(name) = level.names.next() else {
                self.levels.pop();
                continue;
            };
            if let Err(error) = self.watch.step() {
                return Some(Err(error));
            }
            let path = if is_root { PathBuf::new() } else { level.path.join(OsStr::from_bytes(name.to_bytes())) };
            let folder = level.folder.clone();
            match self.visit(folder, name, &path) {
                Ok(Some(found)) => return Some(Ok(found)),
                Ok(None) => {}
                Err(error) if has_vanished(&error) && self.writers == Writers::Running && !is_root => {}
                Err(error) => return Some(Err(unreadable(&self.location.join(path), &error))),
            }
        }
    }
}

/// Returns true if an entry was removed, or a folder was replaced by something else.
pub(crate) fn has_vanished(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// Returns a path that leads to the descriptor's own file, even if that is a link or has been renamed.
pub(crate) fn path_of(descriptor: impl AsFd) -> String {
    format!("/proc/self/fd/{}", descriptor.as_fd().as_raw_fd())
}

fn names_in(folder: impl AsFd) -> io::Result<Vec<CString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(folder)? {
        names.push(entry?.file_name().to_owned());
    }
    names.retain(|name| !matches!(name.to_bytes(), b"." | b".."));
    names.sort_unstable();
    // A folder that changes while it is listed can give a name twice.
    names.dedup();
    Ok(names)
}

pub(crate) fn unreadable(path: &Path, cause: &io::Error) -> Error {
    Error::new(ErrorKind::Source, format!("reading {path:?}: {cause}"))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;

    /// Returns a folder with the volume `v`, which has `a`, `b/inner` and `b.c`, and its walk after the top folder.
    fn begun(writers: Writers) -> (tempfile::TempDir, Walk) {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir_all(folder.path().join("v/b")).unwrap();
        for name in ["v/a", "v/b/inner", "v/b.c"] {
            fs::write(folder.path().join(name), name).unwrap();
        }
        let root = Arc::new(File::open(folder.path().join("v")).unwrap().into());
        let mut walk = Walk::new(root, Path::new("v"), writers, Scope::default(), &Watch::default());
        assert_eq!(walk.next().unwrap().unwrap().path, Path::new(""));
        (folder, walk)
    }

    #[test]
    fn entries_come_in_the_order_of_their_paths() {
        let (_folder, walk) = begun(Writers::Frozen);
        let paths = Vec::from_iter(walk.map(|found| found.unwrap().path));
        assert_eq!(paths, ["a", "b", "b/inner", "b.c"].map(PathBuf::from));
        assert!(paths.is_sorted());
    }

    #[test]
    fn a_folder_that_becomes_a_link_is_not_followed() {
        let (folder, mut walk) = begun(Writers::Running);
        assert_eq!(walk.nth(1).unwrap().unwrap().path, Path::new("b"));
        fs::create_dir(folder.path().join("outside")).unwrap();
        fs::write(folder.path().join("outside/inner"), "outside").unwrap();
        fs::rename(folder.path().join("v/b"), folder.path().join("v/moved")).unwrap();
        std::os::unix::fs::symlink("../outside", folder.path().join("v/b")).unwrap();
        let inner = walk.next().unwrap().unwrap().pin().unwrap();
        assert_eq!(fs::read_to_string(path_of(&inner)).unwrap(), "v/b/inner");
    }

    #[test]
    fn only_a_volume_in_use_may_lose_a_file_during_the_walk() {
        for (writers, expected) in [(Writers::Running, Ok(3)), (Writers::Frozen, Err(ErrorKind::Source))] {
            let (folder, walk) = begun(writers);
            fs::remove_file(folder.path().join("v/a")).unwrap();
            let found: Result<Vec<Found>> = walk.collect();
            assert_eq!(found.map(|found| found.len()).map_err(|error| error.kind), expected);
        }
    }
}
