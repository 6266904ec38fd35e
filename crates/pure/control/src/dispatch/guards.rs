//! Adds fencing instructions to a host's assignments. Some tasks must be the only writer of their storage. The
//! instructions keep such a task and its replacement from running at the same time.
//!
//! The host carries out these instructions in `agent::guard`.

use std::sync::Arc;

use skep_model::nodes::node::{NodeState, Role};
use skep_model::services::service::Service;
use skep_model::services::storage::{FAILOVER_DELAY_LABEL, written_by};
use skep_model::services::task::{Task, TaskSpec, TaskState};
use skep_model::worker::assignment::{AssignmentSet, Guard, Predecessor};
use skep_model::{Labels, NodeId};
use skep_store::{Event, Object, SlotKey, View};

use super::absences::Absences;
use crate::fit::may_move;
use crate::only_writer::{OnlyWriter, is_on_answering_host, predecessors, starts_first};

/// Adds the guards of the tasks in `set`, and names those that may start beside an earlier task.
pub(super) fn add_guards(view: &View, absences: Option<&Absences>, set: &mut AssignmentSet) {
    for task in set.tasks.values().filter(|task| !task.status.state.is_terminal()) {
        let Some(service) = view.service(&task.service_id) else { continue };
        if starts_first(service) {
            set.start_first.insert(task.id.clone());
        }
        if let Some(guard) = guard(view, absences, service, task) {
            set.guards.insert(task.id.clone(), guard);
        }
    }
}

/// Whether an event may change what [`add_guards`] adds for nodes that the event does not name.
pub(super) fn may_change_guards(event: &Event) -> bool {
    match &event.object {
        Object::Task(old, new) => {
            let state = |task: &Option<Arc<Task>>| {
                let task = task.as_ref().filter(|task| may_be_only_writer(&task.spec, &task.service_labels))?;
                Some((task.is_wanted(), task.status.state >= TaskState::Starting, task.status.state.is_terminal()))
            };
            state(old) != state(new)
        }
        Object::Service(Some(old), Some(new)) => {
            let may_have_guards = [old, new].iter().any(|s| may_be_only_writer(&s.spec.task, &s.spec.labels));
            starts_first(old) != starts_first(new) || (may_have_guards && old.spec != new.spec)
        }
        Object::Node(Some(old), Some(new)) => {
            old.spec != new.spec || old.role != new.role || old.description != new.description
        }
        // New and removed nodes, and the settings, concern all nodes anyway.
        Object::Service(..)
        | Object::Node(..)
        | Object::Cluster(..)
        | Object::Network(..)
        | Object::Secret(..)
        | Object::Config(..)
        | Object::Resource(..) => false,
    }
}

fn may_be_only_writer(template: &TaskSpec, labels: &Labels) -> bool {
    written_by(template).next().is_some() || labels.contains_key(FAILOVER_DELAY_LABEL)
}

fn guard(view: &View, absences: Option<&Absences>, service: &Service, task: &Task) -> Option<Guard> {
    let OnlyWriter { delay, is_shared } = OnlyWriter::of(view, service, task)?;
    let (node, key) = (task.node_id.as_ref()?, SlotKey::of(task)?);
    let runs_elsewhere =
        |other: &Task| other.is_live() && other.node_id != task.node_id && other.status.state >= TaskState::Starting;
    let has_successor = || view.tasks_of_slot(&service.id, &key).any(|other| runs_elsewhere(other));
    Some(Guard {
        delay,
        is_shared,
        // `stop-after` stops the task in any case, and names the time.
        stops_when_alone: task.stop_after().is_none()
            && can_tell_isolation(view, node)
            && may_move(view, service, task),
        is_replaced: !task.is_wanted() && !starts_first(service) && has_successor(),
        predecessor: predecessor(view, absences, service, task, &key),
    })
}

/// Whether a node can tell that it is cut off, and has not just lost the managers. That takes another worker which is
/// up: if that does not answer either, the fault is not the managers' alone.
pub(crate) fn can_tell_isolation(view: &View, node: &NodeId) -> bool {
    view.nodes().any(|other| other.id != *node && other.role == Role::Worker && other.status.state != NodeState::Down)
}

/// The earlier task on another node that the host must wait for, if its volume turns out to be shared. The leader waits
/// for the others itself.
fn predecessor(view: &View, absences: Option<&Absences>, service: &Service, task: &Task, key: &SlotKey) -> Predecessor {
    if task.status.state > TaskState::Ready {
        return Predecessor::Ended;
    }
    let state = |old: &Task| {
        let writer =
            OnlyWriter::of(view, service, old).filter(|writer| !writer.is_shared && old.stop_after().is_none())?;
        let node = old.node_id.as_ref().filter(|_| old.node_id != task.node_id)?;
        let since = match (old.status.state, view.node(node)) {
            _ if is_on_answering_host(view, old) => return Some(Predecessor::Stopping),
            (TaskState::Orphaned, None) => old.status.at,
            (state, _) if state.is_terminal() => return None,
            (_, Some(node)) if node.status.state == NodeState::Down => node.status.since,
            (_, _) => return Some(Predecessor::Stopping),
        };
        // A later task of the slot need not wait again. Twice the delay, because clocks may differ.
        let is_later = task.meta.created_at >= since.plus(writer.delay * 2);
        let is_over = is_later && absences.is_none_or(|absences| absences.of(node) >= writer.delay);
        (!is_over).then_some(Predecessor::Away(since))
    };
    predecessors(view, service, key).into_iter().filter_map(|old| state(old)).max().unwrap_or_default()
}
