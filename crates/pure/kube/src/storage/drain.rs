//! Handles `kubectl drain` for a pod with data on the drained node: the eviction starts a move of the pod's volumes.

use skep_control::volumes::plan_drain;
use skep_model::NodeId;
use skep_model::data::volume::{Volume, VolumeStatus};
use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::nodes::node::Availability;
use skep_model::resource::{Resource, Stored};
use skep_model::services::task::Task;
use skep_store::{Format, View};

use crate::write::Write;

/// Asks for the move of the pod's data, if that can move. The pod then runs on while most of it is copied.
pub(crate) fn leaves_with_its_data(write: &mut Write<'_>, task: &Task) -> bool {
    let view = write.view;
    let (Some(node), Some(volume)) = (node_to_leave(view, task), volumes_of(view, task).next()) else { return false };
    if is_moving(view, task) {
        return true;
    }
    let planned = plan_drain(view, node).into_iter().find(|drained| drained.name == volume.name);
    match planned.map(|drained| drained.to) {
        Some(Ok(to)) => {
            let spec = Volume { move_to: Some(to), ..volume.spec.clone() };
            // An older leader does not repeat the move.
            let evicted_from = (view.format() >= Format::THIRD).then(|| node.clone());
            let status = VolumeStatus { evicted_from, ..volume.status.clone() };
            write.change(view.put(Resource::with_status(volume.name, spec, status)));
            true
        }
        Some(Err(reason)) => {
            write.warn(format!("the volume {} stays on its node: {reason}", volume.name));
            false
        }
        None => false,
    }
}

/// Whether a move of its data is about to stop the pod.
pub(crate) fn is_leaving(view: &View, task: &Task) -> bool {
    is_moving(view, task) || volumes_of(view, task).any(|volume| volume.status.evicted_from.is_some())
}

fn is_moving(view: &View, task: &Task) -> bool {
    volumes_of(view, task).any(|volume| volume.spec.move_to.is_some() || volume.status.moving.is_some())
}

/// The pod, and those that have to move along because they share claims.
pub(crate) fn stopped_by_eviction<'a>(view: &'a View, task: &'a Task) -> Vec<&'a Task> {
    let neighbours = node_to_leave(view, task).into_iter().flat_map(|node| view.tasks_of_node(node));
    let mut others =
        Vec::from_iter(neighbours.map(|other| &**other).filter(|other| other.is_live() && other.id != task.id));
    let (mut unvisited, mut stopped) = (vec![task], Vec::new());
    while let Some(pod) = unvisited.pop() {
        let names = Vec::from_iter(volumes_of(view, pod).map(|volume| volume.name));
        unvisited
            .extend(others.extract_if(.., |other| volumes_of(view, other).any(|volume| names.contains(&volume.name))));
        stopped.push(pod);
    }
    stopped
}

/// A job would hold the move up, and a pod without a workload gets no successor.
fn node_to_leave<'a>(view: &View, task: &'a Task) -> Option<&'a NodeId> {
    let is_replaced = task.job_iteration.is_none() && !matches!(task.identity()?.naming, PodNaming::Fixed(_));
    let node = task.node_id.as_ref().filter(|_| is_replaced && task.is_live())?;
    (view.node(node)?.spec.availability != Availability::Active).then_some(node)
}

fn volumes_of<'a>(view: &'a View, task: &Task) -> impl Iterator<Item = Stored<'a, Volume>> {
    let volumes = task.spec.claimed_volumes(task.slot).filter_map(|name| view.get::<Volume>(&name));
    volumes.filter(|volume| volume.status.home.node() == task.node_id.as_ref())
}
