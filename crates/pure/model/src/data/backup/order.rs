//! The message in which the leader tells one host its part of a backup or restore: one job for each volume.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Credential, Job, Stage, Target};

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
    /// False once the host has reported the job. A restarted daemon then leaves it, and the leader fails it.
    pub may_begin: bool,
}
