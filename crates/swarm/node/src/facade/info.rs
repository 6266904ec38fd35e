//! The swarm section of `docker info`, which every host answers, member or not.

use std::collections::BTreeMap;

use skep_model::NodeId;
use skep_model::admin::settings::UPGRADE_KEY;
use skep_model::nodes::node::{Node as NodeObject, Reachability};

use super::Node;
use crate::info::{LocalState, SwarmInfo};

impl Node {
    /// Returns the swarm's setting `upgrade.key`, also on a worker.
    pub fn upgrade_key(&self) -> Option<String> {
        match self.view() {
            Ok(view) => Some(view.settings().text(UPGRADE_KEY).to_owned()).filter(|key| !key.is_empty()),
            Err(_) => self.inner.member()?.assignments().borrow().as_ref()?.set.settings.get(UPGRADE_KEY.key).cloned(),
        }
    }

    /// For `docker info` and the `Swarm` header of `/_ping`.
    pub fn info(&self) -> SwarmInfo {
        self.inner.info()
    }

    pub fn local_state(&self) -> LocalState {
        self.inner.local_state()
    }

    /// Whether this host has a session with the leader.
    pub fn is_connected(&self) -> bool {
        self.inner.member().is_some_and(|member| member.is_connected())
    }

    /// Returns the leader and the managers' reachability, as this manager sees them; empty on other hosts.
    pub fn managers(&self) -> Managers {
        let Ok(manager) = self.inner.manager() else { return Managers::default() };
        let known = manager.view();
        let known = known.nodes().filter_map(|node| Some((node.id.clone(), node.manager.as_ref()?.raft_id)));
        Managers {
            leader: manager.leader_node().map(|node| node.id.clone()),
            reached: known.map(|(id, raft_id)| (id, manager.roster().listed_reachability(raft_id))).collect(),
        }
    }
}

/// See [`Node::managers`].
#[derive(Clone, Debug, Default)]
pub struct Managers {
    pub leader: Option<NodeId>,
    reached: BTreeMap<NodeId, Reachability>,
}

impl Managers {
    /// Returns the reachability of a manager; unknown for a worker.
    pub fn reachability(&self, node: &NodeObject) -> Reachability {
        self.reached.get(&node.id).copied().unwrap_or_default()
    }
}
