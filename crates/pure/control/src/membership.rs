//! Builds the store changes for the swarm's membership: when the swarm is created, and when a node joins, connects,
//! falls silent or changes its role.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use skep_model::data::backup::BackupRun;
use skep_model::networking::network::{INGRESS_NETWORK_NAME, Network, NetworkSpec};
use skep_model::nodes::cluster::Cluster;
use skep_model::nodes::inventory::Inventory;
use skep_model::nodes::node::{
    Availability, LEFT_THE_SWARM, ManagerInfo, Node, NodeDescription, NodeSpec, NodeState, NodeStatus, Role,
};
use skep_model::{Labels, Meta, NetworkId, NodeId, Timestamp};
use skep_store::{Batch, Change, Event, Format, Object, ObjectKey, View};

use crate::ctx::IdSource;

/// First batch of a new swarm: the cluster and its ingress network. The first node follows with [`admit`].
pub fn found(cluster: Cluster, ids: &mut dyn IdSource) -> Vec<Change> {
    vec![Change::CreateCluster(Box::new(cluster)), Change::CreateNetwork(Box::new(ingress(ids)))]
}

fn ingress(ids: &mut dyn IdSource) -> Network {
    let spec = NetworkSpec {
        name: INGRESS_NETWORK_NAME.into(),
        driver: "overlay".into(),
        ingress: true,
        labels: Labels::from([("com.docker.swarm.internal".into(), "true".into())]),
        ..NetworkSpec::default()
    };
    Network::new(NetworkId::from_bits(ids.next_id()), spec)
}

/// Creates the node for a newly issued certificate. `None` if the node exists, because then the certificate was
/// renewed.
pub fn admit(
    view: &View,
    node_id: &NodeId,
    role: Role,
    availability: Availability,
    hostname: &str,
    now: Timestamp,
) -> Option<Change> {
    if view.node(node_id).is_some() {
        return None;
    }
    Some(Change::CreateNode(Box::new(Node {
        id: node_id.clone(),
        meta: Meta::default(),
        spec: NodeSpec { name: String::new(), labels: Labels::new(), role, availability, marks: None },
        role,
        description: NodeDescription { hostname: hostname.to_owned(), ..NodeDescription::default() },
        status: NodeStatus { state: NodeState::Unknown, since: now, ..NodeStatus::default() },
        manager: None,
        attachments: BTreeMap::new(),
        mesh_index: None,
    })))
}

/// Marks a node as ready when its session begins. Empty if nothing changes.
pub fn ready(
    view: &View,
    node_id: &NodeId,
    description: &NodeDescription,
    address: Option<IpAddr>,
    now: Timestamp,
) -> Vec<Change> {
    let Some(node) = view.node(node_id) else { return Vec::new() };
    let mut changes = Vec::new();
    let mut description = Box::new(description.clone());
    if !view.is_converted() {
        // An older manager would drop it.
        description.inventory = Inventory::default();
        description.containers.clear();
    }
    if view.format() < Format::FOURTH {
        description.crashes.clear();
    }
    description.crashes = skep_model::nodes::crash::within_limits(std::mem::take(&mut description.crashes));
    description.containers = skep_model::routing::proxy::within_limits(std::mem::take(&mut description.containers));
    if node.description != *description {
        changes.push(Change::SetNodeDescription { node_id: node_id.clone(), description });
    }
    if node.status.state != NodeState::Ready || node.status.address != address {
        let status = NodeStatus { state: NodeState::Ready, address, since: now, ..NodeStatus::default() };
        changes.push(Change::SetNodeStatus { node_id: node_id.clone(), status });
    }
    changes
}

/// Marks a node as down because it fell silent (`heartbeat failure`) or left.
pub fn down(view: &View, node_id: &NodeId, message: &str, now: Timestamp) -> Option<Change> {
    let node = view.node(node_id)?;
    // A host ends its session before it says goodbye, so it may be down already.
    let is_news = node.status.state != NodeState::Down || (message == LEFT_THE_SWARM && !node.status.has_left());
    is_news.then(|| Change::SetNodeStatus {
        node_id: node_id.clone(),
        status: NodeStatus {
            state: NodeState::Down,
            message: message.to_owned(),
            address: node.status.address,
            since: now,
            host_answers: false,
        },
    })
}

/// Records that the host of a node which is down no longer answers. The failover delay begins now.
pub fn fell_silent(node: &Node, now: Timestamp) -> Change {
    let status = NodeStatus { host_answers: false, since: now, ..node.status.clone() };
    Change::SetNodeStatus { node_id: node.id.clone(), status }
}

/// Marks all nodes but those that are down as unknown, because a new leader has heard from none (swarmkit's
/// `markNodesUnknown`).
pub fn unknown(view: &View, now: Timestamp) -> Vec<Change> {
    let heard_of_before = |n: &&std::sync::Arc<Node>| !matches!(n.status.state, NodeState::Down | NodeState::Unknown);
    view.nodes()
        .filter(heard_of_before)
        .map(|node| Change::SetNodeStatus {
            node_id: node.id.clone(),
            status: NodeStatus {
                state: NodeState::Unknown,
                message: "Node moved to \"unknown\" state due to leadership change in cluster".into(),
                address: node.status.address,
                since: now,
                host_answers: false,
            },
        })
        .collect()
}

