//! The progress and the result that a host reports for one *job*, such as the backup or the restore of one volume.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::data::snapshot::Snapshot;

/// State of a job on its host. The host reports it until the job leaves its order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "a job has only one at a time")]
pub enum JobState {
    /// A paused backup uploads what it can while the tasks run.
    Preparing(JobProgress),
    /// A backup of a volume waits for the run's moment.
    Prepared,
    /// The writers of a paused backup are frozen. They stay so until the stage is
    /// [`crate::data::backup::Stage::Thawing`].
    Frozen,
    Working(JobProgress),
    Done(JobResult),
    Failed(String),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobProgress {
    pub files: u64,
    pub bytes: u64,
    /// An estimate; `None` while it is being counted, and for a hook.
    pub total_bytes: Option<u64>,
    /// True while a request to the target is being repeated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_target: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "a swarm has few, and most are snapshots")]
pub enum JobResult {
    /// `added_bytes` is the growth of the repository. `pause` is the time for which writers were frozen.
    Saved {
        snapshot: Snapshot,
        added_bytes: u64,
        pause: Option<Duration>,
    },
    Restored,
    /// Numbers of snapshots after an upkeep.
    Tidied {
        kept: u32,
        removed: u32,
        /// True if the target's credentials may not delete.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_append_only: bool,
    },
    /// An upkeep could not have the repository to itself, for this reason.
    Postponed(String),
    /// The database has opened its backup. A test that fails has only found out nothing.
    Opened,
    /// The database has refused its backup, for this reason.
    NotOpened(String),
}

impl JobState {
    /// Leaves out the news that a manager of release 0.4.0 cannot store.
    pub fn reduce_to_fourth_format(&mut self) {
        match self {
            Self::Done(JobResult::Saved { snapshot, .. }) => snapshot.details.is_on_own_disk = false,
            Self::Done(JobResult::Postponed(reason)) => *self = Self::Failed(std::mem::take(reason)),
            _ => {}
        }
    }

    /// Leaves out the news that a manager of release 0.2.0 cannot store.
    pub fn reduce_to_second_format(&mut self) {
        match self {
            Self::Preparing(progress) | Self::Working(progress) => progress.awaits_target = false,
            Self::Done(JobResult::Tidied { is_append_only, .. }) => *is_append_only = false,
            Self::Prepared | Self::Frozen | Self::Done(_) | Self::Failed(_) => {}
        }
    }
}
