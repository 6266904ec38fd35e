//! Decides whether, where and when to replace tasks that ended, or whose node is gone or drained.
//!
//! Counts and delays are in the store (`RestartRecord`, `Task::start_after`), so a new leader continues them.

use std::time::Duration;

use skep_model::Timestamp;
use skep_model::services::service::{Service, UpdateOrder};
use skep_model::services::task::{DEFAULT_RESTART_DELAY, RestartCondition, RestartPolicy, Task, TaskState};
use skep_store::{SlotKey, View};

use super::slot::{Slot, slots, version_on_trial};
use super::{ServiceReconciler, TaskStart, fence, goal, is_over, start_order};
use crate::census::{is_failed_one_shot, is_migration, is_retried, is_rolled_back_job, may_keep};
use crate::plan::Plan;
use crate::stacks::may_try_again;
use crate::volumes::stays_for_its_move;

/// How long a task waits for the one it replaces to stop (swarmkit's `defaultOldTaskTimeout`).
const OLD_TASK_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest grace period that fits into [`OLD_TASK_TIMEOUT`], beside the time to leave the balancers, to end open
/// requests and to be killed.
const COVERED_GRACE: Duration = Duration::from_secs(10);

/// Time by which a long grace period extends the wait for the task's end.
pub(super) fn extra_grace(task: &Task) -> Duration {
    task.stop_grace_period().saturating_sub(COVERED_GRACE)
}

impl ServiceReconciler<'_> {
    /// Replaces every wanted task that has ended or must not stay on its node.
    pub(super) fn restart(&mut self, service: &Service) {
        let view = self.plan.view();
        if !view.tasks_of_service(&service.id).any(|task| task.is_wanted() && is_out(view, task)) {
            return;
        }
        for slot in slots(view, &service.id).values() {
            let out = |task: &&std::sync::Arc<Task>| is_out(self.plan.view(), task);
            let gone: Vec<_> = slot.wanted().filter(|t| !has_done_its_job(service, t)).filter(out).cloned().collect();
            // Newest first: a task that has already been replaced needs no other replacement.
            for task in gone.into_iter().rev() {
                if self.waits_for_its_node(service, &task) || stays_for_its_move(self.plan.view(), &task) {
                    continue;
                }
                let view = self.plan.view();
                if (is_migration(view, service) && !is_retried(view, service, &task))
                    || is_rolled_back_job(view, service)
                {
                    // It may finish on a draining node. It gets no successor, because it may have run.
                    if task.status.state.is_terminal() || self.plan.view().is_lost(&task) {
                        self.desire(&task.id, TaskState::Shutdown);
                    }
                    continue;
                }
                match start_after(&task, self.plan.now()) {
                    // The task was rejected before its delay was over, so it is not retried earlier.
                    Some(at) if at > self.plan.now() && task.status.state.is_terminal() => self.plan.wake(at),
                    Some(_) | None => self.replace(service, slot, &task),
                }
            }
        }
    }

    fn replace(&mut self, service: &Service, slot: &Slot, old: &Task) {
        let starts_first = self.starts_first(service, slot, old);
        if !starts_first {
            self.desire(&old.id, TaskState::Shutdown);
        }
        // A global service's slot is its node, so without the node there is no slot.
        let has_place = match &slot.key {
            SlotKey::Slot(_) => true,
            SlotKey::Node(id) => may_keep(self.plan.view().node(id)),
        };
        let view = self.plan.view();
        // A new task may be displaced while the old one beside which it was started still runs. The old one does not
        // replace it. Nor does one of an old template that finds no node, as after a rollback.
        let is_new = |t: &Task| t.spec_version == service.spec_version;
        let is_final = old.status.state.is_terminal() && !may_try_again(view, service, old);
        let outdated = |t: &Task| is_new(old) && !is_new(t) && (!is_final || t.node_id.is_none());
        let on_trial = version_on_trial(view, &service.id);
        let is_taken_now = || {
            view.tasks_of_slot(&service.id, &slot.key)
                .filter(|t| t.id != old.id && t.is_live() && !outdated(t) && Some(t.spec_version) != on_trial)
                .any(|t| t.node_id.as_ref().is_none_or(|id| may_keep(view.node(id))))
        };
        // That search reads all tasks of the service, so it is left out for a task that is alone in its slot.
        let taken = slot.wanted().any(|t| t.id != old.id) && is_taken_now();
        // A job's task that was given up with its node may have completed, which is reported only now.
        let complete = service.spec.mode.is_job()
            && slot
                .tasks
                .iter()
                .any(|t| t.status.state == TaskState::Complete && t.job_iteration == service.job_iteration());
        if !has_place || taken || complete || !self.should_restart(service, slot, old) {
            return;
        }
        let policy = policy(service);
        let start = if old.status.state.is_terminal() {
            let delay = policy.delay.unwrap_or(DEFAULT_RESTART_DELAY);
            // The first task of a new template is not a restart, whatever ended in the slot before.
            let restart = old.spec_version == service.spec_version;
            if delay.is_zero() && !start_order::awaits_dependency(self.plan.view(), service) {
                TaskStart { restart, ..TaskStart::at_once() }
            } else {
                let start_after = self.plan.now().plus(delay);
                TaskStart { restart, start_after: Some(start_after), ..TaskStart::after(&old.id) }
            }
        } else if starts_first || self.plan.view().is_lost(old) {
            TaskStart::at_once()
        } else {
            TaskStart::after(&old.id)
        };
        self.create(service, &slot.key, start);
    }

    /// Whether a task on a draining node keeps running until its replacement runs. That is so if the service is updated
    /// in this order (the update's `retire_old` then stops the old task), unless its tasks must not run twice.
    fn starts_first(&self, service: &Service, slot: &Slot, old: &Task) -> bool {
        service.spec.update.is_some_and(|u| u.order == UpdateOrder::StartFirst)
            && matches!(slot.key, SlotKey::Slot(_))
            && old.status.state == TaskState::Running
            && !self.plan.view().is_lost(old)
            && !self.fenced
    }

    fn should_restart(&self, service: &Service, slot: &Slot, old: &Task) -> bool {
        let policy = policy(service);
        // A lost or displaced task has not ended, and the end of an old template's task says nothing about the new
        // template.
        if !old.status.state.is_terminal() || old.spec_version != service.spec_version {
            return true;
        }
        let wanted = match policy.condition {
            RestartCondition::Any if !service.spec.mode.is_job() => true,
            RestartCondition::Any | RestartCondition::OnFailure => old.status.state != TaskState::Complete,
            RestartCondition::None => false,
        };
        wanted && self.has_attempts(service, slot, old, &policy) && !is_failed_one_shot(self.plan.view(), service, old)
    }

    /// Whether the slot's last task ended by itself and the restart policy does not replace it. It then keeps its slot
    /// until the template changes. A task that was given up with its node leaves its slot free.
    pub(super) fn is_finished(&self, service: &Service, slot: &Slot) -> bool {
        slot.ended(service.spec_version).is_some_and(|last| !self.should_restart(service, slot, last))
    }

    fn has_attempts(&self, service: &Service, slot: &Slot, old: &Task, policy: &RestartPolicy) -> bool {
        if policy.max_attempts == 0 {
            return true;
        }
        let record = match self.plan.view().restarts(&service.id, &slot.key) {
            Some(record) if record.spec_version == service.spec_version => record,
            Some(_) | None => return true,
        };
        if policy.window.is_zero() {
            return record.total < policy.max_attempts;
        }
        // Counted back from the task's end and not from now, so that the answer does not change later.
        let since = Timestamp(old.status.at.0.saturating_sub(Timestamp::ZERO.plus(policy.window).0));
        let recent = record.recent.iter().filter(|at| **at >= since && !at.is_ahead_of(old.meta.updated_at)).count();
        u64::try_from(recent).unwrap_or(u64::MAX) < policy.max_attempts
    }

    /// Starts prepared tasks whose delay is over and whose predecessor has stopped.
    pub(super) fn start_due(&mut self, service: &Service) {
        let tasks: Vec<_> = self.plan.view().tasks_of_service(&service.id).cloned().collect();
        for task in tasks.iter().filter(|t| t.desired_state == TaskState::Ready && t.is_live()) {
            // Besides the task that this one replaces, an earlier one may still run: the replaced one may have been
            // displaced while it was waiting for it.
            let key = SlotKey::of(task).filter(|_| self.fenced);
            let lingers = key.and_then(|key| fence::lingering(self.plan, service, &key)).map(|(at, _)| at);
            let in_order = start_order::waits_until(self.plan, service, task);
            match waits_until(self.plan, service, task).max(lingers).max(in_order) {
                Some(at) if at > self.plan.now() => self.plan.wake(at),
                Some(_) | None => self.desire(&task.id, goal(service)),
            }
        }
    }
}

