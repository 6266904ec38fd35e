//! A stored copy of the settings in a volume's backup labels, such as the schedule. With this copy, backups continue
//! when the labels are gone.
//!
//! The labels are gone when a deploy drops them, when the service is removed, or between two runs of a job.
//!
//! The backup method, such as freezing the containers or dumping a database, is not stored. The method depends on the
//! program that currently uses the volume.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::policy::{KEEP_LABEL, SCHEDULE_LABEL};
use super::{BackupTarget, Policy, Retention};
use crate::schedule::Schedule;
use crate::{Labels, Timestamp};

/// The resource has the volume's name, and is owned by the volume's record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Protection {
    /// `None` stands for the target's.
    pub schedule: Option<Schedule>,
    pub off: Option<Off>,
    /// `None` stands for the target's.
    pub retention: Option<Retention>,
    pub standby: Option<Duration>,
    pub promote_within: Option<Duration>,
    /// The path of the host that the volume stands for. Unlike a label, no user can set it.
    pub folder: Option<String>,
    /// The paths from the volume's root that its last writer has left out.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub excluded: BTreeSet<String>,
}

/// How long a volume is left out of backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Off {
    /// Until a service writes to it without the label `skep.backup=off`.
    UntilUsed,
    /// Until a label or a command gives it a schedule.
    UntilScheduled,
}

impl Protection {
    /// Takes over what the labels of the volume's writers say. A label that is missing ends no protection.
    pub fn follow(&mut self, labels: &Policy) {
        self.off.take_if(|off| *off == Off::UntilUsed);
        if labels.is_off || labels.schedule.is_some() {
            self.schedule.clone_from(&labels.schedule);
            self.off = labels.is_off.then_some(Off::UntilUsed);
        }
        self.retention = labels.retention.or(self.retention);
        self.excluded.clone_from(&labels.excluded);
        if labels.is_standby_off || labels.standby.is_some() {
            self.standby = labels.standby;
            self.promote_within = labels.promote_within;
        }
    }

    /// Says what a volume loses if `later` replaces this policy, or returns `None` if that protects as well.
    pub fn loss_in(&self, later: &Self, target: Option<&BackupTarget>, now: Timestamp) -> Option<&'static str> {
        let schedule = |policy: &Self| policy.schedule_with(target?.schedule.as_ref());
        let (schedule_before, schedule_after) = (schedule(self), schedule(later));
        if schedule_before != schedule_after {
            match [schedule_before, schedule_after].map(|schedule| schedule?.longest_pause(now)) {
                [Some(_), None] => return Some("gets no more backups"),
                [Some(before), Some(after)] if after > before => return Some("gets fewer backups"),
                _ => {}
            }
        }
        // A backup that is taken by hand follows the exclusions and the retention too.
        if let Some(target) = target {
            let [before, after] = [self, later].map(|policy| policy.retention.unwrap_or(target.retention));
            if !later.excluded.is_subset(&self.excluded) {
                return Some("gets fewer of its files backed up");
            }
            if before.or_more(after) != after {
                return Some("keeps fewer snapshots");
            }
        }
        (self.standby.is_some() && later.standby.is_none()).then_some("loses its standby")
    }

    /// The policy of a copy under another name. It belongs to the data, except that an exemption ends with its use.
    #[must_use]
    pub fn for_copy(&self) -> Self {
        Self { off: self.off.map(|_| Off::UntilUsed), folder: None, ..self.clone() }
    }

    /// This policy, with that of the data's earlier volume wherever it has no value of its own.
    #[must_use]
    pub fn inheriting(&self, earlier: &Self) -> Self {
        let with_standby = if self.standby.is_some() { self } else { earlier };
        Self {
            schedule: self.schedule.clone().or_else(|| earlier.schedule.clone()),
            retention: self.retention.or(earlier.retention),
            standby: with_standby.standby,
            promote_within: with_standby.promote_within,
            ..self.clone()
        }
    }

    /// Puts the schedule and the retention into the labels of a snapshot, so that they return with the data.
    pub fn write_into(&self, labels: &mut Labels) {
        let schedule = self.schedule.as_ref().map(Schedule::to_string);
        for (key, value) in [(SCHEDULE_LABEL, schedule), (KEEP_LABEL, self.retention.map(|it| it.to_string()))] {
            labels.remove(key);
            labels.extend(value.map(|value| (key.to_owned(), value)));
        }
    }

    /// Reverses [`Self::write_into`].
    pub fn from_labels(labels: &Labels) -> Self {
        Self {
            schedule: labels.get(SCHEDULE_LABEL).and_then(|text| text.parse().ok()),
            retention: labels.get(KEEP_LABEL).and_then(|text| text.parse().ok()),
            ..Self::default()
        }
    }

    /// The schedule in force, given the target's.
    pub fn schedule_with(&self, of_target: Option<&Schedule>) -> Option<Schedule> {
        self.schedule.as_ref().or(of_target).filter(|_| self.off.is_none()).cloned()
    }
}
