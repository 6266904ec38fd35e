//! The rules for a volume that several replicas of one service mount, when no label says whether the replicas share the
//! volume.
//!
//! If the replicas only read, they all run on the node that holds the volume. If they write, one replica runs on that
//! node and the others wait. On another node, a second replica would start with an empty volume. On the same node, it
//! would be a second server on the same files.
//!
//! There is one exception. Replicas are assumed to share the volume if they were started together, and another service
//! also writes to the volume.

use std::collections::BTreeSet;

use skep_model::NodeId;
use skep_model::data::volume::Volume;
use skep_model::data::volume::mounts::{self, HomedMount, REPLICAS_LABEL, has_several_slots};
use skep_model::services::service::Service;
use skep_model::services::task::{Task, TaskState};
use skep_store::View;

use super::record::{report, reports};
use super::task_mounts::TaskMounts;
use crate::fit::last_node;

/// Whether the node has a volume of this name that is no copy of the recorded one.
fn has_own_copy(view: &View, node: &NodeId, name: &str) -> bool {
    let is_elsewhere = view.get::<Volume>(name).is_some_and(|volume| volume.status.home.node() != Some(node));
    is_elsewhere
        && report(view, node).is_none_or(|report| report.volumes.get(name).is_some_and(|copy| copy.marker.is_none()))
}

fn was_given(view: &View, service: &Service, task: &Task, name: &str) -> bool {
    task.node_id.is_some() && names_it(view, service, task, name)
}

fn names_it(view: &View, service: &Service, task: &Task, name: &str) -> bool {
    TaskMounts::of(view, service, task).names(name)
}

/// Whether the replicas write to copies of their own already, as they did before release 0.3.0. They keep them.
pub(super) fn write_apart(view: &View, service: &Service, mount: &HomedMount) -> bool {
    if !mount.is_common || !mount.is_written {
        return false;
    }
    let nodes = reports(view).map(|(node, _)| node).filter(|node| has_own_copy(view, node, &mount.name));
    let tasks = nodes.flat_map(|node| view.tasks_of_node(node));
    let mut own = tasks.filter(|task| task.service_id == service.id && task.desired_state != TaskState::Remove);
    own.any(|task| was_given(view, service, task, &mount.name) && last_node(view, task) == task.node_id)
}

/// Whether a task does not follow the volume's home. A reader that has its node's own copy keeps it until it ends.
pub(super) fn is_exempt(view: &View, service: &Service, task: &Task, mount: &HomedMount) -> bool {
    let is_on_own_copy = || task.node_id.as_ref().is_some_and(|node| has_own_copy(view, node, &mount.name));
    mount.is_common && (is_on_own_copy() || write_apart(view, service, mount))
}

/// The reason why a task waits, if another replica is the writer of the volume `name`. A job says itself how many of
/// its tasks run at once.
pub(super) fn writing_replica(view: &View, task: &Task, name: &str) -> Option<String> {
    let service = view.service(&task.service_id).filter(|service| !service.spec.mode.is_job())?;
    if !TaskMounts::of(view, service, task).writes_in_common(name) {
        return None;
    }
    let tasks = || view.tasks_of_service(&service.id);
    let counts = |other: &Task| other.desired_state != TaskState::Remove || other.may_be_running();
    let home = view.get::<Volume>(name).and_then(|volume| volume.status.home.node());
    let is_on_home = |other: &Task| home.is_none() || other.node_id.as_ref() == home;
    let writers = tasks().filter(|other| counts(other) && is_on_home(other) && was_given(view, service, other, name));
    let writers = Vec::from_iter(writers);
    let slots = BTreeSet::from_iter(writers.iter().map(|writer| writer.slot));
    // Several slots on the home share the files already.
    if slots.contains(&task.slot) || slots.len() > 1 || (slots.is_empty() && begin_together(view, service, name)) {
        return None;
    }
    let is_ahead = |other: &Task| other.is_live() && other.slot < task.slot && names_it(view, service, other, name);
    let writer = writers.first().copied().or_else(|| tasks().find(|other| is_ahead(other)))?;
    Some(format!(
        "{} writes to the volume {name}; set the label {REPLICAS_LABEL}=together if the replicas may share its files, \
         or =apart for a copy on each node, which starts empty",
        writer.slot_name()
    ))
}

/// Whether the service was not scaled up from one replica, and another service writes to the volume, too.
fn begin_together(view: &View, service: &Service, name: &str) -> bool {
    let writes_it =
        |other: &Service| mounts::of_slot(other, 1).iter().any(|mount| mount.name == name && mount.is_written);
    service.previous_spec.as_ref().is_none_or(|earlier| has_several_slots(earlier.mode))
        && view.services().any(|other| other.id != service.id && writes_it(other))
}
