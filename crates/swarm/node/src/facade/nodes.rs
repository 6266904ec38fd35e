//! `docker node …`.

use skep_cluster::{NodeError, Result};
use skep_model::ErrorKind;
use skep_model::error::RpcCode;
use skep_model::node::{Node as NodeObject, NodeSpec, NodeState, Role};
use skep_store::{Batch, Change, ObjectKey, View};

use super::Node;
use crate::boxed;
use crate::clock::now;
use crate::manager::Manager;

fn precondition(text: String) -> NodeError {
    NodeError::Refused { code: RpcCode::FailedPrecondition, text, kind: ErrorKind::Invalid }
}

/// Makes swarmkit's checks, with this manager's view. The leader checks again before it removes the voter.
fn may_demote(manager: &Manager, view: &View, node: &NodeObject) -> Result<()> {
    let Some(info) = &node.manager else { return Ok(()) };
    if !view.nodes().any(|n| n.id != node.id && n.spec.role == Role::Manager && n.manager.is_some()) {
        return Err(precondition("attempting to demote the last manager of the swarm".into()));
    }
    if !manager.roster().can_remove(info.raft_id) {
        return Err(precondition("can't remove member from the raft: this would result in a loss of quorum".into()));
    }
    Ok(())
}

impl Node {
    pub fn node_list(&self) -> Result<Vec<NodeObject>> {
        Ok(self.view()?.nodes().map(|n| (**n).clone()).collect())
    }

    /// `reference` is an id, a hostname or an unambiguous prefix of an id; `self` is this node.
    pub fn node_inspect(&self, reference: &str) -> Result<NodeObject> {
        let view = self.view()?;
        let own;
        let reference = if reference == "self" {
            own = self.inner.manager()?.node_id().to_string();
            own.as_str()
        } else {
            reference
        };
        Ok((**view.find_node(reference)?).clone())
    }

    #[boxed]
    pub async fn node_update(&self, reference: &str, version: u64, spec: NodeSpec) -> Result<()> {
        let manager = self.inner.manager()?;
        let view = manager.view();
        let node = view.find_node(reference)?;
        if node.spec.role == Role::Manager && spec.role == Role::Worker {
            may_demote(&manager, &view, node)?;
        }
        skep_model::validate::node_labels(&spec.labels)?;
        let node_id = node.id.clone();
        let batch = Batch::new(now(), vec![Change::SetNodeSpec { node_id: node_id.clone(), spec }])
            .if_version(ObjectKey::Node(node_id), version);
        manager.propose(batch).await.map(drop)
    }

    #[boxed]
    pub async fn node_remove(&self, reference: &str, force: bool) -> Result<()> {
        let manager = self.inner.manager()?;
        let view = manager.view();
        let node = view.find_node(reference)?;
        // A manager that left by itself is no longer in consensus, whatever its role. swarmkit requires no demotion
        // then either.
        if node.manager.is_some() {
            return Err(precondition(format!(
                "node {} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal",
                node.id
            )));
        }
        if !force && node.status.state == NodeState::Ready {
            return Err(precondition(format!("node {} is not down and can't be removed", node.id)));
        }
        // The removed node knew the gossip key. Replacing it in the same batch changes the swarm's version only once.
        let key = Change::SetGossipKey(skep_cluster::gossip::new_key());
        let batch = Batch::new(now(), vec![Change::RemoveNode { node_id: node.id.clone() }, key]);
        manager.propose(batch).await.map(drop)
    }
}
