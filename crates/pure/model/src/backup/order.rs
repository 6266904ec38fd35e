//! The leader's order to one host about one run, and the host's report of its jobs.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Credential, Job, Snapshot, Stage, Target};

/// A host has this only while it has a job, and never writes it to its disk. A job that leaves the order is cancelled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunOrder {
    pub target: Target,
    pub stage: Stage,
    /// The host's jobs, by volume.
    pub jobs: BTreeMap<String, JobOrder>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobOrder {
    pub job: Job,
    /// Password of the job's repository.
    pub password: Credential,
    /// False once the host has reported the job. A daemon that does not know it then leaves it, and the leader fails it.
    pub may_begin: bool,
}

/// State of a job on its host. The host reports it until the job leaves its order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobState {
    /// A paused backup uploads what it can while the tasks run.
    Preparing(JobProgress),
    /// A backup of a volume waits for the run's moment.
    Prepared,
    /// The writers of a paused backup are frozen. They stay so until the stage is [`Stage::Thawing`].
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
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    },
}
