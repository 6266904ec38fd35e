//! Tracks the newest version of the state's format that each host can read, for rolling upgrades. Managers report their
//! version when they are pinged, and nodes when they connect to the leader.

use std::sync::{Mutex, MutexGuard};

use skep_model::NodeId;
use skep_os::locked;
use skep_store::Format;
use skep_store::Readers;

pub(super) struct Formats {
    readers: Mutex<Readers>,
    /// The term in which the nodes have reported.
    term: Mutex<u64>,
}

impl Formats {
    /// Starts with this manager's own format.
    pub(super) fn new(raft_id: u64, own: Format) -> Self {
        let readers = Readers { managers: [(raft_id, own)].into(), ..Readers::default() };
        Self { readers: Mutex::new(readers), term: Mutex::default() }
    }

    pub(super) fn of_manager(&self, raft_id: u64, reads: Format) {
        self.known().managers.insert(raft_id, reads);
    }

    pub(super) fn of_node(&self, node_id: NodeId, reads: Format) {
        self.known().nodes.insert(node_id, reads);
    }

    /// Forgets the nodes' reports of an earlier term, since another leader may have heard newer ones.
    pub(super) fn lead(&self, term: u64) {
        let earlier = std::mem::replace(&mut *locked(&self.term), term);
        if earlier != term {
            self.known().nodes.clear();
        }
    }

    pub(super) fn known(&self) -> MutexGuard<'_, Readers> {
        locked(&self.readers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_regains_its_quorum_still_knows_what_its_nodes_read() {
        let formats = Formats::new(1, Format::NEWEST);
        formats.lead(1);
        formats.of_node(NodeId::from_bits(1), Format::NEWEST);
        formats.lead(1);
        assert_eq!(formats.known().nodes.len(), 1);
        formats.lead(3);
        assert!(formats.known().nodes.is_empty());
    }
}
