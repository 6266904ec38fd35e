//! Rolling updates: replaces the tasks that have an old spec, a few slots at a time.
//!
//! All progress is in the store. `Task::spec_version` shows which slots have been updated, and the time in a task's
//! status shows when its slot was updated. `Service::update_status` has the state of the whole update. A new leader
//! therefore continues an update without a break.

use std::sync::Arc;
use std::time::Duration;

use skep_access::{Caller, Denied, Facts, Intent, admit};
use skep_model::Timestamp;
use skep_model::services::service::{
    DEFAULT_UPDATE_MONITOR, FailureAction, Service, UpdateConfig, UpdateOrder, UpdateState, UpdateStatus,
};
use skep_model::services::storage::written_by;
use skep_model::services::task::{Task, TaskState};
use skep_store::{Change, SlotKey, View};

use super::restart::extra_grace;
use super::slot::{Slot, slots};
use super::{ServiceReconciler, TaskStart};
use crate::census::{has_ended_early, has_ended_well, may_keep, patience, takes_new_tasks};
use crate::stacks::{is_deployed, is_rolling_out, may_try_again};
use crate::volumes::{excused_until, holds_update, stays_for_its_move};

/// Progress of one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// It has no task of the new template yet.
    Dirty,
    /// Its new task has neither run nor ended yet. It has until this time.
    Underway(Timestamp),
    /// Its new task has been running since this time, or was given up then.
    Done(Timestamp),
}

