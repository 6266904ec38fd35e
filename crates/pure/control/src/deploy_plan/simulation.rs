//! Simulates a deploy for its dry run, and records what happens to the tasks. The simulation uses a scratch copy of the
//! store, in which nodes obey at once and tasks never fail.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::deploys::stack::plan::{PlannedAction, ServicePlan};
use skep_model::deploys::stack::{Failure, Phase, Rollout, Stack};
use skep_model::services::task::{Task, TaskState, TaskStatus};
use skep_model::worker::assignment::TaskReport;
use skep_model::{STACK_LABEL, TaskId, Timestamp};
use skep_store::{Batch, Change, Object, Store, View};

use super::moves;
use crate::census::Gap;
use crate::ctx::{Ctx, SeededIds};
use crate::dirty::Dirty;
use crate::faults::Isolation;
use crate::stacks::{Step, progress, service_of};
use crate::tick::decide;
use crate::timers::Timers;

/// Limit of the leader's decisions in one simulation. A rolling update takes about three for each task.
const MAX_DECISIONS: usize = 2_000;

struct Simulation<'a> {
    store: Store,
    stack: &'a str,
    now: Timestamp,
    dirty: Dirty,
    /// Tasks of the stack that have changed since the nodes last obeyed.
    changed: BTreeSet<TaskId>,
    /// Host names of the new tasks, by service and task.
    starts: BTreeMap<String, BTreeMap<TaskId, String>>,
}

/// Returns the state at the end.
pub(super) fn run(
    after: &View,
    stack: &str,
    now: Timestamp,
    plans: &mut [ServicePlan],
    is_abandoned: impl Fn() -> bool + 'static,
) -> View {
    let own_tasks = after.tasks().filter(|task| is_of(stack, task));
    let changed = own_tasks.map(|task| task.id.clone()).collect();
    let store = Store::from(after.clone());
    let mut simulation = Simulation { store, stack, now, dirty: Dirty::all(), changed, starts: BTreeMap::new() };
    let served = Vec::from_iter(plans.iter().map(|plan| serves(after, stack, &plan.name)));
    let mut ids = SeededIds(after.index());
    simulation.obey();
    simulation.starts.clear();
    simulation.skip_fetching();
    let mut timers = Timers::default();
    let isolation = Isolation::until(is_abandoned);
    let mut failure = None;
    for _ in 0..MAX_DECISIONS {
        let mut ctx = Ctx { now: simulation.now, steady_since: now, ids: &mut ids };
        let dirty = simulation.dirty.take();
        let decision = decide(simulation.store.read(), &dirty, &mut ctx, &isolation);
        if isolation.is_abandoned() {
            return simulation.store.view();
        }
        timers.update(&decision.timers, &dirty);
        let has_decided = !decision.changes.is_empty() && simulation.apply(decision.changes);
        failure = simulation.failure();
        // The tasks of the rollback are no part of the plan.
        if failure.is_some() {
            break;
        }
        for (plan, has_served) in plans.iter_mut().zip(&served) {
            let stays = matches!(plan.action, PlannedAction::Keep | PlannedAction::Update | PlannedAction::Replace);
            plan.has_downtime |= *has_served && stays && !serves(simulation.store.read(), stack, &plan.name);
        }
        if simulation.obey() || has_decided {
            continue;
        }
        if moves::next_report(simulation.store.read()).is_some_and(|report| simulation.apply(vec![report])) {
            continue;
        }
        match timers.next() {
            Some(at) if simulation.waits_only_for_time() => {
                simulation.now = at;
                timers.fire(at, &mut simulation.dirty);
            }
            _ => break,
        }
    }
    for plan in plans {
        simulation.note(after, plan);
        plan.problems.extend(failure.iter().filter(|it| it.service == plan.name).map(|it| forecast(after, stack, it)));
    }
    simulation.store.view()
}

/// No task fails in a simulation, so the usual cause is a node that is down.
fn forecast(view: &View, stack: &str, failure: &Failure) -> String {
    let service = service_of(view, stack, &failure.service);
    let mut tasks = service.into_iter().flat_map(|service| view.tasks_of_service(&service.id));
    let lost = tasks.find(|task| task.is_live() && view.is_lost(task));
    match lost.and_then(|task| view.node(task.node_id.as_ref()?)) {
        Some(node) => format!("{} is down. The deploy fails unless it returns in time.", node.description.hostname),
        None => format!("A simulation of this deploy has failed: {}.", failure.reason),
    }
}

fn is_of(stack: &str, task: &Task) -> bool {
    task.service_labels.get(STACK_LABEL).is_some_and(|name| name == stack)
}

fn serves(view: &View, stack: &str, name: &str) -> bool {
    let lasting = service_of(view, stack, name).filter(|service| !view.is_scheduled(&service.spec));
    let mut tasks = lasting.into_iter().flat_map(|service| view.tasks_of_service(&service.id));
    tasks.any(|task| task.is_wanted() && task.status.state == TaskState::Running)
}

