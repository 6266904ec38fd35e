//! Chooses the node to which volumes move, so that all tasks that use the volumes fit there.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use skep_model::services::service::Service;
use skep_model::{NodeId, ServiceId};
use skep_store::View;

use super::node_loads::{NodeLoads, ServicePlacement};
use super::requirements::Requirements;

/// The service and the slot of a task that moves.
type Slot<'a> = (&'a Service, Option<u64>);

/// Room on the nodes, less what other moves have taken.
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

    pub(crate) fn take(&mut self, slots: &[Slot<'_>], node: &NodeId) {
        self.taken.extend(slots.iter().map(|(service, _)| (service.id.clone(), node.clone())));
    }

    /// The service that a node cannot run, with the reason.
    pub(crate) fn refusal(&mut self, slots: &[Slot<'_>], node: &NodeId) -> Option<String> {
        let tasks = match self.tasks_of(slots) {
            Ok(tasks) => tasks,
            Err(reason) => return Some(reason),
        };
        let room = self.room();
        room.refusal(&tasks, room.nodes.position(node)?)
    }

    /// The nodes that can run all the tasks: those that they prefer, then those with the fewest of their services.
    pub(crate) fn ranked(&mut self, slots: &[Slot<'_>]) -> Vec<NodeId> {
        let Ok(tasks) = self.tasks_of(slots) else { return Vec::new() };
        let room = self.room();
        let mut fitting: Vec<usize> = room.nodes.order().iter().map(|(_, node)| *node).collect();
        fitting.retain(|node| room.refusal(&tasks, *node).is_none());
        fitting.sort_by_cached_key(|node| {
            let score: i64 = tasks.iter().map(|(_, requirements)| requirements.score(*node)).sum();
            (Reverse(score), slots.iter().map(|(service, _)| room.own(&service.id, *node)).sum::<u32>())
        });
        fitting.into_iter().map(|node| room.nodes.loads()[node].node.id.clone()).collect()
    }

    fn tasks_of<'s>(&mut self, slots: &[Slot<'s>]) -> Result<Vec<(&'s Service, Requirements)>, String> {
        let view = self.view;
        let nodes = &self.room().nodes;
        let leaving = Vec::from_iter(slots.iter().map(|(service, slot)| (&service.id, *slot)));
        let tasks = slots.iter().map(|&(service, _)| {
            let own = requirements(service).map_err(|reason| format!("{}: {reason}", service.spec.name))?;
            Ok((service, nodes.in_place_of(view, own, &leaving)))
        });
        tasks.collect()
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

    fn refusal(&mut self, tasks: &[(&Service, Requirements)], node: usize) -> Option<String> {
        let mut load = self.nodes.loads()[node].clone();
        for (service, requirements) in tasks {
            let name = &service.spec.name;
            if let Some(refusal) = requirements.refusal(&load, self.own(&service.id, node)) {
                return Some(format!("{name}: {}", refusal.phrase()));
            }
            load.reserve(requirements);
        }
        None
    }
}

fn requirements(service: &Service) -> Result<Requirements, String> {
    let ports = service.endpoint.as_ref().map_or(&[][..], |endpoint| &endpoint.ports);
    Requirements::of(&service.spec.task, ports)
}
