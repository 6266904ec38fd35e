//! Records how often each replica (slot) of a service was restarted, and on which nodes the service's tasks have
//! failed.
//!
//! Both records are in the replicated state, so that a new leader continues to apply the restart policy and to avoid
//! those nodes.

use serde::{Deserialize, Serialize};
use skep_model::services::task::Task;
use skep_model::{NodeId, ServiceId, Timestamp};

/// A replicated service's slot, or a global service's node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SlotKey {
    Slot(u64),
    Node(NodeId),
}

impl SlotKey {
    /// `None` for a global task without a node, which does not exist.
    pub fn of(task: &Task) -> Option<Self> {
        match (task.slot, &task.node_id) {
            (Some(slot), _) => Some(Self::Slot(slot)),
            (None, Some(node)) => Some(Self::Node(node.clone())),
            (None, None) => None,
        }
    }
}

/// Restarts of one slot since its template last changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestartRecord {
    /// The count starts again with another version.
    pub spec_version: u64,
    pub total: u64,
    /// Times of the last restarts, oldest first; at most a hundred.
    pub recent: Vec<Timestamp>,
}

/// Number of restarts that are remembered. A restart policy's window counts no further back.
pub(crate) const RECENT_LIMIT: usize = 100;

impl RestartRecord {
    pub(crate) fn count(&mut self, spec_version: u64, at: Timestamp) {
        if self.spec_version != spec_version {
            *self = Self { spec_version, ..Self::default() };
        }
        self.total += 1;
        self.recent.push(at);
        if self.recent.len() > RECENT_LIMIT {
            self.recent.remove(0);
        }
    }
}

/// Nodes on which tasks of a service failed recently. The scheduler tries them last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailureRecord {
    /// The count starts again with another version.
    pub spec_version: u64,
    /// The last failures, oldest first; at most a hundred.
    pub recent: Vec<(NodeId, Timestamp)>,
}

impl FailureRecord {
    pub(crate) fn count(&mut self, spec_version: u64, node: &NodeId, at: Timestamp) {
        if self.spec_version != spec_version {
            *self = Self { spec_version, ..Self::default() };
        }
        self.recent.push((node.clone(), at));
        if self.recent.len() > RECENT_LIMIT {
            self.recent.remove(0);
        }
    }
}

pub(crate) type RestartKey = (ServiceId, SlotKey);
