//! The stored record of a change of the recovery key, which the leader carries out (ADR 0056).

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::RecoveryKey;
use crate::Timestamp;

/// The swarm's last change of its recovery key. There is only one such resource, and no backup or export has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryKeyChange {
    pub new: RecoveryKey,
    pub author: String,
    pub requested_at: Timestamp,
    /// The URLs of the targets that the swarm had then.
    pub targets: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChangeStatus {
    pub step: KeyChangeStep,
    /// The URLs of the targets that still have a key besides the swarm's: the old one, or that of a failed change. Each
    /// has the error of the last removal, which is empty before the first. The leader keeps trying after the end.
    pub uncleared: BTreeMap<String, String>,
}

/// Each step can be repeated, so a new leader goes on where the last one has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyChangeStep {
    /// The targets get the new key beside the old one, which the swarm still uses.
    #[default]
    AddingNew,
    /// The swarm uses the new key, and the old one is being removed from the targets.
    RemovingOld,
    /// The swarm uses the new key. The warnings name what another key opens for good.
    Done { warnings: Vec<String> },
    /// The swarm has kept the old key.
    Failed(KeyChangeFailure),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyChangeFailure {
    /// A target did not take the key. The text is the job's error, which names the target.
    NotAdded(String),
    /// The targets are no longer those for which the change was requested.
    TargetsChanged,
}

impl KeyChangeStep {
    pub fn has_ended(&self) -> bool {
        matches!(self, Self::Done { .. } | Self::Failed(_))
    }
}

impl KeyChangeStatus {
    /// Returns a sentence for each target from which the other keys could not be removed.
    pub fn failed_removals(&self) -> impl Iterator<Item = String> {
        self.uncleared.iter().filter(|(_, error)| !error.is_empty()).map(|(url, error)| {
            format!("Another key may still open backups in {url}, so the swarm tries again every minute: {error}.")
        })
    }
}

impl fmt::Display for KeyChangeFailure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::NotAdded(error) => error,
            Self::TargetsChanged => "a backup target was added, replaced or removed meanwhile",
        })
    }
}
