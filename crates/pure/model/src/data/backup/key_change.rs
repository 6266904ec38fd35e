//! The stored record of a change of the recovery key, which the leader carries out (ADR 0056).

use serde::{Deserialize, Serialize};

use super::{RecoveryKey, TargetSlot};

/// The swarm's last change of its recovery key. There is only one such resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryKeyChange {
    pub new: RecoveryKey,
}

/// Each step can be repeated, so a new leader goes on where the last one has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyChangeStep {
    /// The targets get the new key beside the old one, which the swarm still uses.
    #[default]
    AddingNew,
    /// The swarm uses the new key, and these keys are being removed from their targets.
    RemovingOld { old: Vec<(TargetSlot, RecoveryKey)> },
    /// The swarm uses the new key. The warnings name what another key still opens.
    Done { warnings: Vec<String> },
    /// The swarm has kept the old key.
    Failed { reason: String },
}

impl KeyChangeStep {
    pub fn has_ended(&self) -> bool {
        matches!(self, Self::Done { .. } | Self::Failed { .. })
    }
}