/// Whether a task has ended or must not stay on its node.
fn is_out(view: &View, task: &Task) -> bool {
    task.status.state.is_terminal() || task.node_id.as_ref().is_some_and(|id| !may_keep(view.node(id)))
}

/// Whether a job's task is completed or belongs to an earlier run, so that nothing more is wanted of it.
fn has_done_its_job(service: &Service, task: &Task) -> bool {
    service.spec.mode.is_job()
        && (task.status.state == TaskState::Complete || task.job_iteration != service.job_iteration())
}

fn policy(service: &Service) -> RestartPolicy {
    service.spec.task.restart.unwrap_or_default()
}

/// Until when a prepared task must wait; `None` if it need not.
fn waits_until(plan: &Plan, service: &Service, task: &Task) -> Option<Timestamp> {
    let view = plan.view();
    let old = task.replaces.as_ref().and_then(|id| view.task(id));
    if let Some(over) = old.and_then(|old| fence::over_at(plan, service, old)) {
        return Some(over).max(start_after(task, plan.now()));
    }
    let made_at = task.meta.created_at;
    let made_at = if made_at.is_ahead_of(plan.now()) { plan.at_the_latest(made_at) } else { made_at };
    let given_up_at = |old: &Task| made_at.plus(OLD_TASK_TIMEOUT).plus(extra_grace(old));
    let stopping = old.filter(|old| !is_over(view, old)).map(|old| given_up_at(old));
    stopping.max(start_after(task, plan.now()))
}

/// End of the restart delay. A delay that began under a clock that was ahead is over.
fn start_after(task: &Task, now: Timestamp) -> Option<Timestamp> {
    task.start_after.filter(|_| !task.meta.created_at.is_ahead_of(now))
}
