//! Runs: one backup, restore or upkeep of some volumes, from the request to its result.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{BackupCommands, Details, JobResult, Method, Retention, Snapshot};
use crate::volume::Marker;
use crate::{Labels, NodeId, ServiceId, Timestamp};

/// Limit of volumes in one run. Each has a process on its host while the run lasts.
pub const MAX_VOLUMES_PER_RUN: usize = 100;

/// Spec of a resource with a random name. Users and the leader make it; the leader removes it after its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRun {
    pub work: Work,
    /// False if the leader made it.
    pub is_requested: bool,
    /// True if a user wants it ended.
    pub is_cancelled: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Work {
    /// Backs these volumes up at one moment, with their group members; and [`super::SWARM_STATE`], which may also be
    /// named alone. Each succeeds or fails by itself.
    Backup(BTreeSet<String>),
    /// Restores all volumes, or none. The keys are the names that they get.
    Restore {
        volumes: BTreeMap<String, Restoration>,
        /// Their node. Default: the home if it is up, otherwise a node that can run their services.
        node: Option<NodeId>,
    },
    /// Tries a restore if that is due, and removes old snapshots.
    Upkeep(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restoration {
    /// Name of the volume that was backed up.
    pub from: String,
    pub snapshot: Snapshot,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunStatus {
    pub stage: Stage,
    /// Time at which it left [`Stage::Waiting`].
    pub started_at: Timestamp,
    /// Creation time of the [`super::BackupTarget`] with which it began. It fails if that is replaced.
    pub target_since: Timestamp,
    /// The jobs that hosts have yet to finish, by volume. Those of a restore all stay until its end.
    pub parts: BTreeMap<String, Part>,
    /// The results so far, by volume. When the run has ended, every volume has one here or in `failures`.
    pub results: BTreeMap<String, JobResult>,
    pub failures: BTreeMap<String, String>,
}

/// The stages of a backup make all its hosts pause at one instant. Other work stays in `Preparing` until it ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// Another run or a move has one of its volumes.
    #[default]
    Waiting,
    /// Hosts upload what they can while the tasks run.
    Preparing,
    /// Hosts freeze the writers, and keep them frozen. The time is that of the snapshots.
    Freezing(Timestamp),
    /// All hosts have frozen, or there is only one. Each thaws when it has captured its volumes.
    Thawing(Timestamp),
    Ended(Timestamp),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub node: NodeId,
    pub job: Job,
    /// True once its node has reported it. A job is never begun twice.
    pub has_begun: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Job {
    /// Backs up the volume, which must have this marker.
    Save {
        marker: Marker,
        method: Method,
        details: Details,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        commands: BTreeMap<ServiceId, BackupCommands>,
    },
    /// Backs up the state that this manager has. It takes no part in the stages.
    SaveState { details: Details },
    /// Restores a snapshot of the volume `from`, and sets the copy aside with this marker and these labels.
    Restore { from: String, snapshot: String, marker: Marker, labels: Labels },
    /// Restores the snapshot `trial` for a test. If that succeeds, removes the snapshots of `owner` that neither
    /// the retention nor `keep` names.
    Upkeep { trial: Option<String>, retention: Retention, keep: Vec<String>, owner: String },
}

impl BackupRun {
    pub fn new(work: Work, is_requested: bool) -> Self {
        Self { work, is_requested, is_cancelled: false }
    }
}

impl Work {
    /// Names of the volumes that it reads or writes, without group members.
    pub fn volumes(&self) -> BTreeSet<&str> {
        match self {
            Self::Backup(names) => names.iter().map(String::as_str).collect(),
            Self::Restore { volumes, .. } => volumes.keys().map(String::as_str).collect(),
            Self::Upkeep(name) => BTreeSet::from([name.as_str()]),
        }
    }
}

impl Stage {
    /// Time of the run's snapshots, once it is fixed.
    pub fn moment(self) -> Option<Timestamp> {
        match self {
            Self::Freezing(moment) | Self::Thawing(moment) => Some(moment),
            Self::Waiting | Self::Preparing | Self::Ended(_) => None,
        }
    }

    pub fn has_ended(self) -> bool {
        matches!(self, Self::Ended(_))
    }
}

impl Job {
    /// Name of the repository that the job of the volume `name` opens.
    pub fn repository<'a>(&'a self, name: &'a str) -> &'a str {
        match self {
            Self::Restore { from, .. } => from,
            Self::Save { .. } | Self::SaveState { .. } | Self::Upkeep { .. } => name,
        }
    }

    pub fn pauses(&self) -> bool {
        matches!(self, Self::Save { method: Method::Paused { .. }, .. })
    }
}
