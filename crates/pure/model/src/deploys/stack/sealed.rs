//! Sealed copies: temporary copies of a stack that have its variables and its data, and can reach nothing (ADR 0061).
//!
//! A sealed copy has two uses. A deploy can try its release on one before production changes. A *backup check* starts
//! the application on one, to prove that the backup works.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Failure, Revision};
use crate::data::backup::BackupFailure;
use crate::error::{Invalid, invalid};
use crate::schedule::Schedule;
use crate::{Labels, NodeId, TaskId, Timestamp};

pub const TRY_LABEL: &str = "skep.try";
/// Limit of a backup check's command, with all its words.
pub const MAX_COMMAND_BYTES: usize = 4096;

/// The value of [`TRY_LABEL`] on a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TryLabel {
    /// Every release of the service's stack is tried on a sealed copy first.
    Always,
    /// Sealed copies do not have the service.
    Skip,
}

impl TryLabel {
    pub fn read(labels: &Labels) -> Result<Option<Self>, Invalid> {
        match labels.get(TRY_LABEL).map(String::as_str) {
            None => Ok(None),
            Some("always") => Ok(Some(Self::Always)),
            Some("skip") => Ok(Some(Self::Skip)),
            Some(other) => invalid(format!("label {TRY_LABEL}={other:.100}: must be always or skip")),
        }
    }
}

/// The request for one sealed copy. The resource is named by [`SealedCopy::key`]. It outlasts the copy, as its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedCopy {
    /// The stack that is copied.
    pub production: String,
    pub purpose: CopyPurpose,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyPurpose {
    /// This revision of the stack is tried.
    Release(u64),
    BackupCheck(Option<CheckCommand>),
}

impl SealedCopy {
    pub fn key(&self) -> String {
        match self.purpose {
            CopyPurpose::Release(number) => Revision::key(&self.production, number),
            CopyPurpose::BackupCheck(_) => Self::key_of_check(&self.production),
        }
    }

    pub fn key_of_check(production: &str) -> String {
        format!("{production}@backup")
    }
}

/// The owner's command that must succeed in a backup check. It runs in a container of the copy, as in `skep exec`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CheckCommand {
    /// The name in the Compose file.
    pub service: String,
    pub words: Vec<String>,
}

/// The status of a [`SealedCopy`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyProgress {
    pub stage: CopyStage,
    /// The time at which the stage `Waiting` ended.
    pub began_at: Timestamp,
    /// The name of the copy's own stack. It is empty until that stack is made.
    pub stack: String,
    pub nodes: BTreeSet<NodeId>,
    /// The time of the oldest snapshot that the copy has got.
    pub data_from: Option<Timestamp>,
    /// Sentences about the ways in which the copy differs from production.
    pub notes: Vec<String>,
    /// The end of what a backup check's command has printed, with secrets masked.
    pub output: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyStage {
    /// The swarm has one sealed copy at a time.
    #[default]
    Waiting,
    /// The backup run with this name saves production's present data.
    BackingUp(String),
    /// The leader asks the nodes how much room they have.
    Measuring,
    Measured(FreeRoom),
    /// The copy gets its data, and starts the services as they run in production.
    Starting,
    /// The copy gets the new release.
    Releasing,
    /// The leader runs a backup check's command in the container of this task.
    RunningCommand(TaskId),
    /// It has the reason if the command has failed.
    CommandEnded(Option<String>),
    Ended(CopyEnd),
}

/// A measurement of the nodes, in bytes. A node that has not answered is missing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreeRoom {
    pub nodes: BTreeMap<NodeId, NodeRoom>,
    /// The memory of the largest task of each of production's services, by the service's full name.
    pub task_memory: BTreeMap<String, u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRoom {
    pub free_memory: u64,
    pub disk_size: u64,
    pub free_disk: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyEnd {
    pub at: Timestamp,
    /// It names production's services, but the task is the copy's.
    pub failure: Option<Failure>,
    /// The time that each migration took, by the service's name in the Compose file.
    pub migrations: BTreeMap<String, Duration>,
}

impl CopyProgress {
    pub fn end(&self) -> Option<&CopyEnd> {
        match &self.stage {
            CopyStage::Ended(end) => Some(end),
            _ => None,
        }
    }
}

/// The settings of a stack's backup checks. The resource has the stack's name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupCheck {
    pub schedule: Option<Schedule>,
    /// It runs in every check that names no other command.
    pub command: Option<CheckCommand>,
}

/// The status of a [`BackupCheck`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckHistory {
    /// Time up to which every due time of the schedule has had its check.
    pub covered_until: Timestamp,
    pub last_good: Option<PassedCheck>,
    /// The reason, if the last check has failed.
    pub failure: Option<String>,
    /// The reason, if the last check has come to no result. It is repeated then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt: Option<BackupFailure>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassedCheck {
    pub at: Timestamp,
    pub took: Duration,
}

/// A request to check a stack's backup now, or to change the schedule of such checks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct BackupCheckRequest {
    /// A schedule such as `@weekly`, or `off`. If it is given, no check starts now, and the command is stored.
    pub schedule: String,
    pub command: Option<CheckCommand>,
}
