//! Reads a volume's folder for a backup.
//!
//! A container can swap a folder for a link during the walk. So each entry is opened once, relative to its open folder
//! and without following a link, and its metadata and content are read through that descriptor.

use std::ffi::{CStr, CString, OsStr};
use std::fs::File;
use std::io::{self, BufReader, Read, Take};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustic_core::{ReadSource, ReadSourceEntry, RusticResult};
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat};
use rustix::io::Errno;

use crate::error::{Error, ErrorKind, Result};
use crate::mode;
use crate::snapshot::DATA_FOLDER;
use crate::watch::Watch;

/// Limit of nested folders. Each level holds a descriptor.
pub(crate) const MAX_DEPTH: usize = 256;
const READ_BUFFER_BYTES: u64 = 128 << 10;
/// Linux's limit of an extended attribute, and of a file's list of them.
const MAX_ATTRIBUTE_BYTES: usize = 64 << 10;
/// Coarsest resolution of a file system's times.
const TIME_RESOLUTION: SignedDuration = SignedDuration::from_secs(2);
/// First and last second of the years 0 to 9999 that both restic and jiff take in every time zone.
const SECONDS: (i64, i64) = (-62_167_000_000, 253_402_000_000);

#[derive(Clone)]
pub(crate) struct Volume {
    root: Arc<OwnedFd>,
    folder: PathBuf,
    is_paused: bool,
    started: Timestamp,
    watch: Watch,
}

impl Volume {
    pub(crate) fn open(folder: &Path, is_paused: bool, watch: &Watch) -> Result<Self> {
        let failed = |errno: Errno| unreadable(folder, &errno.into());
        let root = rustix::fs::open(folder, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).map_err(failed)?;
        let started = Timestamp::now();
        // A write through `mmap` changes a file's times only if the page is clean. After this sync, every write shows.
        rustix::fs::syncfs(&root).map_err(failed)?;
        Ok(Self { root: Arc::new(root), folder: folder.to_owned(), is_paused, started, watch: watch.clone() })
    }

    /// Returns the change time to store. The next backup skips a file whose size and times are the stored ones, but a
    /// file that has just changed can change again and keep its times. It gets a time that it will never have.
    fn stored_ctime(&self, ctime: Timestamp) -> Timestamp {
        if ctime > self.started - TIME_RESOLUTION { self.started } else { ctime }
    }

    /// Adds up the sizes of files. Errors are left to the walk.
    fn bytes_in(&self, folder: &OwnedFd, depth: usize) -> u64 {
        let mut bytes = 0u64;
        for name in names_in(folder).unwrap_or_default() {
            let Ok(stat) = rustix::fs::statat(folder, &name, AtFlags::SYMLINK_NOFOLLOW) else { continue };
            bytes = bytes.saturating_add(match FileType::from_raw_mode(stat.st_mode) {
                FileType::RegularFile => stat.st_size.unsigned_abs(),
                FileType::Directory if depth < MAX_DEPTH && self.watch.check().is_ok() => {
                    pin(folder, &name).map_or(0, |inner| self.bytes_in(&inner, depth + 1))
                }
                _ => 0,
            });
        }
        bytes
    }
}

impl ReadSource for Volume {
    type Open = Content;
    type Iter = Walk;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(Some(self.bytes_in(&self.root, 1)))
    }

    fn entries(&self) -> Walk {
        Walk { volume: self.clone(), has_begun: false, levels: Vec::new(), buffer: vec![0; MAX_ATTRIBUTE_BYTES] }
    }
}

/// The entries, each folder before its content and sorted by name. After an error it fails the job and ends.
pub(crate) struct Walk {
    volume: Volume,
    has_begun: bool,
    levels: Vec<Level>,
    buffer: Vec<u8>,
}

struct Level {
    folder: OwnedFd,
    /// Path within the volume.
    path: PathBuf,
    names: std::vec::IntoIter<CString>,
}

impl Iterator for Walk {
    type Item = RusticResult<ReadSourceEntry<Content>>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            self.volume.watch.check().ok()?;
            let (path, pinned) = self.advance()?;
            match pinned.and_then(|pinned| self.describe(&path, pinned)) {
                Ok(Some(entry)) => return Some(Ok(entry)),
                Ok(None) => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound && self.may_vanish() => {}
                Err(error) => drop(self.volume.watch.fail(unreadable(&self.volume.folder.join(path), &error))),
            }
        }
    }
}

impl Walk {
    fn may_vanish(&self) -> bool {
        !self.volume.is_paused && !self.levels.is_empty()
    }

    fn advance(&mut self) -> Option<(PathBuf, io::Result<OwnedFd>)> {
        if !std::mem::replace(&mut self.has_begun, true) {
            return Some((PathBuf::new(), pin(&self.volume.root, c".")));
        }
        loop {
            let level = self.levels.last_mut()?;
            match level.names.next() {
                Some(name) => {
                    return Some((level.path.join(OsStr::from_bytes(name.to_bytes())), pin(&level.folder, &name)));
                }
                None => drop(self.levels.pop()),
            }
        }
    }

