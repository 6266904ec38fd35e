//! The message in which the leader tells one host its part of a backup or restore: one job for each volume.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Credential, Job, Stage, Target};

/// A host has this only while it has a job, and never writes it to its disk. A job that leaves the order is cancelled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunOrder {
    pub target: Target,
    /// True if the host uses its own folder of local snapshots in place of `target`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_local: bool,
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

/// The local snapshots of one volume that a host is to keep. It deletes all others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeptSnapshots {
    /// See [`super::Details::owner`].
    pub owner: String,
    pub ids: BTreeSet<String>,
}