/// Marks a node as disconnected when its session broke and no other began. It may be looking for a manager or be gone;
/// liveness decides which.
pub fn disconnected(view: &View, node_id: &NodeId, now: Timestamp) -> Option<Change> {
    let node = view.node(node_id).filter(|n| n.status.state == NodeState::Ready)?;
    Some(Change::SetNodeStatus {
        node_id: node_id.clone(),
        status: NodeStatus {
            state: NodeState::Disconnected,
            message: "node is currently trying to find new manager".into(),
            address: node.status.address,
            since: now,
            host_answers: false,
        },
    })
}

/// Records the role in a node's certificate. A worker is no longer a manager.
pub fn carries_role(view: &View, node_id: &NodeId, role: Role) -> Vec<Change> {
    let Some(node) = view.node(node_id) else { return Vec::new() };
    // Also written if it seems to be known: the change of an earlier session may still be on its way.
    let mut changes = vec![Change::SetNodeRole { node_id: node_id.clone(), role }];
    // A worker's session can be recorded late, after the node was promoted and has joined consensus: hence the check of
    // its spec.
    if role == Role::Worker && node.spec.role == Role::Worker && node.manager.is_some() {
        changes.push(Change::SetNodeManager { node_id: node_id.clone(), manager: None });
    }
    changes
}

/// Records that the node takes part in consensus.
pub fn manages(view: &View, node_id: &NodeId, manager: ManagerInfo) -> Option<Change> {
    let node = view.node(node_id)?;
    (node.manager.as_ref() != Some(&manager))
        .then(|| Change::SetNodeManager { node_id: node_id.clone(), manager: Some(manager) })
}

/// Makes this node the only manager, after the others were lost (`--force-new-cluster`) or the state came from a
/// backup. The others stay listed: as workers, so that one that comes back gives up its old log, and as down, so that
/// their tasks are replaced at once. Backups and restores that were under way are dropped: their time has passed.
pub fn alone(view: &View, node_id: &NodeId, manager: ManagerInfo, now: Timestamp) -> Vec<Change> {
    let mut changes: Vec<Change> = manages(view, node_id, manager).into_iter().collect();
    for node in view.nodes() {
        let others = node.id != *node_id;
        let role = if others { Role::Worker } else { Role::Manager };
        let managed = node.spec.role == Role::Manager || node.manager.is_some();
        if node.spec.role != role {
            let spec = NodeSpec { role, ..node.spec.clone() };
            changes.push(Change::SetNodeSpec { node_id: node.id.clone(), spec });
        }
        if others && managed {
            changes.push(Change::SetNodeManager { node_id: node.id.clone(), manager: None });
            changes.extend(down(view, &node.id, "a manager of the swarm before it was started anew", now));
        }
    }
    changes.extend(view.all::<BackupRun>().filter_map(|run| view.delete::<BackupRun>(run.name)));
    changes
}

/// Role that a node's certificate should have. A demoted manager keeps its role until it has left consensus.
pub fn role_due(node: &Node) -> Role {
    match (node.spec.role, &node.manager) {
        (Role::Worker, None) => Role::Worker,
        (Role::Worker, Some(_)) | (Role::Manager, _) => Role::Manager,
    }
}

/// A step that makes consensus and the nodes' objects agree. Consensus changes first and the object afterwards. So a
/// former manager never counts for the quorum, and the next leader completes what was interrupted in between.
#[derive(Clone, Debug, PartialEq)]
pub enum RoleStep {
    /// The leader itself should be demoted. It hands over, and its successor removes it.
    HandOver(NodeId),
    /// Keep this manager for now, because there would be no quorum without it.
    Keep(NodeId),
    /// Remove this member, then write the changes.
    Remove(u64, Vec<Change>),
    /// The node is no longer a member: write [`unseat`].
    Unseat { node_id: NodeId, version: u64 },
}

/// Returns true if a member can be removed: the remaining managers that are reached form a quorum (swarmkit's
/// `CanRemoveMember`).
pub fn can_remove(voters: &[u64], raft_id: u64, is_reached: impl Fn(u64) -> bool) -> bool {
    if !voters.contains(&raft_id) {
        return true;
    }
    let reached = voters.iter().filter(|id| **id != raft_id && is_reached(**id)).count();
    reached > (voters.len() - 1) / 2
}

/// Returns true if a manager joined, or a node left or changed its role, so that [`role_steps`] may have new steps.
pub fn changes_roles(events: &[Event]) -> bool {
    events.iter().any(|event| match &event.object {
        Object::Node(Some(old), Some(new)) => old.spec.role != new.spec.role || old.manager != new.manager,
        Object::Node(None, Some(new)) => new.spec.role == Role::Manager,
        object => matches!(object, Object::Node(..)),
    })
}

/// Members of consensus. They must be read before the View, so that a node that has just joined is in the View.
#[derive(Clone, Debug)]
pub struct Members {
    pub own: u64,
    pub all: BTreeSet<u64>,
    /// Members that are joining. No step concerns them until that has ended.
    pub joining: BTreeSet<u64>,
}

