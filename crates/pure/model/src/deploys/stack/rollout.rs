//! The progress of a deploy, and how it ended.

use serde::{Deserialize, Serialize};

use crate::shared_map::{self, SharedMap};
use crate::{TaskId, Timestamp};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    pub revision: u64,
    pub phase: Phase,
    /// Start of the phase.
    pub since: Timestamp,
    /// Times at which the services were first due in this phase, by name: their gates were open.
    #[serde(with = "shared_map")]
    pub begun: SharedMap<String, Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The nodes fetch the images. No service has changed yet.
    Fetching,
    /// The revision runs on a sealed copy of the stack. No service has changed yet.
    Trying,
    /// The databases that get a new major version are cut off from their clients.
    Closing,
    /// The run with this name backs the stack's volumes up. No service has changed yet.
    BackingUp(String),
    /// The run with this name restores them.
    Restoring(String),
    Applying,
    /// The services return to the revision `to`.
    TakingBack {
        to: u64,
        failure: Failure,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Full name of the service.
    pub service: String,
    /// The task whose output explains the failure.
    pub task: Option<TaskId>,
    /// A sentence that begins with the service's name.
    pub reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ended {
    pub at: Timestamp,
    pub outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// All tasks were of this revision and healthy, and had lasted their monitor period.
    Deployed,
    /// The services are as before. `migrations` have run, and what they did to the data stays.
    TakenBack { failure: Failure, migrations: Vec<String> },
    /// `left` has a sentence for each thing that is not as before.
    NotRestored { failure: Failure, left: Vec<String> },
    /// A newer revision came before the end.
    Superseded,
    /// A user changed a service of the stack, or removed the stack, before the end.
    Interrupted,
}

impl Outcome {
    pub fn failure(&self) -> Option<&Failure> {
        match self {
            Self::TakenBack { failure, .. } | Self::NotRestored { failure, .. } => Some(failure),
            Self::Deployed | Self::Superseded | Self::Interrupted => None,
        }
    }
}
