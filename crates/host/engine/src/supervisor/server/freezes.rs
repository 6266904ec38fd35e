//! Freezes containers' cgroups at the daemon's request, for example during a backup. They stay frozen until the daemon
//! asks for a thaw, a deadline passes, or the daemon's connection closes.
//!
//! The supervisor does both the freezing and the thawing. If the daemon did the freezing itself, a slow daemon could
//! freeze a container after the supervisor's deadline had passed. Then nobody would thaw that container.

use std::collections::{BTreeMap, BTreeSet};

use crate::cgroup::Freezer;

#[derive(Debug, Default)]
pub(super) struct Freezes {
    by_number: BTreeMap<u64, Freeze>,
}

#[derive(Debug)]
struct Freeze {
    freezers: BTreeSet<Freezer>,
    /// Deadline, in milliseconds since boot.
    until_ms: u64,
}

impl Freezes {
    /// Freezes the groups, in addition to those that this freeze has.
    pub(super) fn freeze(&mut self, number: u64, freezers: &[Freezer], until_ms: u64) -> std::io::Result<()> {
        let freeze = self.by_number.entry(number).or_insert(Freeze { freezers: BTreeSet::new(), until_ms });
        freeze.freezers.extend(freezers.iter().cloned());
        freezers.iter().try_for_each(|freezer| freezer.set(true))
    }

    /// Thaws the groups that no other freeze has. Returns false if the freeze had ended before.
    pub(super) fn thaw(&mut self, number: u64) -> bool {
        let Some(ended) = self.by_number.remove(&number) else { return false };
        let is_free = |freezer: &&Freezer| !self.by_number.values().any(|other| other.freezers.contains(*freezer));
        for freezer in ended.freezers.iter().filter(is_free) {
            if let Err(error) = freezer.set(false) {
                tracing::error!(?freezer, %error, "could not thaw a container");
            }
        }
        true
    }

    pub(super) fn thaw_due(&mut self, now_ms: u64) {
        let due = self.by_number.iter().filter(|(_, freeze)| freeze.until_ms <= now_ms);
        for number in Vec::from_iter(due.map(|(number, _)| *number)) {
            self.thaw(number);
        }
    }

    pub(super) fn thaw_all(&mut self) {
        self.thaw_due(u64::MAX);
    }

    pub(super) fn first_deadline(&self) -> Option<u64> {
        self.by_number.values().map(|freeze| freeze.until_ms).min()
    }
}
