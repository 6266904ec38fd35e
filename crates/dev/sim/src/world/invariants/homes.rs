//! Invariant: after the faults end, every move of a volume ends, and each volume is on a node where its tasks can run.
//! The invariant `replicas` asks this module which tasks cannot run because of their volumes.

use std::collections::BTreeSet;
use std::sync::Arc;

use skep_model::NodeId;
use skep_model::data::volume::{Home, HostVolumes, Origin, Volume};
use skep_model::nodes::node::{Availability, Node, NodeState};
use skep_model::services::service::{Service, UpdateState};
use skep_model::services::task::{Task, TaskSpec};
use skep_store::View;

use super::{Holds, Invariant, Settled};
use crate::world::volumes::local_volumes;

pub(crate) struct Homes;

impl Invariant for Homes {
    fn settled(&mut self, world: &Settled) -> Holds {
        let Some((_, view)) = world.managers.first() else { return Ok(()) };
        for volume in view.all::<Volume>() {
            let name = volume.name;
            if let Some(moving) = &volume.status.moving {
                return Err(format!("the move of {name} is still under way: {moving:?}"));
            }
            if volume.spec.move_to.is_some() {
                return Err(format!("the request to move {name} has no result"));
            }
            let Home::Node { node, epoch, origin: None } = &volume.status.home else { continue };
            let is_outdated = |report: &HostVolumes| {
                report.marker(name).is_some_and(|marker| marker.id == volume.spec.id && marker.epoch < *epoch)
            };
            let others = view.nodes().filter(|other| other.id != *node && other.status.state == NodeState::Ready);
            for other in others {
                let report = view.get::<HostVolumes>(other.id.as_str()).map(|report| report.spec);
                if report.is_some_and(|report| is_outdated(report) && !report.problems.contains_key(name)) {
                    return Err(format!("{} has not set its old copy of {name} aside", other.description.hostname));
                }
            }
        }
        for task in view.tasks().filter(|task| task.is_live()) {
            let (Some(node), Some(places)) = (&task.node_id, places(view, task)) else { continue };
            if !places.is_empty() && !places.contains(&node) {
                return Err(format!("{} stays on a node that it should have left with its data", task.slot_name()));
            }
        }
        Ok(())
    }
}

/// Whether a node takes new tasks with this template. It knows the constraints that the simulated users write.
pub(super) fn takes(node: &Node, template: &TaskSpec) -> bool {
    let holds = |constraint: &String| {
        let (key, value) = constraint.split_once("==").or_else(|| constraint.split_once("!=")).unwrap_or_default();
        let actual = match key.strip_prefix("node.labels.") {
            Some(label) => node.spec.labels.get(label).map_or("", String::as_str),
            None => &node.description.hostname,
        };
        (actual == value) == constraint.contains("==")
    };
    let is_open = node.spec.availability == Availability::Active && node.status.state == NodeState::Ready;
    is_open && template.placement.iter().flat_map(|placement| &placement.constraints).all(holds)
}

/// Returns the number of the service's slots that cannot run because of their volumes.
pub(super) fn without_a_place(view: &View, service: &Service) -> usize {
    let has_none = |task: &Task| places(view, task).is_some_and(|nodes| nodes.is_empty());
    let waits = |task: &Task| has_none(task) || waits_for_a_paused_update(view, service, task);
    let tasks = view.tasks_of_service(&service.id).filter(|task| task.is_wanted() && waits(task));
    tasks.filter_map(|task| task.slot).collect::<BTreeSet<_>>().len()
}

/// Whether only an earlier template keeps the task from its volume's home. Data moves by the present template, and a
/// paused update replaces no task.
fn waits_for_a_paused_update(view: &View, service: &Service, task: &Task) -> bool {
    let state = service.update_status.as_ref().map(|status| status.state);
    let is_paused = matches!(state, Some(UpdateState::Paused | UpdateState::RollbackPaused));
    let takes_only_the_present = |name: &String| {
        let Some(Home::Node { node, .. }) = view.get::<Volume>(name).map(|volume| &volume.status.home) else {
            return false;
        };
        view.node(node).is_some_and(|home| takes(home, &service.spec.task) && !takes(home, &task.spec))
    };
    let is_unplaced = task.node_id.is_none();
    is_paused && is_unplaced && local_volumes(&task.spec.container, task.slot).iter().any(takes_only_the_present)
}

/// Returns the nodes that take all tasks that are joined with this one by volumes, if all of those volumes can get
/// there. `None` if the task needs no home.
fn places<'a>(view: &'a View, task: &Task) -> Option<Vec<&'a NodeId>> {
    let is_on_every_host = |name: &str| view.get::<Volume>(name).is_some_and(|v| v.status.home == Home::EveryHost);
    let volumes_of = |task: &Task| {
        let mut names = local_volumes(&task.spec.container, task.slot);
        names.retain(|name| !is_on_every_host(name));
        names
    };
    let mut names: BTreeSet<String> = volumes_of(task).into_iter().collect();
    if names.is_empty() || task.slot.is_none() || !view.is_converted() {
        return None;
    }
    let mut others: Vec<_> = view.tasks().filter(|task| task.is_wanted() && task.slot.is_some()).collect();
    let mut templates = Vec::new();
    while let Some(at) = others.iter().position(|other| volumes_of(other).iter().any(|name| names.contains(name))) {
        let other = others.swap_remove(at);
        names.extend(volumes_of(other));
        templates.push(&*other.spec);
        templates.extend(view.service(&other.service_id).map(|service| &service.spec.task));
    }
    let can_move = !names.iter().any(|name| is_held_up(view, name));
    let nodes = view.nodes().filter(|node| can_move && templates.iter().all(|template| takes(node, template)));
    Some(nodes.map(|node| &node.id).collect())
}

/// Whether the volume waits for a user: its home is paused, several hosts had data before it got a home, a user has
/// removed the data or promoted a copy that is gone, or the host left before it had marked the data.
fn is_held_up(view: &View, name: &str) -> bool {
    let Some(volume) = view.get::<Volume>(name) else { return false };
    let reports = || view.all::<HostVolumes>().map(|report| report.spec);
    let Home::Node { node, epoch, origin } = &volume.status.home else {
        let has_data = |report: &&HostVolumes| report.volumes.get(name).is_some_and(|copy| !copy.is_empty);
        return volume.status.home == Home::Unused && reports().filter(has_data).count() > 1;
    };
    let node = view.node(node);
    let has_left = node.is_none_or(|node| node.status.state == NodeState::Down);
    let marker = volume.spec.marker(*epoch);
    let is_set_aside = |key: &str| reports().any(|report| report.set_aside.contains_key(key));
    let is_gone = match origin {
        Some(Origin::SetAside(key)) => has_left || !is_set_aside(key),
        Some(Origin::Existing) => has_left,
        Some(Origin::FirstUse | Origin::Empty) => false,
        // The host left unheard, so the leader cannot tell its new node from a clone.
        None if has_left && node.is_some_and(|node| !node.status.has_left()) => true,
        None => {
            let is_up = |node: &&Arc<Node>| node.status.state == NodeState::Ready;
            let mut present = view.nodes().filter(is_up).filter_map(|node| view.get::<HostVolumes>(node.id.as_str()));
            let knows = |report: &HostVolumes| report.has(name, &marker) || report.removed.contains(&marker);
            !is_set_aside(&marker.key()) && !present.any(|report| knows(report.spec))
        }
    };
    is_gone || node.is_some_and(|node| node.spec.availability == Availability::Pause)
}