    /// Returns `None` for a socket, which no restore can bring back.
    fn describe(&mut self, path: &Path, pinned: OwnedFd) -> io::Result<Option<ReadSourceEntry<Content>>> {
        let pinned = File::from(pinned);
        let stat = pinned.metadata()?;
        let node_type = match FileType::from_raw_mode(stat.mode()) {
            FileType::RegularFile => NodeType::File,
            FileType::Directory => NodeType::Dir,
            FileType::Symlink => {
                let target = rustix::fs::readlinkat(&pinned, c"", Vec::new())?;
                NodeType::from_link(Path::new(OsStr::from_bytes(target.to_bytes())))
            }
            FileType::Fifo => NodeType::Fifo,
            FileType::CharacterDevice => NodeType::Chardev { device: stat.rdev() },
            FileType::BlockDevice => NodeType::Dev { device: stat.rdev() },
            FileType::Socket | FileType::Unknown => return Ok(None),
        };
        let mut meta = self.metadata(&stat);
        self.read_attributes(&pinned, &mut meta)?;
        let node = Node::new_node(path.file_name().unwrap_or(OsStr::new(DATA_FOLDER)), node_type, meta);

        let mut open = None;
        if stat.is_dir() {
            if self.levels.len() == MAX_DEPTH {
                return Err(io::Error::other(format!("folders are nested more than {MAX_DEPTH} deep")));
            }
            let names = names_in(&pinned)?.into_iter();
            self.levels.push(Level { folder: pinned.into(), path: path.to_owned(), names });
        } else {
            self.volume.watch.update(|progress| progress.files += 1);
            open = Some(Content {
                pinned,
                stat,
                path: self.volume.folder.join(path),
                is_paused: self.volume.is_paused,
                watch: self.volume.watch.clone(),
                reader: None,
            });
        }
        Ok(Some(ReadSourceEntry { path: Path::new("/").join(DATA_FOLDER).join(path), node, open }))
    }

    /// Leaves out the names of owners, which would be the host's and not the container's.
    fn metadata(&self, stat: &std::fs::Metadata) -> Metadata {
        let time = |seconds: i64, nanoseconds: i64| {
            Timestamp::new(seconds.clamp(SECONDS.0, SECONDS.1), nanoseconds as i32).unwrap_or_default()
        };
        let mtime = Some(time(stat.mtime(), stat.mtime_nsec()));
        let links = if stat.is_dir() { 0 } else { stat.nlink() };
        Metadata {
            mode: Some(mode::to_restic(stat.mode())),
            mtime,
            atime: mtime,
            ctime: Some(self.volume.stored_ctime(time(stat.ctime(), stat.ctime_nsec()))),
            uid: Some(stat.uid()),
            gid: Some(stat.gid()),
            inode: stat.ino(),
            // Device numbers can change at a boot, and only hard links need them.
            device_id: if links > 1 { stat.dev() } else { 0 },
            size: if stat.is_file() { stat.len() } else { 0 },
            links,
            ..Metadata::default()
        }
    }

    /// Reads the extended attributes, which include ACLs and capabilities.
    fn read_attributes(&mut self, pinned: &File, meta: &mut Metadata) -> io::Result<()> {
        let path = path_of(pinned);
        let list = match rustix::fs::listxattr_query(&path) {
            Ok(0) | Err(Errno::NOTSUP) => return Ok(()),
            Ok(_) => rustix::fs::listxattr(&path, &mut self.buffer[..]).map(|length| self.buffer[..length].to_vec())?,
            // The file is open, so "not found" must not pass for a file that has vanished.
            Err(errno) => return Err(io::Error::other(format!("{path}: {errno}"))),
        };
        for name in list.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
            let name = str::from_utf8(name).map_err(|_| io::Error::other("an attribute's name is not UTF-8"))?;
            let length = match rustix::fs::getxattr(&path, name, &mut self.buffer[..]) {
                Err(Errno::NODATA) => continue,
                other => other?,
            };
            // rustic_core does not export the attribute's type.
            let attribute = serde_json::from_value(serde_json::json!({ "name": name, "value": null }))?;
            meta.extended_attributes.push_mut(attribute).value = Some(self.buffer[..length].to_vec());
        }
        meta.extended_attributes.sort();
        Ok(())
    }
}

/// A file's content, up to the size in its metadata. The file is opened at the first read, so only if it has changed.
pub(crate) struct Content {
    pinned: File,
    stat: std::fs::Metadata,
    path: PathBuf,
    is_paused: bool,
    watch: Watch,
    reader: Option<BufReader<Take<File>>>,
}