impl ServiceReconciler<'_> {
    pub(super) fn update(&mut self, service: &Service) {
        let slots = slots(self.plan.view(), &service.id);
        let live: Vec<&Slot> = slots.values().filter(|slot| slot.live().next().is_some()).collect();
        self.retire_old(service, &live);
        let slots: Vec<&Slot> = live.into_iter().filter(|slot| !self.is_paused(slot)).collect();
        let now = self.plan.now();
        let dirty: Vec<&Slot> =
            slots.iter().filter(|s| progress(self.plan.view(), service, s, now) == Progress::Dirty).copied().collect();
        let state = service.update_status.as_ref().map(|s| s.state);
        match state {
            Some(UpdateState::Paused | UpdateState::RollbackPaused) => return,
            Some(state @ (UpdateState::Updating | UpdateState::RollbackStarted)) => {
                if let Some(update) = service.update_status.as_ref().filter(|it| it.started_at.is_ahead_of(now)) {
                    self.set_status(service, status(state, now, &update.message));
                }
            }
            None | Some(UpdateState::Completed | UpdateState::RollbackCompleted) => {
                // A new image is monitored even if no old task runs, as in a service that was asleep.
                let is_new_image = state.is_none() && self.plan.view().is_installing_image(service);
                if dirty.is_empty() && !is_new_image {
                    return;
                }
                self.set_status(service, status(UpdateState::Updating, now, "update in progress"));
            }
        }
        let Some(service) = self.plan.view().service(&service.id).cloned() else { return };
        let Some(update) = service.update_status.clone() else { return };
        let config = config(&service, update.state);
        let mut busy = 0;
        let mut last_done = update.started_at;
        for slot in &slots {
            match progress(self.plan.view(), &service, slot, now) {
                Progress::Dirty => {}
                Progress::Underway(until) => {
                    busy += 1;
                    self.plan.wake(until);
                }
                Progress::Done(since) => {
                    let since = since.believed(now);
                    last_done = last_done.max(since);
                    // swarmkit's updater pauses after each slot. Slots that were done before this update began do not
                    // count.
                    let rested = since.plus(config.delay);
                    if since >= update.started_at && rested > now {
                        busy += 1;
                        self.plan.wake(rested);
                    }
                }
            }
        }
        let width = if config.parallelism == 0 {
            usize::MAX
        } else {
            usize::try_from(config.parallelism).unwrap_or(usize::MAX)
        };
        let view = self.plan.view().clone();
        let replaceable = dirty.iter().filter(|slot| !slot.live().any(|task| holds_update(&view, &service, task)));
        for slot in replaceable.take(width.saturating_sub(busy)) {
            self.replace_slot(&service, slot, config.order);
        }
        if dirty.is_empty()
            && slots.iter().all(|s| matches!(progress(self.plan.view(), &service, s, now), Progress::Done(_)))
        {
            self.complete(&service, &update, &config, last_done);
        }
    }

    /// Whether this is a global service's slot on a node that takes no new tasks. It keeps its task, as in swarmkit.
    fn is_paused(&self, slot: &Slot) -> bool {
        match &slot.key {
            SlotKey::Slot(_) => false,
            SlotKey::Node(id) => !self.plan.view().node(id).is_some_and(takes_new_tasks),
        }
    }

    pub(super) fn set_status(&mut self, service: &Service, status: UpdateStatus) {
        self.plan.push(Change::SetUpdateStatus { service_id: service.id.clone(), status: Some(status) });
    }

    /// Stops the other tasks of a slot once a new one runs. If none runs yet, stops those before the newest running
    /// one: an update that started that task first may have been followed by another before it could stop them.
    pub(super) fn retire_old(&mut self, service: &Service, slots: &[&Slot]) {
        let moves = self.plan.view().automation(&service.id).and_then(|record| record.moves.as_ref());
        let moved = moves.and_then(|moves| moves.current.as_ref()).map(|current| current.task.clone());
        for slot in slots {
            // A task that is moved or drained stays until its replacement runs, so it does not count as running here,
            // unless it waits there for its data to move: no replacement comes before that.
            let view = self.plan.view();
            let is_kept = |t: &Task| t.node_id.as_ref().is_some_and(|id| may_keep(view.node(id)));
            let stays = |t: &Task| (is_kept(t) && moved.as_ref() != Some(&t.id)) || stays_for_its_move(view, t);
            let live: Vec<&Arc<Task>> = slot.live().collect();
            let runs = |t: &Task| t.is_ready() && stays(t);
            let is_new = |t: &Task| service.is_current(t);
            // A chore may end before anybody has seen it run.
            let is_done = |t: &Arc<Task>| is_new(t) && has_ended_well(service, t) && is_deployed(view, service);
            if slot.tasks.iter().any(is_done) {
                let old = Vec::from_iter(live.iter().filter(|t| !is_new(t)).map(|t| t.id.clone()));
                old.iter().for_each(|id| self.desire(id, TaskState::Shutdown));
                continue;
            }
            let new = live.iter().rposition(|t| is_new(t) && runs(t));
            let Some(kept) = new.or_else(|| live.iter().rposition(|t| runs(t))) else {
                // The slot keeps only its newest running task until a replacement runs.
                let leaving = Vec::from_iter(live.iter().filter(|t| t.is_ready() && !view.is_lost(t)));
                leaving.iter().rev().skip(1).for_each(|task| self.desire(&task.id, TaskState::Shutdown));
                continue;
            };
            let until = if new.is_some() { live.len() } else { kept };
            let others = live[..until].iter().filter(|t| t.id != live[kept].id);
            let others: Vec<_> = others.map(|t| t.id.clone()).collect();
            others.iter().for_each(|id| self.desire(id, TaskState::Shutdown));
        }
    }

    fn replace_slot(&mut self, service: &Service, slot: &Slot, order: UpdateOrder) {
        let old: Vec<_> = slot.live().map(|t| (t.id.clone(), t.status.state)).collect();
        match order {
            UpdateOrder::StartFirst => {
                self.create(service, &slot.key, TaskStart::at_once());
            }
            UpdateOrder::StopFirst => {
                let runs = old.iter().max_by_key(|(_, state)| *state);
                let start = runs.map_or_else(TaskStart::at_once, |(id, _)| TaskStart::after(id));
                self.create(service, &slot.key, start);
                old.iter().for_each(|(id, _)| self.desire(id, TaskState::Shutdown));
            }
        }
    }

    /// If too many slots failed with the new template, takes the failure action of the spec.
    pub(super) fn check_update(&mut self, service: &Service) {
        let Some(update) = &service.update_status else { return };
        let rolling_back = match update.state {
            UpdateState::Updating => false,
            UpdateState::RollbackStarted => true,
            UpdateState::Paused
            | UpdateState::Completed
            | UpdateState::RollbackPaused
            | UpdateState::RollbackCompleted => return,
        };
        let mut config = config(service, update.state);
        if self.plan.view().is_installing_image(service) && config.failure_action != FailureAction::Rollback {
            // The new image may have upgraded the files in a volume, so that the old one would harm them.
            let has_data = written_by(&service.spec.task).next().is_some();
            config.failure_action = if has_data { FailureAction::Pause } else { FailureAction::Rollback };
        }
        let monitor = config.monitor.unwrap_or(DEFAULT_UPDATE_MONITOR);
        let now = self.plan.now();
        let all = slots(self.plan.view(), &service.id);
        // Slots that still have to be updated, and those that this update has done.
        let concerned = all.values().filter(|s| {
            progress(self.plan.view(), service, s, now) == Progress::Dirty || attempts(service, s).next().is_some()
        });
        let failures: Vec<(&Arc<Task>, String)> =
            all.values().filter_map(|slot| failure(self.plan.view(), service, slot, monitor, now)).collect();
        let Some((_, what)) = failures.first() else { return };
        if failures.len() as f32 / concerned.count().max(1) as f32 <= config.max_failure_ratio {
            return;
        }
        // A rollback is never rolled back, and there is only one, because the spec before the previous one is not
        // stored.
        let can_go_back =
            !rolling_back && service.previous_spec.is_some() && !is_rolling_out(self.plan.view(), service);
        let back = config.failure_action == FailureAction::Rollback && can_go_back;
        let mut obstacle = String::new();
        if back {
            let status = UpdateStatus {
                state: UpdateState::RollbackStarted,
                message: format!("update rolled back due to {what}"),
                ..update.clone()
            };
            match self.roll_back(service, status) {
                Ok(()) => return,
                Err(reason) => obstacle = format!("; {reason}"),
            }
        }
        match config.failure_action {
            FailureAction::Continue => {}
            FailureAction::Pause | FailureAction::Rollback => {
                let state = if rolling_back { UpdateState::RollbackPaused } else { UpdateState::Paused };
                // swarmkit's text depends on the configured action, not on what was under way.
                let word = match config.failure_action {
                    FailureAction::Rollback if rolling_back => "rollback",
                    FailureAction::Rollback | FailureAction::Pause | FailureAction::Continue => "update",
                };
                let message = format!("{word} paused due to {what}{obstacle}");
                self.set_status(service, UpdateStatus { state, message, completed_at: None, ..update.clone() });
            }
        }
    }

    /// Plans the return to the previous spec. The error is the reason why the update must pause instead.
    pub(super) fn roll_back(&mut self, service: &Service, status: UpdateStatus) -> Result<(), String> {
        let intent = Intent::RollBackFailedUpdate { service_id: service.id.clone(), status };
        let facts = Facts { now: self.plan.now(), ..Facts::default() };
        let is_planned = match admit(self.plan.view(), &Caller::OWNER, &intent, &facts) {
            Ok(admitted) => admitted.batch.changes.into_iter().all(|change| self.plan.try_push(change).is_ok()),
            Err(Denied::Forbidden(reason)) => {
                return Err(format!("not rolled back, because no admin chose that action: {reason:.500}"));
            }
            Err(_) => false,
        };
        // A network, secret or port of the previous spec may have been removed meanwhile.
        if is_planned { Ok(()) } else { Err("what the previous spec needs is not there any more".into()) }
    }

    /// Completes the update after the monitoring time that follows the last slot.
    fn complete(&mut self, service: &Service, update: &UpdateStatus, config: &UpdateConfig, last_done: Timestamp) {
        let monitor = config.monitor.unwrap_or(DEFAULT_UPDATE_MONITOR);
        // swarmkit monitors for longer than its updater pauses.
        let watched =
            last_done.plus(if config.delay >= monitor { config.delay + Duration::from_secs(1) } else { monitor });
        if watched > self.plan.now() {
            self.plan.wake(watched);
            return;
        }
        let (state, message) = match update.state {
            UpdateState::RollbackStarted => (UpdateState::RollbackCompleted, "rollback completed"),
            UpdateState::Updating
            | UpdateState::Paused
            | UpdateState::Completed
            | UpdateState::RollbackPaused
            | UpdateState::RollbackCompleted => (UpdateState::Completed, "update completed"),
        };
        let completed_at = Some(self.plan.now());
        self.set_status(service, UpdateStatus { state, completed_at, message: message.into(), ..update.clone() });
    }
}

