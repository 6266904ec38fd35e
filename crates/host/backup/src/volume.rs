//! Reads the files of a volume for a backup. It also tells whether a file is *settled*, which means that any later
//! change will show in its metadata.

use std::fs::File;
use std::io::{self, BufReader, Read, Take};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Mode, OFlags};
use skep_mirror::ChangeTimes;

use crate::archive::Item;
use crate::entry::{Entry, timestamp};
use crate::error::{Error, Result};
use crate::walk::{Found, Scope, Stat, Walk, Writers, has_vanished, path_of, unreadable};
use crate::watch::Watch;

const READ_BUFFER_BYTES: u64 = 128 << 10;

#[derive(Clone)]
pub(crate) struct Volume {
    root: Arc<OwnedFd>,
    location: PathBuf,
    times: ChangeTimes,
    scope: Scope,
    watch: Watch,
}

impl Volume {
    pub(crate) fn open(location: &Path, scope: Scope, watch: &Watch) -> Result<Self> {
        let location = location.parent().filter(|_| scope.is_file()).unwrap_or(location);
        let open = || {
            let root = rustix::fs::open(location, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
            Ok(Self {
                times: ChangeTimes::of(&root)?,
                root: Arc::new(root),
                scope,
                location: location.to_owned(),
                watch: watch.clone(),
            })
        };
        open().map_err(|error| unreadable(location, &error))
    }

    /// Returns false if no file can ever be proven unchanged.
    pub(crate) fn tracks_changes(&self) -> bool {
        self.times.are_tracked()
    }

    /// Settles the files that have not changed lately.
    pub(crate) fn sync(&mut self) -> Result<()> {
        self.times.sync(&self.root).map_err(|error| self.unreadable(Path::new(""), &error))
    }

    pub(crate) fn walk(&self, writers: Writers) -> Walk {
        Walk::new(self.root.clone(), &self.location, writers, self.scope.clone(), &self.watch)
    }

    /// Returns true if the inode was last changed well before the last sync, so that its next change will show.
    pub(crate) fn is_settled(&self, stat: &Stat) -> bool {
        self.times.is_settled(stat.device, timestamp(stat.ctime).as_nanosecond())
    }

    pub(crate) fn read_entry(&self, found: &Found) -> io::Result<(Entry, OwnedFd)> {
        let (mut entry, pinned) = Entry::read(found)?;
        entry.is_settled = self.is_settled(&entry.stat);
        Ok((entry, pinned))
    }

    /// Returns the entries of the volume while it is in use, each with its item for the archive.
    pub(crate) fn live_items(&self) -> impl Iterator<Item = Result<(Entry, Item)>> + Send + use<> {
        let volume = self.clone();
        self.walk(Writers::Running)
            .filter_map(move |found| found.and_then(|found| volume.live_item(&found)).transpose())
    }

    fn live_item(&self, found: &Found) -> Result<Option<(Entry, Item)>> {
        let (entry, pinned) = match self.read_entry(found) {
            Err(error) if has_vanished(&error) && !found.path.as_os_str().is_empty() => return Ok(None),
            other => other.map_err(|error| self.unreadable(&found.path, &error))?,
        };
        let mut file = LazyFile { pinned, size: entry.stat.size, reader: None };
        let location = self.location.join(&found.path);
        let content = move |buffer: &mut [u8]| file.read(buffer).map_err(|error| unreadable(&location, &error));
        let item = entry.to_item(Box::new(content))?;
        Ok(Some((entry, item)))
    }

    /// Returns a function that adds up the sizes of the files. It leaves errors to the backup's own walk.
    pub(crate) fn counter(&self) -> impl Fn() -> Option<u64> + Send + Sync + use<> {
        let volume = self.clone();
        move || {
            let mut walk = volume.walk(Writers::Running);
            walk.try_fold(0, |sum: u64, found| Some(sum.saturating_add(found.ok()?.stat.content_bytes())))
        }
    }

    pub(crate) fn unreadable(&self, path: &Path, cause: &io::Error) -> Error {
        unreadable(&self.location.join(path), cause)
    }
}

/// Opens a pinned regular file for reading.
pub(crate) fn reopen(pinned: &OwnedFd) -> io::Result<File> {
    Ok(rustix::fs::open(path_of(pinned), OFlags::NOATIME | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// A file's content, up to the size in its metadata. The file is opened at the first read, so only if it has changed.
struct LazyFile {
    pinned: OwnedFd,
    size: u64,
    reader: Option<BufReader<Take<File>>>,
}

impl Read for LazyFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.reader {
            Some(reader) => reader.read(buffer),
            None => self.reader.insert(buffered(reopen(&self.pinned)?, self.size)).read(buffer),
        }
    }
}

/// Returns a reader of a file's first `size` bytes. rustic_core's chunker asks for 4 KiB at a time.
pub(crate) fn buffered(file: File, size: u64) -> BufReader<Take<File>> {
    BufReader::with_capacity(size.min(READ_BUFFER_BYTES) as usize, file.take(size))
}
