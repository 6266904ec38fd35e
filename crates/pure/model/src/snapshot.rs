//! Snapshots: the backups in a repository.

use serde::{Deserialize, Serialize};

use crate::{Labels, Timestamp};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub id: String,
    /// Time of the data. The volumes of one run have the same.
    pub moment: Timestamp,
    pub host: String,
    /// `None` if skep did not make the snapshot.
    pub consistency: Option<Consistency>,
    pub details: Details,
    /// Entries other than folders. This and `bytes` are 0 if the snapshot has no summary.
    pub files: u64,
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// The output of a command such as `pg_dump`.
    Hook,
    /// The files of one instant, as after a power failure.
    Paused,
    /// Files that may be of different instants.
    Live,
}

/// The facts needed to make the volume again in another swarm: at most 256 KiB of JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    /// Id of the swarm that made the snapshot.
    pub swarm: String,
    pub labels: Labels,
    pub stack: Option<String>,
    /// The stack's last good revision at that time, whose images can read the data. 0 if it had none.
    pub revision: u64,
    /// Other volumes of the same tasks that were paused at the same moment. They are restored together.
    pub companions: Vec<String>,
    /// The volumes that the stack used and wanted backed up at that time. A restore of the stack leaves out others.
    pub stack_volumes: Vec<String>,
}

impl Details {
    /// The swarm and the stack. Retention leaves the snapshots of other owners, whose volume only had the same name.
    pub fn owner(&self) -> String {
        self.stack.as_ref().map_or_else(|| self.swarm.clone(), |stack| format!("{}/{stack}", self.swarm))
    }
}

impl Snapshot {
    /// The beginning of the id that restic shows.
    pub fn short_id(&self) -> &str {
        self.id.get(..8).unwrap_or(&self.id)
    }
}

impl Consistency {
    pub fn name(self) -> &'static str {
        match self {
            Self::Hook => "hook",
            Self::Paused => "paused",
            Self::Live => "live",
        }
    }
}
