//! An in-memory cache of the newest Raft log entries. It has all entries that are not on disk yet, and some older
//! entries, because an entry is applied and replicated soon after it is written.

use std::collections::BTreeMap;
use std::ops::Range;

use openraft::EntryPayload;

use super::disk::Recovered;
use crate::types::{Entry, LogId, Vote};

/// Entries kept in memory once they are on disk.
const KEPT_ENTRIES: usize = 512;
/// Limit of their size together. A single one may have 1.5 MiB.
const KEPT_BYTES: usize = 4 << 20;

pub(super) fn payload_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(blob) => blob.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// State of the log as its users see it. It is ahead of the disk by the queued writes.
#[derive(Default)]
pub(super) struct Cache {
    /// Contiguous up to `last`. Each has the number of the write that makes it durable.
    entries: BTreeMap<u64, (u64, Entry)>,
    pub(super) last: Option<LogId>,
    /// First index of the log if nothing was purged; 0 for a cluster's first entry.
    first: u64,
    pub(super) purged: Option<LogId>,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// True if `committed` is not on disk yet. The next append writes it.
    pub(super) committed_dirty: bool,
    writes: u64,
    durable: u64,
}

impl Cache {
    pub(super) fn new(recovered: Recovered) -> Self {
        let Recovered { vote, committed, purged, first, last } = recovered;
        Self { vote, committed, purged, first, last, ..Self::default() }
    }

    /// Adds entries, and returns the number of the write that will make them durable.
    pub(super) fn append(&mut self, entries: &[Entry]) -> u64 {
        self.writes += 1;
        if let (None, Some(entry)) = (&self.last, entries.first()) {
            self.first = entry.log_id.index;
        }
        for entry in entries {
            self.entries.insert(entry.log_id.index, (self.writes, entry.clone()));
            self.last = Some(entry.log_id);
        }
        self.writes
    }

    /// Records that write `number` and all earlier ones are on disk.
    pub(super) fn made_durable(&mut self, number: u64) {
        self.durable = self.durable.max(number);
        let mut bytes: usize = self.entries.values().map(|(_, entry)| payload_bytes(entry)).sum();
        while self.entries.len() > KEPT_ENTRIES || bytes > KEPT_BYTES {
            let Some(oldest) = self.entries.first_entry().filter(|oldest| oldest.get().0 <= self.durable) else {
                break;
            };
            bytes -= payload_bytes(&oldest.remove().1);
        }
    }

    pub(super) fn truncate_after(&mut self, last: Option<LogId>) {
        let first_gone = last.as_ref().map_or(0, |id| id.index + 1);
        self.entries.split_off(&first_gone);
        self.last = self.last.min(last).max(self.purged);
    }

    pub(super) fn purge(&mut self, upto: LogId) {
        self.entries = self.entries.split_off(&(upto.index + 1));
        self.last = self.last.max(Some(upto));
        self.purged = Some(upto);
    }

    /// Returns the existing part of `wanted`: the range that is only on disk, and the cached entries after it.
    pub(super) fn read(&self, wanted: Range<u64>) -> (Range<u64>, Vec<Entry>) {
        let end = wanted.end.min(self.last.as_ref().map_or(0, |id| id.index + 1));
        let start = wanted.start.max(self.purged.as_ref().map_or(self.first, |id| id.index + 1)).min(end);
        let first_here = self.entries.first_key_value().map_or(end, |(index, _)| *index).clamp(start, end);
        let here = self.entries.range(first_here..end).map(|(_, (_, entry))| entry.clone()).collect();
        (start..first_here, here)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Blob, EntryTerm};

    #[test]
    fn large_entries_leave_the_memory_once_they_are_on_disk() {
        let payload = EntryPayload::Normal(Blob(vec![0; KEPT_BYTES / 4].into()));
        let entry = |index| Entry { log_id: LogId::new(EntryTerm::new(1), index), payload: payload.clone() };
        let mut cache = Cache::default();
        let writes = Vec::from_iter((0..10).map(|index| cache.append(&[entry(index)])));
        cache.made_durable(writes[1]);
        assert_eq!(cache.read(0..10).0, 0..2);
        cache.made_durable(writes[9]);
        assert_eq!(cache.read(0..10).0, 0..6);
    }
}
