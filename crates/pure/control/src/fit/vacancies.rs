//! Tells whether any node has room for the replacement of a task whose node is down. The leader asks this before it
//! gives the task up.

use std::collections::BTreeMap;

use skep_model::ServiceId;
use skep_model::nodes::node::{Availability, Node, NodeState};
use skep_model::services::service::Service;
use skep_model::services::task::Task;
use skep_store::View;

use super::node_loads::{NodeLoads, ServicePlacement};
use super::requirements::Requirements;

/// Room on the nodes that are up, for the tasks of those that are down.
pub(crate) struct Vacancies {
    view: View,
    nodes: NodeLoads,
    placements: BTreeMap<ServiceId, ServicePlacement>,
}

impl Vacancies {
    pub(crate) fn new(view: &View) -> Self {
        let down = view.nodes().filter(|node| node.status.state == NodeState::Down);
        let services = down.flat_map(|node| view.tasks_of_node(&node.id)).map(|task| &task.service_id);
        Self { view: view.clone(), nodes: NodeLoads::new(view, services), placements: BTreeMap::new() }
    }

    /// Takes the room for the task's replacement. Returns false if no node has any.
    pub(crate) fn take(&mut self, service: &Service, task: &Task) -> bool {
        let Ok(requirements) = Requirements::of(&service.spec.task, &task.ports) else { return false };
        let requirements = requirements.related(&self.view, &service.id);
        let requirements = self.nodes.in_place_of(&self.view, requirements, &[(&service.id, task.slot)]);
        let nodes = &mut self.nodes;
        let placement = self.placements.entry(service.id.clone()).or_insert_with(|| nodes.placement(&service.id));
        let fits = |node: &usize| requirements.refusal(&nodes.loads()[*node], placement.own[*node]).is_none();
        let Some(node) = nodes.order().iter().map(|(_, node)| *node).find(fits) else {
            return nodes.make_room(&self.view, &service.id, placement, &requirements, None).is_some();
        };
        nodes.place(node, placement, &requirements);
        true
    }
}

/// Whether the task may be replaced on another node one day, without a change by a user. Nodes that are down or full
/// count, because they can return or get room.
pub(crate) fn may_move(view: &View, service: &Service, task: &Task) -> bool {
    let Ok(requirements) = Requirements::of(&service.spec.task, &[]) else { return false };
    let most_per_node = service.spec.task.placement.as_ref().map_or(0, |placement| placement.max_replicas);
    let has_its_share = |node: &Node| {
        let others = view.tasks_of_node(&node.id).filter(|t| t.service_id == service.id && t.slot != task.slot);
        most_per_node > 0 && others.filter(|t| t.is_live()).count() as u64 >= most_per_node
    };
    let mut others = view.nodes().filter(|node| task.node_id.as_ref() != Some(&node.id));
    task.slot.is_some()
        && others.any(|node| {
            node.spec.availability == Availability::Active && requirements.fits_node(node) && !has_its_share(node)
        })
}
