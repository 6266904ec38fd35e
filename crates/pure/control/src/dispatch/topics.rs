//! Works out which nodes of a large swarm may need new assignments after some events in the store. [`Affected`] says
//! how soon these nodes are sent their new assignments.
//!
//! This selection exists only to save work, so it is always correct to select all nodes. An event selects all nodes
//! unless it is known to concern only some nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_model::nodes::node::Node;
use skep_model::services::service::{PublishMode, Service};
use skep_model::services::task::{Task, TaskState};
use skep_model::worker::assignment::AssignmentSet;
use skep_model::{NetworkId, NodeId, ServiceId};
use skep_routes::selection;
use skep_store::{Event, Object, View};

use super::assign::Affected;
use crate::large_swarm::{self, Neighbours, cell_of};
use crate::routing::Routing;

/// The subjects of some events.
#[derive(Debug, Default)]
pub(super) struct Topics {
    everything: bool,
    /// Nodes whose own tasks or orders changed.
    hosts: BTreeSet<NodeId>,
    /// True if any node changed.
    has_nodes: bool,
    /// Changed nodes that may be known outside their cell.
    nodes: BTreeSet<NodeId>,
    /// Nodes that went down or came back. Others see that only in their endpoints.
    switched: BTreeSet<NodeId>,
    cells: BTreeSet<u16>,
    networks: BTreeSet<NetworkId>,
    services: BTreeSet<ServiceId>,
}

/// Facts that all nodes of a large swarm are told. They are compared, since no single event announces them.
#[derive(Debug, PartialEq)]
pub(super) struct Common {
    heartbeat_period: Duration,
    nodes: BTreeSet<NodeId>,
    networks: BTreeSet<NetworkId>,
}

impl Common {
    /// Returns `None` for a small swarm.
    pub(super) fn of(view: &View) -> Option<Self> {
        Some(Self {
            heartbeat_period: large_swarm::heartbeat_period(view)?,
            nodes: Neighbours::of(view).common.clone(),
            networks: Routing::of(view).networks.clone(),
        })
    }
}

impl Topics {
    pub(super) fn note(&mut self, event: &Event) {
        let mut affected = Affected::Nobody;
        affected.note(event);
        match affected {
            Affected::Nobody => {}
            Affected::Nodes(hosts) => self.hosts.extend(hosts),
            Affected::EverybodySoon(_) | Affected::Everybody => self.note_for_others(event),
        }
    }

    fn note_for_others(&mut self, event: &Event) {
        match &event.object {
            Object::Task(old, new) => {
                [old, new].into_iter().flatten().for_each(|task| self.note_task(task));
            }
            Object::Node(Some(old), Some(new)) if differs_only_in_state(old, new) => {
                self.everything |= Routing::depends_on(event);
                self.has_nodes = true;
                self.hosts.insert(new.id.clone());
                self.switched.insert(new.id.clone());
            }
            Object::Node(old, new) => {
                self.everything |= Routing::depends_on(event);
                self.has_nodes = true;
                for node in [old, new].into_iter().flatten() {
                    self.hosts.insert(node.id.clone());
                    // Nobody is told of a node before it has an address, and it has no task then.
                    if old.as_ref().is_some_and(|old| old.status.address.is_some()) {
                        self.nodes.insert(node.id.clone());
                    }
                    self.cells.extend(cell_of(node));
                }
            }
            Object::Service(old, new) => {
                [old, new].into_iter().flatten().for_each(|service| self.note_service(service))
            }
            Object::Network(old, new) => {
                for network in [old, new].into_iter().flatten() {
                    self.everything |= network.spec.ingress;
                    self.networks.insert(network.id.clone());
                    self.hosts.extend(network.attachments.values().map(|attachment| attachment.node_id.clone()));
                }
            }
            // No task can name them yet.
            Object::Config(None, _) => {}
            Object::Secret(None, Some(secret)) if secret.purpose().is_none() => {}
            Object::Secret(..) | Object::Config(..) | Object::Resource(..) | Object::Cluster(..) => {
                self.everything = true
            }
        }
    }

    fn note_task(&mut self, task: &Task) {
        self.hosts.extend(task.node_id.clone());
        self.networks.extend(task.networks.iter().map(|attachment| attachment.network_id.clone()));
        self.networks.extend(task.status.addresses.keys().cloned());
    }

    fn note_service(&mut self, service: &Service) {
        let mut ports = service.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        self.everything |= ports.any(|port| port.mode == PublishMode::Ingress);
        self.everything |= selection::may_have_routes(&service.spec) || selection::is_other_proxy(&service.spec);
        self.services.insert(service.id.clone());
        for network in service.spec.networks() {
            match network.target.parse() {
                Ok(id) => _ = self.networks.insert(id),
                Err(_) => self.everything = true,
            }
        }
    }

    /// Adds the tasks of changed services and switched nodes. Call it before [`concern`](Self::concern).
    pub(super) fn resolve(&mut self, view: &View) {
        for node in std::mem::take(&mut self.switched) {
            view.tasks_of_node(&node).for_each(|task| self.note_task(task));
        }
        let tasks = self.services.iter().flat_map(|service| view.tasks_of_service(service));
        self.hosts.extend(tasks.filter_map(|task| task.node_id.clone()));
    }

    /// Whether the assignments of a node may differ from those that it was sent.
    pub(super) fn concern(&self, node: &Node, sent: &AssignmentSet, knows_all: bool) -> bool {
        // These depend on too much to tell.
        let is_entangled = !sent.guards.is_empty()
            || !sent.volumes.is_empty()
            || !sent.cluster_services.is_empty()
            || !sent.proxied_pods.is_empty();
        let has_changed_peer = || {
            knows_all
                || cell_of(node).is_some_and(|cell| self.cells.contains(&cell))
                || (!self.nodes.is_empty() && sent.nodes.keys().any(|peer| self.nodes.contains(peer)))
        };
        self.everything
            || is_entangled
            || self.hosts.contains(&node.id)
            || (!self.networks.is_empty() && sent.networks.keys().any(|network| self.networks.contains(network)))
            || (self.has_nodes && has_changed_peer())
    }
}

fn differs_only_in_state(old: &Node, new: &Node) -> bool {
    let has_same_address = old.status.address == new.status.address && old.status.vtep() == new.status.vtep();
    has_same_address && *old == Node { meta: old.meta, status: old.status.clone(), ..new.clone() }
}

/// Returns the host whose report of progress the event stores, if no other host is to learn of it.
pub(super) fn echo_for(event: &Event) -> Option<&NodeId> {
    let Object::Task(Some(old), Some(new)) = &event.object else { return None };
    let has_advanced = TaskState::Assigned <= old.status.state && old.status.state < new.status.state;
    // A host saves that a job has begun, so that it does not run it again after a power failure.
    let is_lasting = new.is_live() && new.desired_state == TaskState::Running;
    let mut affected = Affected::Nobody;
    affected.note(event);
    new.node_id.as_ref().filter(|_| has_advanced && is_lasting && matches!(affected, Affected::Nodes(_)))
}
