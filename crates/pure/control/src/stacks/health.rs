//! Judges a service's health during a deploy. Only the tasks with the service's present spec count: how many of them
//! run, since when, and whether they have failed.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::deploys::automation::canary::Canary;
use skep_model::deploys::stack::{Condition, Failure, Gate, Revision};
use skep_model::monitoring::verdict::ProofState;
use skep_model::nodes::node::{Node, NodeState};
use skep_model::services::pod_status::Failures;
use skep_model::services::service::{FailureAction, Mode, Service, UpdateState};
use skep_model::services::task::{DEFAULT_RESTART_DELAY, Task, TaskState, USUAL_STOP};
use skep_model::time::in_words;
use skep_store::{SlotKey, View};

use super::dependencies::{dependencies_ready_at, may_try_again};
use super::lookup::service_of;
use super::proof::proof;
use crate::census::{
    Gap, NodeSlot, NodeSlots, done_slots, has_ended_early, has_ended_well, has_failed, is_retried, monitor, patience,
    start_allowance,
};
use crate::plan::Plan;
use crate::volumes::excused_until;

/// Attempts for each slot of a service that has no old version to lose. Many programs exit until their database
/// answers, and count on being restarted.
const ATTEMPTS_WITHOUT_RISK: usize = 3;
/// Failures in one slot, after the monitor period, that fail an update whose tasks have not served yet.
const LATE_FAILURES: usize = 3;
/// Limit of a task's error in a failure's reason, in characters.
const QUOTED_ERROR: usize = 500;

/// The numbers count slots.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Health {
    pub(super) wanted: u64,
    started: u64,
    /// The task runs and is healthy, or has ended as it should.
    pub(super) ready: u64,
    completed: u64,
    has_old_tasks: bool,
    /// Time since which the youngest task has run.
    pub(super) all_run_since: Timestamp,
    /// A task's node has not reported to this leader yet, so the task may have ended.
    has_silent_node: bool,
    /// Time that a canary adds to an update.
    trial: Duration,
    /// The deadline does not run before this time, because a task waits for the copies of its volume.
    excused_until: Timestamp,
}

/// The rules by which a deploy judges one service.
#[derive(Clone, Copy)]
pub(super) struct Watch {
    /// Failures before this time do not count.
    pub(super) since: Timestamp,
    pub(super) is_migration: bool,
    /// Allows [`ATTEMPTS_WITHOUT_RISK`].
    pub(super) is_lenient: bool,
}

/// Whether every task of the service has its present spec, and runs or has ended as it should.
pub fn is_healthy(view: &View, service: &Service) -> bool {
    Health::of(view, service).meets(Condition::Healthy)
}

/// Returns the tasks that were told to stop, and still run.
pub fn stopping_tasks<'a>(view: &'a View, service: &Service) -> impl Iterator<Item = &'a Arc<Task>> {
    let replaced = view.tasks_of_service(&service.id).filter(|task| !task.is_wanted() && task.node_id.is_some());
    replaced.filter(|task| !task.status.state.is_terminal() && !view.is_lost(task))
}

/// Returns the tasks of the present spec by slot.
fn slots<'a>(view: &'a View, service: &Service) -> BTreeMap<SlotKey, Vec<&'a Task>> {
    let mut slots: BTreeMap<SlotKey, Vec<&Task>> = BTreeMap::new();
    let kept = view.tasks_of_service(&service.id).filter(|task| task.desired_state < TaskState::Remove);
    for task in kept.filter(|task| service.is_current(task)) {
        if let Some(key) = SlotKey::of(task) {
            slots.entry(key).or_default().push(task);
        }
    }
    slots
}

/// Whether a service of the revision has yet to be written, and needs this one to be healthy or complete before.
fn is_awaited(view: &View, revision: &Revision, name: &str) -> bool {
    let needs_it = |gate: &Gate| gate.service == name && gate.condition != Condition::Started;
    let mut dependants = revision.content.services.values().filter(|entry| entry.gates.iter().any(needs_it));
    dependants
        .any(|entry| service_of(view, &revision.stack, &entry.spec.name).is_none_or(|live| live.spec != entry.spec))
}

