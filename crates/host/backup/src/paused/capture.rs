//! The step of a backup during which the volume's containers are frozen.
//!
//! It writes a list of the volume's files, and makes local copies of the files that were not uploaded before the
//! freeze.
//!
//! An unchanged file costs one system call. To keep the freeze short, this step does not sync, hash or wait for the
//! backup storage.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, Mutex};

use rustix::fs::FileType;
use skep_os::locked;

use super::copy::copy;
use super::list::{Held, ListWriter, Record, Uploaded};
use crate::entry::Entry;
use crate::error::{Error, ErrorKind, Result};
use crate::job::{Phase, Progress};
use crate::scratch::{Scratch, unusable};
use crate::volume::{Volume, reopen};
use crate::walk::{Stat, Writers};
use crate::watch::Watch;

pub(super) const MANIFEST: &str = "manifest";
/// Size up to which a file's content goes into the manifest, which is quicker than creating a file.
const INLINE_BYTES: u64 = 64 << 10;
const COPIERS: usize = 4;
const QUEUED_COPIES: usize = 16;

#[derive(Default)]
pub(super) struct Captured {
    /// Entries that differ from the last pass. A removed entry shows as a change of its folder.
    pub(super) changed_entries: u64,
    pub(super) total_bytes: u64,
}

/// A file that waits for a copier.
struct Order {
    original: File,
    copy: File,
    stat: Stat,
    path: PathBuf,
}

#[derive(Clone, Copy)]
struct Capture<'a> {
    volume: &'a Volume,
    scratch: &'a Scratch,
    watch: &'a Watch,
}

pub(super) fn capture(volume: &Volume, scratch: &Scratch, uploaded: Uploaded, watch: &Watch) -> Result<Captured> {
    watch.update(|progress| *progress = Progress { phase: Phase::Capturing, ..Progress::default() });
    let capture = Capture { volume, scratch, watch };
    let (orders, queue) = mpsc::sync_channel(QUEUED_COPIES);
    let captured = std::thread::scope(|scope| {
        for queue in std::iter::repeat_n(Arc::new(Mutex::new(queue)), COPIERS) {
            scope.spawn(move || capture.serve(&queue).map_err(|error| watch.fail(error)));
        }
        capture.list(uploaded, orders).map_err(|error| watch.fail(error))
    });
    watch.check().and(captured)
}

impl Capture<'_> {
    fn list(self, mut uploaded: Uploaded, orders: SyncSender<Order>) -> Result<Captured> {
        let mut manifest = ListWriter::create(&self.scratch.path.join(MANIFEST))?;
        let mut captured = Captured::default();
        for found in self.volume.walk(Writers::Frozen) {
            let found = found?;
            captured.total_bytes = captured.total_bytes.saturating_add(found.stat.content_bytes());
            if let Some(entry) = uploaded.take_unchanged(&found)? {
                manifest.push(&Record { entry, held: Held::Elsewhere })?;
                continue;
            }
            captured.changed_entries += 1;
            let read = self.volume.read_entry(&found);
            let (entry, pinned) = read.map_err(|error| self.volume.unreadable(&found.path, &error))?;
            let held = match entry.stat.kind() {
                FileType::RegularFile => self.hold(&entry, &pinned, captured.changed_entries, &orders)?,
                _ => Held::Elsewhere,
            };
            manifest.push(&Record { entry, held })?;
        }
        manifest.finish()?;
        Ok(captured)
    }

    /// Reads a small file, or orders the copy of a large one. `number` is unique in the manifest.
    fn hold(self, entry: &Entry, pinned: &OwnedFd, number: u64, orders: &SyncSender<Order>) -> Result<Held> {
        let stat = entry.stat;
        let unreadable = |error: io::Error| self.volume.unreadable(entry.path(), &error);
        let mut original = reopen(pinned).map_err(unreadable)?;
        self.watch.update(|progress| progress.files += 1);
        if stat.size <= INLINE_BYTES {
            self.scratch.ensure_room(stat.size).map_err(|error| unusable(&self.scratch.path, &error))?;
            let mut content = vec![0; stat.size as usize];
            let read = original.read_exact(&mut content);
            self.ensure_unchanged(&original, &stat, entry.path())?;
            read.map_err(unreadable)?;
            self.watch.update(|progress| progress.bytes += stat.size);
            return Ok(Held::Inline(content.into()));
        }

        // The names of a file share one copy.
        let name = if stat.links > 1 { format!("{}-{}", stat.device, stat.inode) } else { number.to_string() };
        match File::create_new(self.scratch.path.join(&name)) {
            Ok(copy) => {
                let order = Order { original, copy, stat, path: entry.path().to_owned() };
                orders.send(order).map_err(Error::internal)?;
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(unusable(&self.scratch.path, &error)),
        }
        Ok(Held::Copy(name))
    }

    fn serve(self, queue: &Mutex<Receiver<Order>>) -> Result<()> {
        let next = || locked(queue).recv().ok();
        while let Some(order) = next() {
            let copied = copy(&order.original, &order.copy, order.stat.size, self.scratch, self.watch);
            copied.map_err(|error| match error.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => unusable(&self.scratch.path, &error),
                _ => self.volume.unreadable(&order.path, &error),
            })?;
            self.ensure_unchanged(&order.original, &order.stat, &order.path)?;
        }
        Ok(())
    }

    fn ensure_unchanged(self, file: &File, before: &Stat, path: &Path) -> Result<()> {
        let (after, _) = Stat::of(file).map_err(|error| self.volume.unreadable(path, &error))?;
        if after == *before {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Pause, format!("{path:?} changed during the pause, so a writer was not frozen")))
    }
}
