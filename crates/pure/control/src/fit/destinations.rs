//! Finds a node for the tasks of volumes that have to move.

use std::collections::BTreeMap;

use skep_model::service::Service;
use skep_model::{NodeId, ServiceId};
use skep_store::View;

use super::node_loads::{NodeLoads, ServicePlacement};
use super::requirements::Requirements;

/// Room on the nodes, less what other moves have taken. Each function takes one service for each task that moves.
pub(crate) struct Destinations<'a> {
    view: &'a View,
    /// Computed at the first question, because most decisions move nothing.
    room: Option<Room>,
    /// Tasks that are not entered in `room` yet.
    taken: Vec<(ServiceId, NodeId)>,
}

struct Room {
    nodes: NodeLoads,
    placements: BTreeMap<ServiceId, ServicePlacement>,
}

impl<'a> Destinations<'a> {
    pub(crate) fn new(view: &'a View) -> Self {
        Self { view, room: None, taken: Vec::new() }
    }

    pub(crate) fn take(&mut self, services: &[&Service], node: &NodeId) {
        self.taken.extend(services.iter().map(|service| (service.id.clone(), node.clone())));
    }

    /// The service that a node cannot run, with the reason.
    pub(crate) fn refusal(&mut self, services: &[&Service], node: &NodeId) -> Option<String> {
        let room = self.room();
        room.refusal(services, room.nodes.position(node)?)
    }

    /// The nodes that can run all the tasks, those with the fewest tasks of their services first.
    pub(crate) fn ranked(&mut self, services: &[&Service]) -> Vec<NodeId> {
        let room = self.room();
        let mut fitting: Vec<usize> = room.nodes.order().iter().map(|(_, node)| *node).collect();
        fitting.retain(|node| room.refusal(services, *node).is_none());
        fitting.sort_by_cached_key(|node| services.iter().map(|service| room.own(&service.id, *node)).sum::<u32>());
        fitting.into_iter().map(|node| room.nodes.loads()[node].node.id.clone()).collect()
    }

    fn room(&mut self) -> &mut Room {
        let view = self.view;
        let room = self.room.get_or_insert_with(|| Room {
            nodes: NodeLoads::new(view, view.services().map(|service| &service.id)),
            placements: BTreeMap::new(),
        });
        for (id, node) in self.taken.drain(..) {
            let requirements = view.service(&id).and_then(|service| requirements(service).ok());
            if let Some((requirements, node)) = requirements.zip(room.nodes.position(&node)) {
                let placement = room.placements.entry(id.clone()).or_insert_with(|| room.nodes.placement(&id));
                room.nodes.place(node, placement, &requirements);
            }
        }
        room
    }
}

impl Room {
    /// Number of a service's tasks on a node.
    fn own(&mut self, service: &ServiceId, node: usize) -> u32 {
        self.placements.entry(service.clone()).or_insert_with(|| self.nodes.placement(service)).own[node]
    }

    fn refusal(&mut self, services: &[&Service], node: usize) -> Option<String> {
        let mut load = self.nodes.loads()[node].clone();
        for service in services {
            let name = &service.spec.name;
            let requirements = match requirements(service) {
                Ok(requirements) => requirements,
                Err(reason) => return Some(format!("{name}: {reason}")),
            };
            if let Some(refusal) = requirements.refusal(&load, self.own(&service.id, node)) {
                return Some(format!("{name}: {}", refusal.phrase()));
            }
            load.reserve(&requirements);
        }
        None
    }
}

fn requirements(service: &Service) -> Result<Requirements, String> {
    let ports = service.endpoint.as_ref().map_or(&[][..], |endpoint| &endpoint.ports);
    Requirements::of(&service.spec.task, ports)
}