impl Content {
    fn fill(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let reader = match &mut self.reader {
            Some(reader) => reader,
            None => {
                let file = rustix::fs::open(path_of(&self.pinned), OFlags::NOATIME | OFlags::CLOEXEC, Mode::empty())?;
                let capacity = self.stat.len().min(READ_BUFFER_BYTES) as usize;
                self.reader.insert(BufReader::with_capacity(capacity, File::from(file).take(self.stat.len())))
            }
        };
        let length = read_fully(buffer, |rest| reader.read(rest))?;
        if self.is_paused && length == 0 {
            let version = |stat: &std::fs::Metadata| (stat.len(), stat.ctime(), stat.ctime_nsec());
            if version(&self.pinned.metadata()?) != version(&self.stat) {
                return Err(io::Error::other("it was changed although the volume is paused"));
            }
        }
        Ok(length)
    }
}

impl Read for Content {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.watch.check().map_err(io::Error::other)?;
        self.fill(buffer).inspect_err(|error| drop(self.watch.fail(unreadable(&self.path, error))))
    }
}

/// Reads until the buffer is full or the input ends. rustic_core shrinks its buffer for good at every short read.
pub(crate) fn read_fully(buffer: &mut [u8], mut read: impl FnMut(&mut [u8]) -> io::Result<usize>) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(length) => filled += length,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// Returns a descriptor of an entry without opening it for reading, which could block or start a device.
fn pin(folder: impl AsFd, name: &CStr) -> io::Result<OwnedFd> {
    Ok(openat(folder, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?)
}

/// Returns a path that leads to the descriptor's own file, even if that is a link or has been renamed.
pub(crate) fn path_of(descriptor: impl AsFd) -> String {
    format!("/proc/self/fd/{}", descriptor.as_fd().as_raw_fd())
}

fn names_in(folder: impl AsFd) -> io::Result<Vec<CString>> {
    let mut names = Vec::new();
    for entry in Dir::new(openat(folder, c".", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)? {
        names.push(entry?.file_name().to_owned());
    }
    names.retain(|name| !matches!(name.to_bytes(), b"." | b".."));
    names.sort_unstable();
    // A folder that changes while it is listed can give a name twice.
    names.dedup();
    Ok(names)
}

fn unreadable(path: &Path, cause: &io::Error) -> Error {
    Error::new(ErrorKind::Source, format!("reading {path:?}: {cause}"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Returns a folder with the volume `v`, which has `a`, `b/inner` and `c`, and its walk after the top folder.
    fn begun(is_paused: bool) -> (tempfile::TempDir, Walk) {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir_all(folder.path().join("v/b")).unwrap();
        for name in ["v/a", "v/b/inner", "v/c"] {
            fs::write(folder.path().join(name), name).unwrap();
        }
        let mut walk = Volume::open(&folder.path().join("v"), is_paused, &Watch::default()).unwrap().entries();
        assert_eq!(walk.next().unwrap().unwrap().node.name, DATA_FOLDER);
        (folder, walk)
    }

    #[test]
    fn a_folder_that_becomes_a_link_is_not_followed() {
        let (folder, mut walk) = begun(false);
        assert_eq!(walk.nth(1).unwrap().unwrap().node.name, "b");
        fs::create_dir(folder.path().join("outside")).unwrap();
        fs::write(folder.path().join("outside/inner"), "outside").unwrap();
        fs::rename(folder.path().join("v/b"), folder.path().join("v/moved")).unwrap();
        std::os::unix::fs::symlink("../outside", folder.path().join("v/b")).unwrap();
        assert_eq!(io::read_to_string(walk.next().unwrap().unwrap().open.unwrap()).unwrap(), "v/b/inner");
    }

    #[test]
    fn only_a_live_volume_may_lose_a_file_or_change_one_during_its_backup() {
        for is_paused in [false, true] {
            let (folder, mut walk) = begun(is_paused);
            fs::remove_file(folder.path().join("v/a")).unwrap();
            assert_eq!(walk.by_ref().count(), if is_paused { 0 } else { 3 });
            assert_eq!(walk.volume.watch.check().is_err(), is_paused);

            let (folder, mut walk) = begun(is_paused);
            let content = walk.next().unwrap().unwrap().open.unwrap();
            fs::write(folder.path().join("v/a"), "longer").unwrap();
            assert_eq!(io::read_to_string(content).ok(), (!is_paused).then(|| "lon".to_owned()));
            assert_eq!(walk.volume.watch.check().is_err(), is_paused);
        }
    }

    #[test]
    fn a_file_that_has_just_changed_is_read_again_by_the_next_backup() {
        let (_folder, walk) = begun(false);
        let ago = |seconds| walk.volume.started - SignedDuration::from_secs(seconds);
        assert_eq!(walk.volume.stored_ctime(ago(3)), ago(3));
        assert_eq!(walk.volume.stored_ctime(ago(1)), walk.volume.started);
    }
}
