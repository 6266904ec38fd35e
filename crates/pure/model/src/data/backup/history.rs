//! The record of past backups. Each volume has one such record, and the swarm's state has one too.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Snapshot;
use crate::Timestamp;
use crate::schedule::Schedule;

/// Time between two test restores of a volume, and between two tests of a database.
pub const TEST_PERIOD: Duration = Duration::from_hours(7 * 24);
/// Time after its due time at which a backup is late, unless the next is due sooner.
const GRACE: Duration = Duration::from_hours(6);
/// Delays before the attempts that follow a failure.
const RETRIES: [Duration; 3] = [Duration::from_mins(1), Duration::from_mins(5), Duration::from_mins(30)];
/// Delay before each further attempt at a test that has come to no result.
const LATER_RETRIES: Duration = Duration::from_hours(24);

/// The resource is named by [`super::TargetSlot::history_name`]. Only the leader writes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupHistory {
    /// Creation time of the [`super::BackupTarget`] that has the snapshots.
    pub target_since: Timestamp,
    /// The schedule in force, also if the swarm has no target.
    pub schedule: Option<Schedule>,
    /// Time since which the volume has had this schedule.
    pub scheduled_since: Timestamp,
    /// Time up to which every due time has had its run. It is zero while the data is not that of any backup.
    pub covered_until: Timestamp,
    pub last_good: Option<Snapshot>,
    /// The last backup, if it failed.
    pub failure: Option<BackupFailure>,
    /// The last test restore that succeeded.
    pub trial: Option<Trial>,
    /// The last test restore or removal of old snapshots, if it failed. With a time for a retry, it was only
    /// interrupted.
    pub upkeep_failure: Option<BackupFailure>,
    /// True if a backup has succeeded since the last upkeep began.
    pub needs_upkeep: bool,
    /// Time at which it lost its schedule, although nobody ended its backups by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unscheduled_at: Option<Timestamp>,
    /// Size of the last good dump, while a snapshot of the files is newer or an older dump was loaded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dump_bytes: Option<u64>,
    /// True if the last upkeep was not allowed to delete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_append_only: bool,
    /// True if a user lets the next upkeep remove the snapshots whose data the target has lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gives_up_broken: bool,
    #[serde(default, skip_serializing_if = "DatabaseTests::is_empty")]
    pub database_tests: DatabaseTests,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFailure {
    pub at: Timestamp,
    pub reason: String,
    /// Number of attempts in a row that failed.
    pub attempts: u32,
    /// Time of an attempt before the next due time.
    pub retry_at: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    pub at: Timestamp,
    /// Id of the snapshot. Retention keeps it.
    pub snapshot: String,
}

/// The results of the tests in which a volume's database has to open its backup (ADR 0063).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseTests {
    /// The last test that the server has passed. Retention keeps its snapshot.
    pub opened: Option<Trial>,
    /// True if that snapshot is a dump.
    pub has_opened_dump: bool,
    /// The server's own complaint, unless it has passed a test since.
    pub refusal: Option<BackupFailure>,
    /// The reason why the last test has come to no result.
    pub doubt: Option<BackupFailure>,
    /// Id of the snapshot of the last test.
    pub last_tested: String,
}

impl DatabaseTests {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the passed test that speaks for this snapshot. Files that open say nothing about a dump.
    pub fn proof_of(&self, snapshot: &Snapshot) -> Option<&Trial> {
        self.opened.as_ref().filter(|_| self.has_opened_dump == snapshot.is_dump())
    }

    /// Returns the time at which the last good snapshot is to be tested. `is_fresh` says that it has just been made.
    pub fn due_at(&self, last_good: &Snapshot, is_fresh: bool, now: Timestamp) -> Option<Timestamp> {
        if self.last_tested == last_good.id {
            return self.doubt.as_ref()?.retry_at;
        }
        let Some(proof) = self.proof_of(last_good) else { return Some(now) };
        let is_open = self.refusal.is_some() || self.doubt.is_some();
        (is_open || (is_fresh && !proof.is_recent(now))).then_some(now)
    }
}

impl BackupFailure {
    /// The failure that follows `earlier`. The first few have a time for a retry.
    pub fn after(earlier: Option<&Self>, reason: &str, now: Timestamp) -> Self {
        let earlier = earlier.map_or(0, |failure| failure.attempts);
        let retry_at = RETRIES.get(earlier as usize).map(|delay| now.plus(*delay));
        Self { at: now, reason: reason.to_owned(), attempts: earlier.saturating_add(1), retry_at }
    }

    /// The same for a test that has come to no result. It is repeated until it has one.
    pub fn doubt_after(earlier: Option<&Self>, reason: &str, now: Timestamp) -> Self {
        let failure = Self::after(earlier, reason, now);
        Self { retry_at: failure.retry_at.or(Some(now.plus(LATER_RETRIES))), ..failure }
    }

    /// Whether the quick retries are used up.
    pub fn is_lasting(&self) -> bool {
        self.attempts as usize > RETRIES.len()
    }
}

impl Trial {
    pub fn is_recent(&self, now: Timestamp) -> bool {
        (self.at..self.at.plus(TEST_PERIOD)).contains(&now)
    }
}

impl BackupHistory {
    /// The size with which the next dump is compared.
    pub fn expected_dump_bytes(&self) -> Option<u64> {
        self.dump_bytes.or(self.last_good.as_ref().filter(|last| last.is_dump()).map(|dump| dump.bytes))
    }

    /// Makes a backup due at once, since the last one does not have the data that is in use now.
    pub fn note_other_data(&mut self) {
        if self.schedule.is_some() {
            self.covered_until = Timestamp::ZERO;
        }
    }

    pub fn lacks_present_data(&self) -> bool {
        self.schedule.is_some() && self.covered_until == Timestamp::ZERO && self.scheduled_since != Timestamp::ZERO
    }

    pub fn next_due(&self) -> Option<Timestamp> {
        self.schedule.as_ref()?.next_after(self.covered_until)
    }

    /// Time from which the last good backup is too old. `None` without a schedule.
    pub fn overdue_at(&self) -> Option<Timestamp> {
        let schedule = self.schedule.as_ref()?;
        let last_good = self.last_good.as_ref().map_or(Timestamp::ZERO, |snapshot| snapshot.moment);
        let missed = schedule.next_after(last_good.max(self.scheduled_since))?;
        Some(schedule.next_after(missed)?.min(missed.plus(GRACE)))
    }
}
