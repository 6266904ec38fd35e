//! Finds the nodes of a large swarm whose assignments some events may change. [`Affected`] says how soon they are told.
//!
//! This only saves work: naming all nodes is always correct, and is done for every event that is not known to be local.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_model::assignment::AssignmentSet;
use skep_model::node::Node;
use skep_model::service::{PublishMode, Service};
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
                for task in [old, new].into_iter().flatten() {
                    self.hosts.extend(task.node_id.clone());
                    self.networks.extend(task.networks.iter().map(|attachment| attachment.network_id.clone()));
                    self.networks.extend(task.status.addresses.keys().cloned());
                }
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

    /// Adds the nodes on which the changed services have tasks. Call it before [`concern`](Self::concern).
    pub(super) fn resolve(&mut self, view: &View) {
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