/// The steps that are due, in order. Decide again after each step.
pub fn role_steps(view: &View, members: &Members, can_remove: impl Fn(u64) -> bool) -> Vec<RoleStep> {
    let demotions = view.nodes().filter(|node| node.spec.role == Role::Worker).filter_map(|node| {
        let raft_id = Some(node.manager.as_ref()?.raft_id).filter(|id| !members.joining.contains(id))?;
        Some(if !can_remove(raft_id) {
            RoleStep::Keep(node.id.clone())
        } else if raft_id == members.own {
            RoleStep::HandOver(node.id.clone())
        } else {
            RoleStep::Remove(raft_id, demoted(&node.id))
        })
    });
    let is_known = |id: &u64| view.nodes().any(|node| node.manager.as_ref().is_some_and(|m| m.raft_id == *id));
    let strangers =
        members.all.iter().filter(|id| **id != members.own && !members.joining.contains(id) && !is_known(id));
    let is_lost =
        |node: &&std::sync::Arc<Node>| node.manager.as_ref().is_some_and(|m| !members.all.contains(&m.raft_id));
    let lost = view.nodes().filter(is_lost);
    let lost = lost.map(|node| RoleStep::Unseat { node_id: node.id.clone(), version: node.meta.version });
    demotions.chain(strangers.map(|id| RoleStep::Remove(*id, Vec::new()))).chain(lost).collect()
}

/// Removes the manager from a node's object, unless the object changed since `version`, because the node may be joining
/// again.
pub fn unseat(node_id: NodeId, version: u64, now: Timestamp) -> Batch {
    let change = Change::SetNodeManager { node_id: node_id.clone(), manager: None };
    Batch::new(now, vec![change]).if_version(ObjectKey::Node(node_id), version)
}

/// Records that a demoted node has left consensus.
pub fn demoted(node_id: &NodeId) -> Vec<Change> {
    vec![
        Change::SetNodeManager { node_id: node_id.clone(), manager: None },
        Change::SetNodeRole { node_id: node_id.clone(), role: Role::Worker },
    ]
}

/// Records a learner as a manager. `None` if its node was demoted or removed in the meantime.
///
/// The learner may vote only after this is written. Without the record, a demotion would make the node delete its log
/// at once ([`role_due`]), and a quorum that needs it would be lost for good.
pub fn seat(view: &View, node_id: &NodeId, manager: ManagerInfo, now: Timestamp) -> Option<Batch> {
    let node = view.node(node_id).filter(|node| node.spec.role == Role::Manager)?;
    Some(Batch::new(now, joined(node, manager)).if_version(ObjectKey::Node(node_id.clone()), node.meta.version))
}

/// The changes of [`seat`].
pub fn joined(node: &Node, manager: ManagerInfo) -> Vec<Change> {
    let mut changes = vec![Change::SetNodeManager { node_id: node.id.clone(), manager: Some(manager) }];
    if node.role != Role::Manager {
        changes.push(Change::SetNodeRole { node_id: node.id.clone(), role: Role::Manager });
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{World, node_id};

    #[test]
    fn consensus_follows_the_roles_that_nodes_should_have() {
        let mut world = World::new(4);
        let member = |raft_id| ManagerInfo { raft_id, address: ([10, 0, 0, 1], 2377).into() };
        for raft_id in 1..=4 {
            let node = world.view().node(&node_id(&format!("n{raft_id}"))).unwrap().clone();
            let spec = NodeSpec { role: Role::Manager, ..node.spec.clone() };
            world.apply(vec![Change::SetNodeSpec { node_id: node.id.clone(), spec }]);
            world.apply(joined(&node, member(raft_id)));
        }
        let members = |all: &[u64]| Members { own: 1, all: all.iter().copied().collect(), joining: [9].into() };
        let steps = |world: &World, all: &[u64]| role_steps(world.view(), &members(all), |id| id != 3);
        assert_eq!(steps(&world, &[1, 2, 3, 4, 9]), [], "9 is joining");
        assert_eq!(steps(&world, &[1, 2, 3, 4, 5]), [RoleStep::Remove(5, Vec::new())], "5 is no node's");
        assert!(
            matches!(&steps(&world, &[1, 2, 4])[..], [RoleStep::Unseat { node_id, .. }] if *node_id == self::node_id("n3"))
        );
        // n4 stays, because the last manager cannot be demoted.
        for name in ["n1", "n2", "n3"] {
            let spec = world.view().node(&node_id(name)).unwrap().spec.clone();
            world.apply(vec![Change::SetNodeSpec {
                node_id: node_id(name),
                spec: NodeSpec { role: Role::Worker, ..spec },
            }]);
        }
        let demotions = [
            RoleStep::HandOver(node_id("n1")),
            RoleStep::Remove(2, demoted(&node_id("n2"))),
            RoleStep::Keep(node_id("n3")),
        ];
        assert_eq!(steps(&world, &[1, 2, 3, 4]), demotions);
    }
}
