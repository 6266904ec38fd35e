//! The record of the backup that is taken automatically before a deploy that could change the data in volumes, such as
//! a deploy with a database migration (ADR 0043).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Snapshot;
use crate::{NodeId, Timestamp};

/// The resource has the name of the deploy's revision, which owns it. Retention keeps its snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseBackup {
    /// Creation time of the first target, which has the snapshots.
    pub target_since: Timestamp,
    /// By volume.
    pub snapshots: BTreeMap<String, Snapshot>,
    /// Only for local snapshots, which no target has: the node of each (ADR 0064).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub nodes: BTreeMap<String, NodeId>,
}

impl ReleaseBackup {
    pub fn is_local(&self) -> bool {
        !self.nodes.is_empty()
    }
}