impl Health {
    /// An awaited global service or job needs at least one task. With none, it would meet every condition.
    pub(super) fn in_revision(view: &View, revision: &Revision, service: &Service) -> Self {
        let mut health = Self::of(view, service);
        let runs_nowhere = health.wanted == 0 && Gap::of(view, service) == Some(Gap::NoNode);
        if runs_nowhere && is_awaited(view, revision, &service.spec.name) {
            health.wanted = 1;
        }
        health
    }

    pub(super) fn of(view: &View, service: &Service) -> Self {
        // A deploy neither starts a scheduled run nor waits for one.
        if view.is_scheduled(&service.spec) || view.is_stopped(&service.id) {
            return Self::default();
        }
        // A deploy waits only for the nodes that get the new template.
        let node_slots = LazyCell::new(|| NodeSlots::of(view, service));
        let takes_task = |node: &Arc<Node>| node_slots.on(node) == NodeSlot::Open;
        let counts = |key: &SlotKey| match key {
            SlotKey::Slot(_) => true,
            SlotKey::Node(id) => view.node(id).is_some_and(takes_task),
        };
        let wanted = match service.spec.mode {
            Mode::Replicated { replicas } => view.scaled_count(service).unwrap_or(replicas),
            Mode::ReplicatedJob { total_completions, .. } => total_completions,
            Mode::Global | Mode::GlobalJob => view.nodes().map(|node| u64::from(takes_task(node))).sum(),
        };
        let is_old = |task: &Task| task.is_live() && !service.is_current(task);
        let mut tasks = view.tasks_of_service(&service.id);
        let has_old_tasks = tasks.any(|task| is_old(task) && SlotKey::of(task).is_some_and(|key| counts(&key)));
        let trial = view.policy::<Canary>(&service.spec).map_or(Duration::ZERO, |canary| canary.duration);
        let mut health = Self { wanted, has_old_tasks, trial, ..Self::default() };
        let done = done_slots(view, service);
        for (key, tasks) in slots(view, service).iter().filter(|(key, _)| counts(key)) {
            health.add_slot(view, tasks, done.contains(key));
        }
        health
    }

    fn add_slot(&mut self, view: &View, tasks: &[&Task], is_complete: bool) {
        let live = || tasks.iter().filter(|task| task.is_live() && !view.is_lost(task));
        let running = live().find(|task| task.is_ready());
        self.started += u64::from(is_complete || live().any(|task| task.status.state >= TaskState::Starting));
        self.ready += u64::from(is_complete || running.is_some());
        self.completed += u64::from(is_complete);
        let unready = live().filter(|task| !task.is_ready());
        self.excused_until = unready.map(|task| excused_until(view, task)).fold(self.excused_until, Ord::max);
        if let Some(task) = running {
            // The report's time is by the host's clock, the change's by the leader's.
            self.all_run_since = self.all_run_since.max(task.meta.updated_at);
            let node = task.node_id.as_ref().and_then(|id| view.node(id));
            self.has_silent_node |= node.is_some_and(|node| node.status.state != NodeState::Ready);
        }
    }

    /// Whether all tasks are healthy, this leader has seen them last the monitor period, and the old ones have ended
    /// or are finishing a long job.
    pub(super) fn has_lasted(&self, plan: &mut Plan, service: &Service) -> bool {
        let monitored_until = plan.at_the_latest(self.all_run_since).plus(monitor(&service.spec));
        let given_up_at = stopping_tasks(plan.view(), service).map(|task| task.meta.updated_at.plus(USUAL_STOP)).max();
        let awaited = monitored_until.max(given_up_at.unwrap_or(Timestamp::ZERO));
        self.meets(Condition::Healthy) && !self.has_silent_node && plan.has_come(awaited)
    }

    pub(super) fn meets(&self, condition: Condition) -> bool {
        match condition {
            Condition::Started => self.started >= self.wanted,
            Condition::Healthy => self.ready >= self.wanted && !self.has_old_tasks,
            Condition::Completed => self.completed >= self.wanted,
        }
    }

    /// Time by which the next slot must be ready. `None` if all are; a migration that runs may take any time.
    pub(super) fn deadline(&self, service: &Service, since: Timestamp) -> Option<Timestamp> {
        let spec = &service.spec;
        let grace = spec.task.stop_grace_period();
        let delay = spec.update.map_or(Duration::ZERO, |update| update.delay);
        let for_each_slot = patience(spec).saturating_add(grace).saturating_add(delay);
        let slots = u32::try_from(self.ready + 1).unwrap_or(u32::MAX);
        (!self.meets(Condition::Healthy))
            .then(|| since.max(self.excused_until).plus(self.trial).plus(for_each_slot.saturating_mul(slots)))
    }
}

