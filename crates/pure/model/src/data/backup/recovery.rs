//! The record that a swarm keeps when it is restored from a backup: which backup it came from, and how far the restore
//! of its data has got (ADR 0043).

use serde::{Deserialize, Serialize};

use super::{Lineage, Snapshot, TargetSlot, Work};

/// A swarm has at most one. It stays, because it has the swarm's name in the target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Recovery {
    pub lineage: Lineage,
    /// The original may still run. So this swarm only reads its targets, and does nothing that the outside could see.
    pub is_rehearsal: bool,
    /// The target that the steps read.
    pub slot: TargetSlot,
    /// The snapshot of the state, if the data comes back with it.
    pub state: Option<Snapshot>,
    pub steps: Vec<RecoveryStep>,
    /// No task gets a node before the steps have ended for the first time.
    pub holds_tasks: bool,
    /// A sentence for each thing that the target lacks.
    pub missing: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryStep {
    pub work: Work,
    pub state: StepState,
    /// Runs that were made for it since the last command.
    pub attempts: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepState {
    Waiting,
    /// The name of its run.
    Running(String),
    Done,
    Failed(String),
}

impl RecoveryStep {
    pub fn new(work: Work) -> Self {
        Self { work, state: StepState::Waiting, attempts: 0 }
    }
}

impl Recovery {
    pub fn is_fetching(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.state, StepState::Waiting | StepState::Running(_)))
    }
}
