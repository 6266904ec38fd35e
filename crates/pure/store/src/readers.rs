//! Tracks the newest state format that each host of the swarm has reported that it can read.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_model::NodeId;
use skep_model::nodes::node::{Node, NodeState, Role};

use crate::View;
use crate::format::{Format, Needs, Reader, may_write};
use crate::refused::Refused;

/// Formats that hosts reported to read. A host without a report reads the first format.
#[derive(Clone, Debug, Default)]
pub struct Readers {
    /// By raft id.
    pub managers: BTreeMap<u64, Format>,
    pub nodes: BTreeMap<NodeId, Format>,
}

impl Readers {
    /// Returns the hosts that can hold up a write: every manager, and each worker that is not down.
    pub fn of<'a>(&'a self, view: &'a View) -> impl Iterator<Item = Reader> + 'a {
        let nodes = view.nodes().filter(|node| node.manager.is_some() || node.status.state != NodeState::Down);
        nodes.map(|node| {
            let (role, reads) = match &node.manager {
                Some(manager) => (Role::Manager, self.managers.get(&manager.raft_id)),
                None => (Role::Worker, self.nodes.get(&node.id)),
            };
            let has_reported = role == Role::Manager || reads.is_some();
            let reads = reads.copied().unwrap_or_default();
            Reader { name: node.description.hostname.clone(), role, reads, has_reported }
        })
    }

    /// Checks that the manager `raft_id` reads the format `needed`.
    pub fn reads(&self, view: &View, raft_id: u64, needed: Format) -> Result<(), Refused> {
        let is_meant = |node: &&Arc<Node>| node.manager.as_ref().is_some_and(|m| m.raft_id == raft_id);
        let name = view.nodes().find(is_meant).map_or_else(String::new, |node| node.description.hostname.clone());
        let reads = self.managers.get(&raft_id).copied().unwrap_or_default();
        may_write(
            Needs::of_managers(needed),
            view.needs(),
            [Reader { name, role: Role::Manager, reads, has_reported: true }],
        )
    }
}
