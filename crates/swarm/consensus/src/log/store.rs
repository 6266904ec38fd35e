//! Implements openraft's interface for storing the Raft log. Recent entries are read from a cache in memory, and all
//! writes are queued for a thread that flushes them to disk.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::OptionalSend;
use openraft::errors::Fatal;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use tokio::sync::{mpsc, oneshot};

use super::cache::{Cache, payload_bytes};
use super::disk::Disk;
use super::shared::Shared;
use super::writer::{self, Write};
use crate::config::Config;
use crate::error::Error;
use crate::types::{Entry, LogId, Types, Vote};
use crate::work::Work;

/// Capacity of the write queue. When it is full, openraft waits.
const QUEUE: usize = 1024;
/// A write that takes longer than this is reported as the reason for a proposal's timeout.
const STALLED: Duration = Duration::from_secs(1);
/// Payload bytes in one replication message. A single entry may be larger, up to `skep_model::MAX_BATCH_BYTES`.
const REPLICATION_BYTES: usize = 1024 * 1024;

/// Handle on the log. Clones share the file.
#[derive(Clone)]
pub(crate) struct LogStore {
    shared: Arc<Shared>,
    queue: mpsc::Sender<Write>,
    work: Work,
}

impl LogStore {
    /// Opens the file and starts its writer, which ends with the last handle.
    pub(crate) async fn open(config: &Config) -> Result<Self, Error> {
        let work = Work::of(config);
        let (disk, recovered) = Disk::open(config, &work).await?;
        let cache = Cache::new(recovered);
        let disk = Arc::new(disk);
        let shared = Arc::new(Shared::new(disk.clone(), cache));
        let (queue, receiver) = mpsc::channel(QUEUE);
        let for_writer = shared.clone();
        if work.is_inline() {
            tokio::spawn(writer::run_inline(work.clone(), disk, for_writer, receiver));
        } else {
            std::thread::Builder::new()
                .name("raft-log".to_owned())
                .spawn(move || writer::run(disk, for_writer, receiver))
                .map_err(|source| Error::Directory { path: config.dir.clone(), source })?;
        }
        Ok(Self { shared, queue, work })
    }

    /// Writes what is pending, stops the writer and closes the file. May be called twice.
    pub(crate) async fn close(&self) {
        let (done, closed) = oneshot::channel();
        if self.queue.send(Write::Close(done)).await.is_ok() {
            // An error means that the writer has ended already.
            let _ = closed.await;
        }
    }

    /// Returns the reason why this manager does not write any more, as a text for users.
    pub(crate) fn why_stopped(&self) -> String {
        match self.shared.why_failed() {
            Some(why) => format!("{why}; it goes on once that is mended"),
            None => "it is shut down".to_owned(),
        }
    }

    /// Returns the file and the duration of the current write, if that is longer than on a healthy disk.
    pub(crate) fn stalled(&self) -> Option<(PathBuf, Duration)> {
        let stalled = self.shared.writing_since()?.elapsed();
        (stalled > STALLED).then(|| (self.shared.path.clone(), stalled))
    }

    /// Returns the cause of openraft's end, which is nearly always the disk.
    pub(crate) fn explain(&self, fatal: &Fatal<Types>) -> Error {
        match fatal {
            Fatal::Stopped => Error::Stopped(self.why_stopped()),
            Fatal::StorageError(_) if self.shared.why_failed().is_some() => Error::Stopped(self.why_stopped()),
            Fatal::StorageError(error) => Error::Storage { path: self.shared.path.clone(), what: error.to_string() },
            Fatal::Panicked => Error::Stopped("the raft core panicked".to_owned()),
        }
    }

    async fn write(&self, make: impl FnOnce(writer::Done) -> Write) -> Result<(), io::Error> {
        let (done, written) = oneshot::channel();
        self.queue.send(make(done)).await.map_err(|_| self.closed())?;
        written.await.map_err(|_| self.closed())?
    }

    fn closed(&self) -> io::Error {
        io::Error::other(self.why_stopped())
    }

    async fn read(&self, wanted: Range<u64>) -> Result<Vec<Entry>, io::Error> {
        let (on_disk, newer) = self.shared.cache().read(wanted);
        if on_disk.is_empty() {
            return Ok(newer);
        }
        let disk = self.shared.disk().ok_or_else(|| self.closed())?;
        let expected = on_disk.end - on_disk.start;
        let first = on_disk.start;
        let read = self.work.run(move || disk.read(on_disk)).await.map_err(io::Error::other)?;
        let mut entries = read.map_err(|error| {
            self.shared.fail(&error.to_string());
            io::Error::other(error)
        })?;
        if entries.len() as u64 != expected {
            let why = Error::Damaged {
                path: self.shared.path.clone(),
                what: format!("log entries from {first} on: {} found, {expected} expected", entries.len()),
            };
            self.shared.fail(&why.to_string());
            return Err(io::Error::other(why));
        }
        entries.extend(newer);
        Ok(entries)
    }
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(first) => *first,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end.max(start)
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read(half_open(&range)).await
    }

    /// Returns the entries for one replication message. Their size is limited, so that a message stays far below any
    /// transport's limit.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let mut entries = self.read(start..end).await?;
        let mut bytes = 0;
        let fits = entries.iter().take_while(|entry| {
            bytes += payload_bytes(entry);
            bytes <= REPLICATION_BYTES
        });
        let fits = fits.count().max(1);
        entries.truncate(fits);
        Ok(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.shared.cache().vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let cache = self.shared.cache();
        Ok(LogState { last_purged_log_id: cache.purged, last_log_id: cache.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.write(|done| Write::Vote(*vote, done)).await?;
        self.shared.cache().vote = Some(*vote);
        Ok(())
    }

    /// Remembers the committed position; the next append writes it. A crash before that costs only a later re-commit.
    /// The position on disk must never be ahead of the entries on disk: a quorum of other managers may commit entries
    /// that this disk lacks.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let mut cache = self.shared.cache();
        cache.committed = committed;
        cache.committed_dirty = true;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.shared.cache().committed)
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let number = self.shared.cache().append(&entries);
        let committed = self.shared.take_dirty_committed();
        match self.queue.send(Write::Append { number, entries, committed, flushed }).await {
            Ok(()) => Ok(()),
            Err(_) => Err(self.closed()),
        }
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        self.shared.cache().truncate_after(last);
        self.write(|done| Write::TruncateAfter(last, done)).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.shared.cache().purge(upto);
        self.write(|done| Write::Purge(upto, done)).await
    }
}