pub(super) fn status(state: UpdateState, started_at: Timestamp, message: &str) -> UpdateStatus {
    UpdateStatus { state, started_at, completed_at: None, message: message.into() }
}

fn config(service: &Service, state: UpdateState) -> UpdateConfig {
    let spec = &service.spec;
    match state {
        UpdateState::RollbackStarted | UpdateState::RollbackPaused | UpdateState::RollbackCompleted => spec.rollback,
        UpdateState::Updating | UpdateState::Paused | UpdateState::Completed => spec.update,
    }
    .unwrap_or_default()
}

fn progress(view: &View, service: &Service, slot: &Slot, now: Timestamp) -> Progress {
    let current = slot.live().filter(|t| service.is_current(t)).max_by_key(|t| t.status.state);
    if let Some(task) = current.filter(|t| t.is_ready()) {
        return Progress::Done(task.by_leaders_clock(task.status.at));
    }
    if let Some(failures) =
        current.and_then(|task| task.failures_in_place().filter(|_| !may_try_again(view, service, task)))
    {
        return Progress::Done(failures.first_at);
    }
    // Each slot has one attempt. If it ended, the restart policy decides what follows.
    if let Some(ended) = attempts(service, slot)
        .find(|t| t.status.state.ended_by_itself() && !(current.is_some() && may_try_again(view, service, t)))
    {
        return Progress::Done(first_restart(view, service, slot).unwrap_or(Timestamp(i64::MAX)).min(ended.status.at));
    }
    match current.map(|t| due(view, service, t)) {
        None => Progress::Dirty,
        Some(due) if due <= now => Progress::Done(due),
        Some(due) => Progress::Underway(due),
    }
}

