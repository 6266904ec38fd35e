//! The part of the host's report that describes its copies of replicated volumes. Small changes are held back, because
//! each change is a write to the Raft log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use skep_model::data::volume::replication::{BlockCopy, DrbdDevice, DrbdSupport, PeerLink};
use skep_model::data::volume::{Arrival, HostVolumes};

/// The progress of a resync is reported at this period, and the used space is read at it.
pub(super) const FIGURES_PERIOD: Duration = Duration::from_secs(2);
/// The used space changes in the report if it differs by one part in this many of the device.
const USED_STEPS: u64 = 50;

#[derive(Default)]
pub(in crate::volumes) struct Report {
    /// The entries by their copies' keys.
    pub(super) entries: BTreeMap<String, Entry>,
    /// The keys whose actors have not looked yet.
    pub(super) unread: BTreeSet<String>,
    pub(super) has_all_copies: bool,
    pub(super) support: Option<DrbdSupport>,
    pub(super) has_checked_support: bool,
}

#[derive(PartialEq)]
pub(super) enum Entry {
    Present {
        copy: Box<BlockCopy>,
        conversion: Option<Arrival>,
    },
    /// The copy of the volume `name` cannot be made or read.
    Missing {
        name: String,
        problem: String,
    },
}

impl Report {
    pub(in crate::volumes) fn is_complete(&self) -> bool {
        self.has_all_copies && self.has_checked_support
    }

    pub(super) fn has_device(&self) -> bool {
        self.entries.values().any(|entry| matches!(entry, Entry::Present { copy, .. } if copy.device.is_some()))
    }

    /// Returns true if that has changed anything.
    pub(super) fn set(&mut self, key: &str, entry: Option<Entry>) -> bool {
        let is_changed = self.unread.remove(key) || self.entries.get(key) != entry.as_ref();
        match entry {
            Some(entry) => self.entries.insert(key.to_owned(), entry),
            None => self.entries.remove(key),
        };
        is_changed
    }

    pub(in crate::volumes) fn fill_in(&self, report: &mut HostVolumes) {
        report.drbd.clone_from(&self.support);
        for (key, entry) in &self.entries {
            match entry {
                Entry::Present { copy, conversion } => {
                    report.block_copies.insert(key.clone(), (**copy).clone());
                    report.arriving.extend(conversion.clone().map(|arrival| (copy.note.name.clone(), arrival)));
                }
                Entry::Missing { name, problem } => _ = report.problems.insert(name.clone(), problem.clone()),
            }
        }
    }
}

/// Holds back small changes of one copy's figures.
#[derive(Default)]
pub(super) struct Damper {
    behind: Option<(u64, Instant)>,
    used_bytes: Option<u64>,
}

impl Damper {
    pub(super) fn damp(&mut self, device: &mut DrbdDevice, used_bytes: &mut Option<u64>, now: Instant) {
        match (&mut device.link, self.behind) {
            (PeerLink::Off | PeerLink::Connecting | PeerLink::Up { behind_bytes: 0, .. }, _) => self.behind = None,
            (PeerLink::Up { behind_bytes, .. }, Some((reported, at))) if now < at + FIGURES_PERIOD => {
                *behind_bytes = reported
            }
            (PeerLink::Up { behind_bytes, .. }, _) => self.behind = Some((*behind_bytes, now)),
        }
        match (*used_bytes, self.used_bytes) {
            (Some(used), Some(reported)) if used.abs_diff(reported) < device.bytes / USED_STEPS => {
                *used_bytes = Some(reported)
            }
            (used, _) => self.used_bytes = used,
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_model::data::volume::replication::DiskState;

    use super::*;

    #[test]
    fn figures_change_in_steps_and_the_end_of_a_resync_at_once() {
        let (mut damper, start) = (Damper::default(), Instant::now());
        let link = |behind_bytes| PeerLink::Up { peer_disk: DiskState::Behind, is_peer_primary: false, behind_bytes };
        let mut report = |second, behind, mut used| {
            let mut device = DrbdDevice {
                is_primary: true,
                is_frozen: false,
                disk: DiskState::UpToDate,
                link: link(behind),
                bytes: 1000,
            };
            damper.damp(&mut device, &mut used, start + Duration::from_secs(second));
            (device.link, used)
        };
        assert_eq!(report(0, 900, Some(100)), (link(900), Some(100)));
        assert_eq!(report(1, 600, Some(119)), (link(900), Some(100)));
        assert_eq!(report(2, 300, Some(120)), (link(300), Some(120)));
        assert_eq!(report(3, 0, None), (link(0), None));
    }
}
