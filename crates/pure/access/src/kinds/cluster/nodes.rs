//! Updates and removes nodes.

use std::collections::BTreeSet;

use skep_model::containers::secret::SecretBytes;
use skep_model::data::volume::history::DataHistory;
use skep_model::data::volume::{HostVolumes, Volume, departure};
use skep_model::deploys::validate;
use skep_model::nodes::cluster::GossipKey;
use skep_model::nodes::node::{Node, NodeSpec, NodeState, Role};
use skep_store::{Change, ObjectKey, View};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::request::Request;

pub(crate) fn update(request: &Request<'_>, reference: &str, version: u64, spec: &NodeSpec) -> Result<Admitted> {
    let node = request.view.find_node(reference)?;
    if node.spec.role == Role::Manager && spec.role == Role::Worker {
        check_demotion(request, node)?;
    }
    validate::node_labels(&spec.labels)?;
    let marks = spec.marks.as_ref().or(node.spec.marks.as_ref()).cloned();
    let change = Change::SetNodeSpec { node_id: node.id.clone(), spec: NodeSpec { marks, ..spec.clone() } };
    request.admit_update(ObjectKey::Node(node.id.clone()), version, vec![change])
}

/// Makes swarmkit's checks. The leader checks again before it removes the voter.
fn check_demotion(request: &Request<'_>, node: &Node) -> Result<()> {
    let Some(manager) = &node.manager else { return Ok(()) };
    let mut others = request.view.nodes().filter(|other| other.id != node.id);
    if !others.any(|other| other.spec.role == Role::Manager && other.manager.is_some()) {
        return Err(Denied::precondition("attempting to demote the last manager of the swarm"));
    }
    if !request.facts.dispensable_managers.contains(&manager.raft_id) {
        return Err(Denied::precondition("can't remove member from the raft: this would result in a loss of quorum"));
    }
    crate::kinds::storage::pairs::objection_to_demotion(request.view, node)
        .map_or(Ok(()), |reason| Err(Denied::precondition(reason)))
}

pub(crate) fn remove(request: &Request<'_>, reference: &str, force: bool) -> Result<Admitted> {
    let node = request.view.find_node(reference)?;
    let id = &node.id;
    // A manager that left by itself is no longer in consensus, whatever its role. swarmkit requires no demotion then
    // either.
    if node.manager.is_some() {
        return Err(Denied::precondition(format!(
            "node {id} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before \
             removal"
        )));
    }
    let is_up = node.status.state == NodeState::Ready;
    let mut objections = Vec::from_iter(is_up.then(|| format!("node {id} is not down and can't be removed")));
    objections.extend(objection_of_data(request.view, node));
    objections.extend(crate::kinds::storage::pairs::objections_to_removal(request.view, node));
    if !force && !objections.is_empty() {
        return Err(Denied::precondition(objections.join("; ")));
    }
    // The removed node knew the gossip key. Replacing it in the same batch changes the swarm's version only once.
    let key = GossipKey { number: request.facts.id as u32, secret: SecretBytes(request.facts.keys[0].to_vec()) };
    Ok(request.admit(vec![Change::RemoveNode { node_id: id.clone() }, Change::SetGossipKey(key)]))
}

fn objection_of_data(view: &View, node: &Node) -> Option<String> {
    let homes = view.all::<Volume>().filter(|volume| volume.status.home.node() == Some(&node.id));
    let report = view.get::<HostVolumes>(node.id.as_str()).map(|stored| stored.spec);
    let homes = homes.filter(|volume| {
        !volume
            .status
            .replication
            .pair
            .as_deref()
            .is_some_and(|pair| crate::kinds::storage::pairs::can_hand_over(view, pair))
    });
    let homes = homes.map(|volume| (volume.name, &volume.spec.labels));
    departure::objection(&node.description.hostname, homes, written_folders(view, node), report)
}

/// The folders to which services have last written on the node.
fn written_folders(view: &View, node: &Node) -> BTreeSet<String> {
    let records = view.all::<DataHistory>().filter(|record| view.service_named(record.name).is_some());
    let here = records.flat_map(|record| &record.spec.nodes).filter(|(_, writer)| **writer == node.id);
    here.map(|(path, _)| path.clone()).collect()
}