/// When the first attempt of this update in the slot was restarted. The attempt itself may have been deleted since.
fn first_restart(view: &View, service: &Service, slot: &Slot) -> Option<Timestamp> {
    let started_at = service.update_status.as_ref()?.started_at;
    let record = view.restarts(&service.id, &slot.key).filter(|r| r.spec_version == service.spec_version)?;
    record.recent.iter().find(|at| **at >= started_at).copied()
}

/// The slot's tasks of the new template that this update created, oldest first.
fn attempts<'a>(service: &'a Service, slot: &'a Slot) -> impl Iterator<Item = &'a Arc<Task>> {
    let started_at = service.update_status.as_ref().map_or(Timestamp(i64::MAX), |s| s.started_at);
    slot.tasks.iter().filter(move |t| service.is_current(t) && t.meta.created_at >= started_at)
}

/// When a task that does not run yet is given up. An update must not wait forever for a node or an image.
pub(super) fn due(view: &View, service: &Service, task: &Task) -> Timestamp {
    let old_task_stops = if task.replaces.is_some() { extra_grace(task) } else { Duration::ZERO };
    let start = task.start_after.unwrap_or(task.meta.created_at).plus(old_task_stops);
    start.max(excused_until(view, task)).plus(patience(&service.spec))
}

/// The slot's first task that ended by itself within the monitored time, or did not run in time, with the message.
fn failure<'a>(
    view: &View,
    service: &'a Service,
    slot: &'a Slot,
    monitor: Duration,
    now: Timestamp,
) -> Option<(&'a Arc<Task>, String)> {
    // An update of a global service goes on without the nodes that are down.
    let is_awaited = |t: &Task| t.is_live() && (t.slot.is_some() || !view.is_lost(t));
    // Compose takes an exit with 0 for the end of the work, Swarm for a failure.
    let is_excused = |t: &Task| has_ended_well(service, t) && is_deployed(view, service);
    attempts(service, slot).find_map(|task| {
        let has_failed =
            (has_ended_early(task, monitor) && !is_excused(task)) || task.early_failures(monitor).is_some();
        if has_failed && !may_try_again(view, service, task) {
            Some((task, format!("failure or early termination of task {}", task.id)))
        } else if is_awaited(task) && !task.is_ready() && due(view, service, task) <= now {
            Some((task, format!("task {} not running in time", task.id)))
        } else {
            None
        }
    })
}