impl Simulation<'_> {
    /// Returns false if the changes are refused.
    fn apply(&mut self, changes: Vec<Change>) -> bool {
        let (index, term) = (self.store.read().index() + 1, self.store.read().term());
        let Ok(events) = self.store.apply(index, term, &Batch::new(self.now, changes)) else { return false };
        for event in &events {
            self.dirty.mark(event);
            if let Object::Task(_, Some(task)) = &event.object
                && is_of(self.stack, task)
            {
                self.changed.insert(task.id.clone());
            }
        }
        true
    }

    fn failure(&self) -> Option<Failure> {
        let stack = self.store.read().get::<Stack>(self.stack)?;
        match stack.status.rollout.as_ref().map(|rollout| &rollout.phase) {
            Some(Phase::TakingBack { failure, .. }) => Some(failure.clone()),
            _ => stack.status.ended.get(&stack.spec.wanted)?.outcome.failure().cloned(),
        }
    }

    fn skip_fetching(&mut self) {
        let view = self.store.view();
        let Some(stack) = view.get::<Stack>(self.stack) else { return };
        let mut status = stack.status.clone();
        let (revision, begun) = (stack.spec.wanted, Default::default());
        status.rollout = Some(Rollout { revision, phase: Phase::Applying, since: self.now, begun });
        self.apply(vec![view.put(stack.with_status(status))]);
    }

    /// Brings every task that has a node to its desired state. Returns whether any had another.
    fn obey(&mut self) -> bool {
        let view = self.store.view();
        let mut reports = Vec::new();
        let mut changes = crate::volumes::assumed_answers(&view);
        for task in std::mem::take(&mut self.changed).iter().filter_map(|id| view.task(id)) {
            let Some(node) = task.node_id.as_ref().and_then(|id| view.node(id)) else { continue };
            if task.is_on_probation {
                changes.push(Change::EndProbation { task_id: task.id.clone() });
            }
            let state = task.desired_state.min(TaskState::Shutdown);
            if task.status.state < TaskState::Assigned || task.status.state.is_terminal() || task.status.state >= state
            {
                continue;
            }
            if task.is_wanted() {
                let starts = self.starts.entry(task.service_name.clone()).or_default();
                starts.insert(task.id.clone(), node.description.hostname.clone());
            }
            let status = TaskStatus { state, at: self.now, ..TaskStatus::default() };
            reports.push(TaskReport { task_id: task.id.clone(), status });
        }
        changes.extend((!reports.is_empty()).then_some(Change::SetTaskStatus(reports)));
        !changes.is_empty() && self.apply(changes)
    }

    /// Whether a delay keeps the deploy from going on. A task without a node would only run into its deadline.
    fn waits_only_for_time(&self) -> bool {
        let view = self.store.read();
        let rollout = view.get::<Stack>(self.stack).and_then(|stack| stack.status.rollout.as_ref());
        let is_applying = rollout.is_some_and(|rollout| rollout.phase == Phase::Applying);
        let is_unplaced = view.waiting_tasks().any(|task| is_of(self.stack, task) && task.is_wanted());
        if !is_applying || is_unplaced {
            return false;
        }
        let rows = progress(view, self.stack, self.now);
        let gap = |name: &str| Gap::of(view, service_of(view, self.stack, name)?);
        let lacks_node = rows.iter().any(|row| row.step == Step::Starting && gap(&row.name) == Some(Gap::NoNode));
        !lacks_node && rows.iter().any(|row| matches!(row.step, Step::Waiting(_) | Step::Starting))
    }

    fn note(&mut self, before: &View, plan: &mut ServicePlan) {
        let view = self.store.read();
        let is_scheduled =
            |view: &View| service_of(view, self.stack, &plan.name).is_some_and(|found| view.is_scheduled(&found.spec));
        // Its runs come and go whatever the deploy does.
        if is_scheduled(view) && (is_scheduled(before) || service_of(before, self.stack, &plan.name).is_none()) {
            return;
        }
        plan.starts = self.starts.remove(&plan.name).unwrap_or_default().into_values().collect();
        plan.starts.sort();
        let old =
            service_of(before, self.stack, &plan.name).into_iter().flat_map(|old| before.tasks_of_service(&old.id));
        let is_stopped = |task: &Task| {
            plan.action == PlannedAction::Remove || view.task(&task.id).is_none_or(|task| !task.is_wanted())
        };
        plan.stops = old.filter(|task| task.is_live() && is_stopped(task)).map(|task| task.slot_name()).collect();
        plan.stops.sort();
        let Some(service) = service_of(view, self.stack, &plan.name) else { return };
        let tasks = view.tasks_of_service(&service.id);
        let waiting = tasks.filter(|task| task.is_wanted() && task.status.state < TaskState::Assigned);
        let reasons = BTreeSet::from_iter(waiting.map(|task| &task.status.error).filter(|error| !error.is_empty()));
        plan.problems = reasons.into_iter().cloned().collect();
        plan.problems.extend(Gap::of(view, service).map(|gap| gap.to_string()));
    }
}
