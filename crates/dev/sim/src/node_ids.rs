//! Node ids in the simulation. A host gets a new id each time it joins, and the id shows which host it belongs to.

use skep_control::membership::admit;
use skep_model::nodes::node::{Availability, Node, NodeState, NodeStatus, Role};
use skep_model::{NodeId, Timestamp};
use skep_store::{Change, View};

use crate::HostId;

/// Distance between the ids of a host's successive nodes.
const HOSTS: u128 = 64;

/// Returns the id of the node that a host becomes when it joins. `number`: how often the host joined before.
pub(crate) fn node_id(host: HostId, number: u32) -> NodeId {
    NodeId::from_bits(host.0 as u128 + 1 + u128::from(number) * HOSTS)
}

pub(crate) fn host_of(id: &NodeId) -> HostId {
    let bits = u128::from_str_radix(id.as_str(), 36).unwrap_or_default();
    HostId(usize::try_from(bits.saturating_sub(1) % HOSTS).unwrap_or(usize::MAX))
}

/// Returns the host's newest node in a view.
pub(crate) fn node_of(view: &View, host: HostId) -> Option<&Node> {
    view.nodes().map(|node| &**node).filter(|node| host_of(&node.id) == host).max_by_key(|node| &node.id)
}

/// Returns the changes that add a node which belongs to no host and is down.
pub(crate) fn dead_node(number: u32) -> impl Iterator<Item = Change> {
    let node_id = node_id(HostId(HOSTS as usize - 1), number);
    let name = format!("dead{number}");
    let added = admit(&View::default(), &node_id, Role::Worker, Availability::Drain, &name, Timestamp::ZERO);
    let status = NodeStatus { state: NodeState::Down, ..NodeStatus::default() };
    added.into_iter().chain([Change::SetNodeStatus { node_id, status }])
}
