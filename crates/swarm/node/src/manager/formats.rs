//! State formats that the hosts can read. Managers report theirs when pinged, nodes when they open a session.

use std::sync::{Mutex, MutexGuard};

use skep_model::NodeId;
use skep_os::locked;
use skep_store::Format;
use skep_store::Readers;

pub(super) struct Formats(Mutex<Readers>);

impl Formats {
    /// Starts with this manager's own format.
    pub(super) fn new(raft_id: u64, own: Format) -> Self {
        Self(Mutex::new(Readers { managers: [(raft_id, own)].into(), ..Readers::default() }))
    }

    pub(super) fn of_manager(&self, raft_id: u64, reads: Format) {
        self.known().managers.insert(raft_id, reads);
    }

    pub(super) fn of_node(&self, node_id: NodeId, reads: Format) {
        self.known().nodes.insert(node_id, reads);
    }

    /// For a new leader, which knows only the nodes that opened a session with it.
    pub(super) fn forget_nodes(&self) {
        self.known().nodes.clear();
    }

    pub(super) fn known(&self) -> MutexGuard<'_, Readers> {
        locked(&self.0)
    }
}
