//! Stores files in a backup repository with `rustic_core`'s archiver. One pass writes the files' data, the folder trees
//! and the index, but not the snapshot file.
//!
//! Every kind of backup passes its files to the archiver through the same type, [`Feed`]. The archiver is generic, and
//! each further type would add much compile time.

use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use rustic_core::repofile::{Node, SnapshotFile};
use rustic_core::{BackupOptions, ReadSource, ReadSourceEntry, RusticResult};
use skep_os::locked;

use crate::error::{Error, Result};
use crate::job::{Phase, Progress};
use crate::losses;
use crate::repository::Session;
use crate::snapshot::Archived;
use crate::watch::Watch;

/// Reads a file's next bytes, as [`Read::read`] does.
pub(crate) type Content = Box<dyn FnMut(&mut [u8]) -> Result<usize> + Send>;
type Items = Box<dyn Iterator<Item = Result<Item>> + Send>;

pub(crate) struct Item {
    /// Path in the snapshot.
    pub(crate) path: PathBuf,
    pub(crate) node: Node,
    /// Disk space that a restore needs for it.
    pub(crate) room: u64,
    pub(crate) content: Content,
}

pub(crate) struct Pass<'a> {
    pub(crate) phase: Phase,
    /// The one entry of the snapshot's root.
    pub(crate) top: &'a str,
    pub(crate) parent: Parent<'a>,
    pub(crate) items: Items,
    /// Estimates the bytes of all items, on a thread of its own.
    pub(crate) count: Box<dyn Fn() -> Option<u64> + Send + Sync>,
}

/// The tree whose files are not read again, if they have the same path, size, times and inode.
#[derive(Clone, Copy)]
pub(crate) enum Parent<'a> {
    None,
    /// The last snapshot, whichever node made it.
    Newest,
    /// The job's last pass.
    Pass(&'a Archived),
}

pub(crate) fn archive(session: &Session, pass: Pass) -> Result<Archived> {
    let watch = &session.backend.watch;
    watch.update(|progress| *progress = Progress { phase: pass.phase, ..Progress::default() });
    let is_first_pass = !matches!(pass.parent, Parent::Pass(_));
    let parent = if is_first_pass && has_broken_parent(session)? { Parent::None } else { pass.parent };
    let indexed = session.checked(session.rustic()?.to_indexed_ids())?;
    let mut options = BackupOptions::default();
    // rustic_core 0.13 has this option inverted: it compares inodes only if it is set.
    options.parent_opts.ignore_inode = true;
    match parent {
        Parent::None => options.parent_opts.force = true,
        Parent::Newest => options.parent_opts.group_by = "paths".parse().ok(),
        Parent::Pass(earlier) => options.parent_opts.parents = vec![earlier.file.id.to_hex().to_string()],
    }
    let room = Arc::new(AtomicU64::new(0));
    let entries = Entries { items: pass.items, room: room.clone(), watch: watch.clone() };
    let feed = Feed { entries: Mutex::new(Some(entries)), count: pass.count };
    let archived = indexed.archive(&options, &feed, SnapshotFile::default(), &[PathBuf::from("/").join(pass.top)]);
    drop(indexed);
    skep_os::memory::release_unused();
    let mut file = session.checked(archived)?;

    // rustic_core leaves out an entry that fails, and reports success.
    watch.check()?;
    let stored = file.summary.as_ref().map_or(0, |summary| summary.total_files_processed);
    let found = watch.progress().files;
    if stored != found {
        return Err(Error::internal(format!("only {stored} of {found} files were stored")));
    }
    if let Parent::Pass(earlier) = pass.parent {
        continue_from(&mut file, &earlier.file);
    }
    Ok(Archived { file, room: room.load(Ordering::Relaxed) })
}

/// Hides lost data, so that it is sent again. rustic_core would keep an unchanged folder of the last snapshot, also if
/// that folder's own entry is lost.
fn has_broken_parent(session: &Session) -> Result<bool> {
    if !losses::hide(session)? {
        return Ok(false);
    }
    let newest = session.snapshots()?.snapshots.pop().map(|snapshot| snapshot.id);
    Ok(!losses::broken(session, &newest)?.is_empty())
}

/// Makes two passes look like one backup.
fn continue_from(file: &mut SnapshotFile, earlier: &SnapshotFile) {
    file.parent = earlier.parent;
    file.parents.clone_from(&earlier.parents);
    if let (Some(sum), Some(part)) = (&mut file.summary, &earlier.summary) {
        sum.backup_start = part.backup_start.clone();
        sum.data_blobs += part.data_blobs;
        sum.tree_blobs += part.tree_blobs;
        sum.data_added += part.data_added;
        sum.data_added_packed += part.data_added_packed;
    }
}

struct Feed {
    entries: Mutex<Option<Entries>>,
    count: Box<dyn Fn() -> Option<u64> + Send + Sync>,
}

impl ReadSource for Feed {
    type Open = Reader;
    type Iter = std::iter::Flatten<std::option::IntoIter<Entries>>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok((self.count)())
    }

    fn entries(&self) -> Self::Iter {
        locked(&self.entries).take().into_iter().flatten()
    }
}

/// The items as rustic_core takes them. After an error it fails the job and ends.
struct Entries {
    items: Items,
    room: Arc<AtomicU64>,
    watch: Watch,
}

impl Iterator for Entries {
    type Item = RusticResult<ReadSourceEntry<Reader>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.watch.step().ok()?;
        let Item { path, node, room, content } = self.items.next()?.map_err(|error| self.watch.fail(error)).ok()?;
        self.room.fetch_add(room, Ordering::Relaxed);
        if !node.is_dir() {
            self.watch.update(|progress| progress.files += 1);
        }
        Some(Ok(ReadSourceEntry { path, node, open: Some(Reader { content, watch: self.watch.clone() }) }))
    }
}

struct Reader {
    content: Content,
    watch: Watch,
}

impl Read for Reader {
    /// Reads until the buffer is full or the file ends. rustic_core shrinks its buffer for good at every short read.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.watch.step().and_then(|()| (self.content)(&mut buffer[filled..])) {
                Ok(0) => break,
                Ok(length) => filled += length,
                Err(error) => return Err(io::Error::other(self.watch.fail(error))),
            }
        }
        Ok(filled)
    }
}