impl Watch {
    /// Returns the reason why the service has failed the deploy, if it has.
    pub(super) fn failure(self, view: &View, service: &Service, health: &Health, now: Timestamp) -> Option<Failure> {
        if view.is_scheduled(&service.spec) || view.is_stopped(&service.id) {
            return None;
        }
        let slots = slots(view, service);
        let tasks = || slots.values().flatten().copied();
        let fail = |task: Option<&Task>, what: String| {
            let name = &service.spec.name;
            Some(Failure {
                service: name.clone(),
                task: task.map(|task| task.id.clone()),
                reason: format!("{name} {what}"),
            })
        };
        if let Some(ProofState::Failed { reason, task }) = proof(view, service) {
            let task = task.as_ref().and_then(|id| view.task(id)).map(Arc::as_ref);
            return fail(task, format!("does not serve its visitors. {}", reason.trim_end_matches('.')));
        }
        if let Some((task, given_up_at)) = with_broken_check(view, service)
            && given_up_at <= now
            && let Some(check) = &task.status.check
        {
            return fail(Some(task), format!("cannot become healthy, because {check}"));
        }
        if self.is_migration {
            let is_open = |task: &&Task| {
                task.status.state != TaskState::Complete && task.node_id.is_some() && !is_retried(view, service, task)
            };
            if let Some(task) = tasks().filter(is_open).find(|task| !task.is_live() || view.is_lost(task)) {
                return fail(Some(task), how_it_ended(task));
            }
        }
        if let Some(task) = self.failed_attempt(view, service, health, &slots) {
            return fail(Some(task), how_it_ended(task));
        }
        let unready = || tasks().filter(|task| task.is_live()).find(|task| !task.is_ready());
        let update = service.update_status.as_ref();
        if let Some(paused) = update.filter(|update| is_paused(update.state)) {
            let ended = tasks()
                .filter(|task| has_failed(service, task) || task.failures_in_place().is_some())
                .max_by_key(|task| task.meta.updated_at);
            return match (ended, unready()) {
                (Some(task), _) => fail(Some(task), how_it_ended(task)),
                (None, Some(task)) => fail(Some(task), why_it_is_late(patience(&service.spec), Some(task))),
                (None, None) => fail(None, format!("stopped its update: {}", paused.message)),
            };
        }
        let missed = health.deadline(service, self.since).filter(|deadline| *deadline <= now)?;
        let late = why_it_is_late(missed.since(self.since), unready());
        if Gap::of(view, service) == Some(Gap::NoNode) {
            return fail(None, format!("{late}: no ready, active node fits it"));
        }
        // With `failure_action: continue`, a slot can fail until the deadline. Its next task has nothing to tell.
        let is_well = |task: &&Task| view.is_up(task) || has_ended_well(service, task);
        let unserved = slots.values().filter(|tasks| !tasks.iter().any(is_well)).flatten().copied();
        let failed = unserved.filter(|task| has_failed(service, task) && task.meta.updated_at >= self.since);
        let hangs = |task: &Task| now.since(task.meta.created_at) > patience(&service.spec) / 2;
        let has_other_cause = unready().is_some_and(|task| hangs(task) || !task.status.error.is_empty());
        if let Some(task) = failed.max_by_key(|task| task.meta.updated_at).filter(|_| !has_other_cause) {
            let late = why_it_is_late(missed.since(self.since), None);
            return fail(Some(task), format!("{late}: a task {}", how_it_ended(task)));
        }
        fail(unready(), late)
    }

