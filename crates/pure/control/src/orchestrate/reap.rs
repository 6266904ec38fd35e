//! The task reaper: deletes the tasks of removed services and slots, and old tasks beyond the history limit.

use std::sync::Arc;
use std::time::Duration;

use skep_model::services::service::Service;
use skep_model::services::task::{Task, TaskState, TaskStatus};
use skep_model::{ServiceId, Timestamp};
use skep_store::{Change, SlotKey};

use super::slot::slots;
use super::{fence, is_over};
use crate::plan::Plan;
use crate::volumes::bars_promotion;

/// A task is given up when its node has been gone for this long (swarmkit's `defaultOrphanTaskTimeout`).
const ORPHAN_AFTER: Duration = Duration::from_secs(24 * 3600);

/// Removes the tasks of a removed service: first from their nodes, then from the store.
pub(super) fn removed_service(plan: &mut Plan, id: &ServiceId) {
    let tasks: Vec<_> = plan.view().tasks_of_service(id).cloned().collect();
    for task in tasks {
        let is_needed = fence::holds_its_name(plan.view(), &task) || bars_promotion(plan, &task);
        // No node will report about a task that was never assigned.
        let is_done = (is_over(plan.view(), &task) && !is_needed) || task.status.state < TaskState::Assigned;
        if is_done {
            remove(plan, &task);
        } else {
            plan.push(Change::SetTaskDesired { task_id: task.id.clone(), desired_state: TaskState::Remove });
        }
    }
}

/// Deletes the given tasks that have stopped and are being removed, and gives up those of lost nodes.
pub(super) fn stopped(plan: &mut Plan, service: &Service, tasks: &[Arc<Task>]) {
    for task in tasks {
        let unwanted = !task.is_wanted();
        let lingers = still_needed(plan, service, task);
        lingers.into_iter().for_each(|at| plan.wake(at));
        let removing = task.desired_state >= TaskState::Remove
            && is_over(plan.view(), task)
            && lingers.is_none()
            && !bars_promotion(plan, task);
        let was_never_assigned = task.node_id.is_none() || task.status.state < TaskState::Assigned;
        if removing || (unwanted && was_never_assigned) {
            remove(plan, task);
        } else if unwanted && !task.status.state.is_terminal() {
            orphan(plan, task, lingers);
        }
    }
}

/// Deletes a task, unless a finalizer keeps it. It then counts as ended if no node will report about it.
fn remove(plan: &mut Plan, task: &Task) {
    let task_id = task.id.clone();
    if !plan.view().has_finalizer(task) {
        plan.push(Change::RemoveTask { task_id });
    } else if task.status.state < TaskState::Assigned {
        let status = TaskStatus { state: TaskState::Shutdown, at: plan.now(), ..TaskStatus::default() };
        plan.push(Change::SetTaskState { task_id, status });
    }
}

/// Deletes stopped tasks of removed slots, and the oldest tasks of each slot beyond the history limit. Ended tasks
/// that are dated in the future go too, because they would count as the latest failures until then.
pub(super) fn history(plan: &mut Plan, service: &Service) {
    let tasks: Vec<_> = plan.view().tasks_of_service(&service.id).cloned().collect();
    if tasks.iter().all(|task| task.desired_state <= TaskState::Running) {
        return;
    }
    stopped(plan, service, &tasks);
    let limit = plan.view().cluster().map_or(5, |c| c.spec.task_history_limit);
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let now = plan.now();
    // A clock that shows a time before the swarm was made is more likely wrong than the tasks' dates.
    let is_clock_plausible = plan.view().cluster().is_some_and(|cluster| !cluster.meta.created_at.is_ahead_of(now));
    let is_misdated = |task: &Task| is_clock_plausible && task.meta.created_at.is_ahead_of(now);
    for slot in slots(plan.view(), &service.id).values() {
        let (last, surplus) = match &slot.key {
            // The node was removed, and its history with it.
            SlotKey::Node(id) if plan.view().node(id).is_none() => (None, slot.tasks.len()),
            SlotKey::Node(_) | SlotKey::Slot(_) => {
                (slot.newest().map(|t| t.id.clone()), slot.tasks.len().saturating_sub(limit))
            }
        };
        // The last task is always kept, because it shows whether the slot has finished.
        let old = slot.tasks.iter().filter(|t| is_past(t) && Some(&t.id) != last.as_ref());
        let old = old.enumerate().filter(|(position, task)| *position < surplus || is_misdated(task)).map(|(_, t)| t);
        let unneeded: Vec<_> = old.filter(|task| still_needed(plan, service, task).is_none()).collect();
        for task in unneeded {
            plan.push(Change::RemoveTask { task_id: task.id.clone() });
        }
    }
}

/// The next task of a slot needs a stopping one until that counts as ended. `None` if that time has passed.
fn still_needed(plan: &Plan, service: &Service, task: &Task) -> Option<Timestamp> {
    if task.is_wanted() {
        return None;
    }
    fence::needed_until(plan, service, task).filter(|at| *at > plan.now())
}

fn is_past(task: &Task) -> bool {
    // This includes a job's completed tasks.
    task.desired_state > TaskState::Running && task.status.state.is_terminal()
}

/// Gives up a task whose node was removed or has been down for too long: nobody will report about it.
fn orphan(plan: &mut Plan, task: &Task, needed_until: Option<Timestamp>) {
    if !plan.view().is_lost(task) {
        return;
    }
    let due = given_up_at(plan, task, needed_until);
    if due > plan.now() {
        plan.wake(due);
        return;
    }
    let status = TaskStatus {
        state: TaskState::Orphaned,
        at: plan.now(),
        message: "orphaned".into(),
        container: task.status.container.clone(),
        ..TaskStatus::default()
    };
    plan.push(Change::SetTaskState { task_id: task.id.clone(), status });
}

/// A clock that jumps ahead must not cut short the wait of the slot's next task.
fn given_up_at(plan: &Plan, task: &Task, needed_until: Option<Timestamp>) -> Timestamp {
    let Some(node) = task.node_id.as_ref().and_then(|id| plan.view().node(id)) else { return Timestamp::ZERO };
    let due = node.status.since.believed(plan.now()).plus(ORPHAN_AFTER);
    plan.removal_time(due, ORPHAN_AFTER).max(needed_until.unwrap_or(Timestamp::ZERO))
}
