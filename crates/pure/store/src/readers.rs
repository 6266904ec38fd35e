//! The state formats that the hosts of a swarm can read.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_model::NodeId;
use skep_model::node::{Node, NodeState};

use crate::View;
use crate::format::{Format, may_write};
use crate::refused::Refused;

/// Formats that hosts reported to read. A host without a report reads the first format.
#[derive(Clone, Debug, Default)]
pub struct Readers {
    /// By raft id.
    pub managers: BTreeMap<u64, Format>,
    pub nodes: BTreeMap<NodeId, Format>,
}

impl Readers {
    /// Names and formats of the hosts that must read what is written: every manager, and each worker that is not down.
    pub fn of<'a>(&'a self, view: &'a View) -> impl Iterator<Item = (String, Format)> + 'a {
        let nodes = view.nodes().filter(|node| node.manager.is_some() || node.status.state != NodeState::Down);
        nodes.map(|node| {
            let reads = match &node.manager {
                Some(manager) => self.managers.get(&manager.raft_id),
                None => self.nodes.get(&node.id),
            };
            (node.description.hostname.clone(), reads.copied().unwrap_or_default())
        })
    }

    /// Checks that the manager `raft_id` reads the format `needed`.
    pub fn reads(&self, view: &View, raft_id: u64, needed: Format) -> Result<(), Refused> {
        let is_meant = |node: &&Arc<Node>| node.manager.as_ref().is_some_and(|m| m.raft_id == raft_id);
        let name = view.nodes().find(is_meant).map_or_else(String::new, |node| node.description.hostname.clone());
        let reads = self.managers.get(&raft_id).copied().unwrap_or_default();
        may_write(needed, Format::FIRST, [(name, reads)])
    }
}