    /// Returns the newest failed task, if more slots have failed than the spec allows.
    fn failed_attempt<'a>(
        self,
        view: &View,
        service: &Service,
        health: &Health,
        slots: &BTreeMap<SlotKey, Vec<&'a Task>>,
    ) -> Option<&'a Task> {
        let config = service.spec.update.unwrap_or_default();
        let is_early = |task: &Task| self.is_migration || has_ended_early(task, monitor(&service.spec));
        let ready_at = LazyCell::new(|| dependencies_ready_at(view, service));
        let is_excused = |task: &Task, at: Timestamp| Some(at) <= *ready_at && may_try_again(view, service, task);
        let own_limit = service.spec.task.restart.is_some_and(|policy| policy.max_attempts > 0);
        let attempts = |task: &Task| match self.is_migration {
            true if own_limit => usize::MAX,
            false if !self.is_lenient && !may_try_again(view, service, task) => 1,
            true | false => ATTEMPTS_WITHOUT_RISK,
        };
        // An older task may have been rejected for a cause that the deploy has mended, such as an expired login.
        let is_stale = |task: &Task| task.status.state == TaskState::Rejected && task.meta.created_at < self.since;
        let counts = |task: &&&Task| has_failed(service, task) && task.meta.updated_at >= self.since && !is_stale(task);
        // A slow program can crash after the monitor period, and still before it has answered any request.
        let is_unproven = !self.is_lenient && matches!(proof(view, service), Some(ProofState::Pending(_)));
        let failed_in = |tasks: &Vec<&'a Task>| {
            let failed = Vec::from_iter(tasks.iter().filter(counts).copied());
            let keeps_failing = |task: &&&Task| {
                let is_too_often = |failures: &Failures| {
                    failures.count as usize >= attempts(task)
                        && !is_excused(task, failures.last_at.minus(DEFAULT_RESTART_DELAY))
                };
                task.is_live()
                    && task.meta.created_at >= self.since
                    && task.early_failures(monitor(&service.spec)).is_some_and(is_too_often)
            };
            if let Some(pod) = tasks.iter().find(keeps_failing) {
                return Some(*pod);
            }
            // A task that is still wanted after its end has not been looked at by the orchestrator yet.
            let is_given_up = !tasks.iter().any(|task| task.is_wanted() || has_ended_well(service, task));
            let unexcused = || failed.iter().filter(|task| !is_excused(task, task.meta.updated_at));
            let early = unexcused().filter(|task| is_early(task)).count();
            let never_serves = is_unproven && unexcused().count() >= LATE_FAILURES;
            failed
                .into_iter()
                .max_by_key(|task| task.meta.updated_at)
                .filter(|last| is_given_up || never_serves || early >= attempts(last))
        };
        let failed = Vec::from_iter(slots.values().filter_map(failed_in));
        let ratio = failed.len() as f32 / health.wanted.max(1) as f32;
        let is_tolerated = config.failure_action == FailureAction::Continue || ratio <= config.max_failure_ratio;
        failed.into_iter().max_by_key(|task| task.meta.updated_at).filter(|_| !is_tolerated)
    }
}

fn is_paused(state: UpdateState) -> bool {
    matches!(state, UpdateState::Paused | UpdateState::RollbackPaused)
}

fn how_it_ended(task: &Task) -> String {
    if let Some(failures) = task.failures_in_place().filter(|_| task.is_live()) {
        return format!("failed: {:.QUOTED_ERROR$}", failures.last);
    }
    let error = task.status.cause();
    match task.status.state {
        TaskState::Complete => "exited with code 0, but is meant to keep running".to_owned(),
        TaskState::Failed => format!("failed: {error:.QUOTED_ERROR$}"),
        TaskState::Rejected => format!("could not be started: {error:.QUOTED_ERROR$}"),
        _ => "was stopped or lost its node before it had completed; check what it has changed".to_owned(),
    }
}

fn why_it_is_late(waited: Duration, task: Option<&Task>) -> String {
    let late = format!("was not healthy within {}", in_words(waited));
    match task.map(|task| &task.status) {
        Some(status) if let Some(check) = &status.check => format!("{late}: {check}"),
        Some(status) if status.can_serve() => format!("{late}: a task runs, but does not answer"),
        Some(status) if status.error.is_empty() => format!("{late}: a task is still {}", status.state.as_str()),
        Some(status) => format!("{late}: {:.QUOTED_ERROR$}", status.error),
        None => late,
    }
}

/// Returns a new task whose health check is at fault itself, and the time at which the deploy gives it up.
pub(super) fn with_broken_check<'a>(view: &'a View, service: &Service) -> Option<(&'a Task, Timestamp)> {
    let mut starting =
        view.tasks_of_service(&service.id).filter(|task| task.is_becoming_healthy() && service.is_current(task));
    let (task, usual) = starting.find_map(|task| Some((task, task.status.check.as_ref()?.allowance()?)))?;
    Some((task, task.meta.updated_at.plus(start_allowance(&service.spec, usual))))
}
