//! Invariant: a deploy keeps its promises, whichever manager leads and whichever host fails. Each deploy creates a
//! *revision* of the stack.
//!
//! - The leader writes a service only after tasks of the same revision have met the service's start conditions, such as
//!   `depends_on`.
//! - A revision runs its migration at most once, and only before its deploy has ended. A rollback runs no migration.
//! - The stack ends wholly new or wholly as before, unless the deploy's reported outcome says otherwise.
//! - The leader does not overwrite a user's edit.
//! - The leader writes exactly the services that the deploy's plan lists.
//! - Every rollout ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_model::ServiceId;
use skep_model::deploys::stack::plan::{PlannedAction, StackPlan};
use skep_model::deploys::stack::{Condition, Content, Origin, Outcome, Phase, Revision, Stack, StackStatus};
use skep_model::resource::Resource;
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_model::services::task::{Task, TaskState};
use skep_store::{Object, SlotKey};

use super::{Entry, Holds, Invariant, Settled, State, TAG};
use crate::HostId;

/// Name of the only stack.
pub(crate) const STACK: &str = "shop";

/// The plan that was made for a request. Its revision has the request's number as its author.
pub(crate) struct Promise {
    pub(crate) plan: StackPlan,
    pub(crate) is_undisturbed: bool,
}

/// A service's template.
type Template = (ServiceId, u64);

#[derive(Default)]
pub(crate) struct Stacks {
    newest_index: u64,
    /// Entries were missed, so the stack's resources must be read from a view.
    has_gap: bool,
    stack: Option<(Stack, StackStatus)>,
    revisions: BTreeMap<u64, Revision>,
    /// The highest state that each slot of a template has reached.
    reached: BTreeMap<Template, BTreeMap<SlotKey, TaskState>>,
    /// Runs of the migration that have had a task on a node.
    placed_runs: BTreeSet<Template>,
    edits: BTreeSet<String>,
    /// By the author of the revision.
    promises: BTreeMap<String, Promise>,
    /// By the number of the revision.
    done: BTreeMap<u64, Done>,
}

/// The changes during one rollout.
#[derive(Default)]
struct Done {
    written: BTreeSet<String>,
    /// Host names by service.
    starts: BTreeMap<String, Vec<String>>,
    stops: BTreeSet<String>,
}

impl Invariant for Stacks {
    fn resynced(&mut self, _host: HostId, index: u64) {
        self.has_gap |= index > self.newest_index;
    }

    fn promised(&mut self, request: u64, promise: &mut Option<Promise>) {
        self.promises.extend(promise.take().map(|promise| (request.to_string(), promise)));
    }

    fn entry(&mut self, entry: &Entry<'_>) -> Holds {
        self.newest_index = entry.index;
        if self.has_gap {
            self.catch_up(entry);
            return Ok(());
        }
        let before = self.stack.clone();
        for event in entry.events {
            if let Object::Resource(old, new) = &event.object {
                self.follow(old.as_deref(), new.as_deref());
            }
        }
        let Some((stack, status)) = self.stack.clone() else { return Ok(()) };
        self.note_progress(entry.state);
        let was_edited = before.as_ref().is_some_and(|(stack, _)| stack.is_edited);
        let earlier = before.map(|(_, status)| status).unwrap_or_default();
        let rollout = status.rollout.as_ref().or(earlier.rollout.as_ref());
        let revision = rollout.map_or(stack.wanted, |rollout| rollout.revision);
        let is_rolling_back = earlier
            .rollout
            .as_ref()
            .is_some_and(|rollout| rollout.revision == revision && matches!(rollout.phase, Phase::TakingBack { .. }));
        for event in entry.events {
            match &event.object {
                Object::Service(old, new) if old.as_ref().map(|old| &old.spec) != new.as_ref().map(|new| &new.spec) => {
                    let tag = new.as_ref().and_then(|new| new.spec.labels.get(TAG));
                    let name =
                        new.iter().chain(old).next().map(|service| service.spec.name.clone()).unwrap_or_default();
                    if tag.is_some_and(|tag| self.edits.insert(tag.clone())) || stack.is_removed {
                        continue;
                    }
                    if was_edited {
                        return Err(format!("the leader changes {name} at entry {}, after a user's edit", entry.index));
                    }
                    self.check_write(revision, is_rolling_back, new.as_deref(), entry.state)?;
                    self.done.entry(revision).or_default().written.insert(name);
                }
                Object::Task(old, Some(task)) => {
                    self.follow_task(old.as_deref(), task, revision, rollout.is_some(), entry)?
                }
                _ => {}
            }
        }
        let mut just_ended = status.ended.iter().filter(|(number, _)| !earlier.ended.contains_key(number));
        just_ended.try_for_each(|(number, ended)| self.check_end(*number, &ended.outcome, &earlier, entry.state))
    }

    fn settled(&mut self, world: &Settled) -> Holds {
        let Some(stack) = world.managers.first().and_then(|(_, view)| view.get::<Stack>(STACK)) else { return Ok(()) };
        if stack.spec.is_removed || stack.spec.is_busy(stack.status) {
            return Err(format!("{STACK} is still at {:?}, {:?}", stack.spec, stack.status.rollout));
        }
        Ok(())
    }
}

impl Stacks {
    fn catch_up(&mut self, entry: &Entry<'_>) {
        let view = entry.view;
        if view.index() != entry.index {
            return;
        }
        self.has_gap = false;
        self.stack = view.get::<Stack>(STACK).map(|stack| (stack.spec.clone(), stack.status.clone()));
        self.revisions =
            view.revisions(STACK).into_iter().map(|revision| (revision.number, revision.clone())).collect();
        let revised = self.revisions.values().flat_map(|revision| revision.content.services.values());
        let specs = revised.map(|service| &service.spec).chain(view.services().map(|service| &service.spec));
        self.edits.extend(specs.filter_map(|spec| spec.labels.get(TAG)).cloned());
        self.promises.clear();
        self.done.clear();
    }

    fn follow(&mut self, old: Option<&Resource>, new: Option<&Resource>) {
        if let Some(stack) = new.and_then(Resource::of_kind::<Stack>) {
            self.stack = Some((stack.spec.clone(), stack.status.clone()));
        } else if let Some(revision) = new.and_then(Resource::of_kind::<Revision>) {
            self.revisions.insert(revision.spec.number, revision.spec.clone());
        } else if old.and_then(Resource::of_kind::<Stack>).is_some() {
            self.stack = None;
            self.done.clear();
        }
    }

    fn note_progress(&mut self, state: &State) {
        for task in state.tasks.values() {
            let reached = match task.status.state {
                state @ (TaskState::Starting | TaskState::Running | TaskState::Complete) => state,
                _ if task.ran_since.is_some() => TaskState::Running,
                _ => continue,
            };
            let slots = self.reached.entry((task.service_id.clone(), task.spec_version)).or_default();
            if let Some(slot) = SlotKey::of(task).map(|key| slots.entry(key).or_default()) {
                *slot = reached.max(*slot);
            }
        }
    }

    fn check_write(&self, number: u64, is_rolling_back: bool, new: Option<&Service>, state: &State) -> Holds {
        let (Some(revision), Some(new)) = (self.revisions.get(&number), new) else { return Ok(()) };
        let name = &new.spec.name;
        if new.spec.mode.is_job() {
            let has_run = self.done.get(&number).is_some_and(|done| done.written.contains(name));
            if has_run || is_rolling_back || matches!(revision.origin, Origin::Rollback { .. }) {
                return Err(format!(
                    "{name} runs for revision {number} ({:?}), which needs no more run",
                    revision.origin
                ));
            }
        }
        let gates =
            revision.content.services.get(name).filter(|_| !is_rolling_back).into_iter().flat_map(|entry| &entry.gates);
        for gate in gates {
            let Some(wanted) = revision.content.services.get(&gate.service) else { continue };
            let needed = match gate.condition {
                Condition::Started => TaskState::Starting,
                Condition::Healthy => TaskState::Running,
                Condition::Completed => TaskState::Complete,
            };
            let other = state.services.values().find(|service| service.spec == wanted.spec);
            let slots = other.and_then(|other| self.reached.get(&(other.id.clone(), other.spec_version)));
            let met = slots.into_iter().flatten().filter(|(_, reached)| **reached >= needed).count();
            if (met as u64) < tasks_wanted(&wanted.spec) {
                return Err(format!(
                    "{name} is written for revision {number} before {} is {:?}",
                    gate.service, gate.condition
                ));
            }
        }
        Ok(())
    }

    fn follow_task(
        &mut self,
        old: Option<&Task>,
        task: &Task,
        number: u64,
        is_rolling_out: bool,
        entry: &Entry<'_>,
    ) -> Holds {
        let done = self.done.entry(number).or_default();
        if old.is_some_and(Task::is_live) && !task.is_wanted() && is_rolling_out {
            done.stops.insert(task.slot_name());
        }
        let newly_placed = task.node_id.as_ref().filter(|_| old.is_none_or(|old| old.node_id.is_none()));
        let Some(node) = newly_placed.and_then(|id| entry.state.nodes.get(id)) else { return Ok(()) };
        done.starts.entry(task.service_name.clone()).or_default().push(node.description.hostname.clone());
        if task.job_iteration.is_none() {
            return Ok(());
        }
        if !self.placed_runs.insert((task.service_id.clone(), task.spec_version)) {
            return Err(format!("{} gets a second task in one run, at entry {}", task.service_name, entry.index));
        }
        if !is_rolling_out {
            return Err(format!("{} starts at entry {}, after its deploy has ended", task.service_name, entry.index));
        }
        Ok(())
    }

    fn check_end(&self, number: u64, outcome: &Outcome, earlier: &StackStatus, state: &State) -> Holds {
        let nothing = Content::default();
        let content = |number| self.revisions.get(&number).map_or(&nothing, |revision| &revision.content);
        let live = || state.services.values().map(|service| &service.spec);
        let phase = earlier.rollout.as_ref().map(|rollout| &rollout.phase);
        let (expected, counts): (_, fn(&&ServiceSpec) -> bool) = match (outcome, phase) {
            (Outcome::Deployed, _) => (content(number), |_| true),
            (Outcome::TakenBack { .. }, Some(Phase::TakingBack { to, .. })) => {
                (content(*to), |spec| !spec.mode.is_job())
            }
            (Outcome::TakenBack { .. }, _) => (&nothing, |_| true),
            (Outcome::NotRestored { .. } | Outcome::Superseded | Outcome::Interrupted, _) => return Ok(()),
        };
        let expected = Vec::from_iter(expected.services.values().map(|entry| &entry.spec).filter(counts));
        let live = Vec::from_iter(live().filter(counts));
        let odd =
            expected.iter().find(|spec| !live.contains(spec)).or(live.iter().find(|spec| !expected.contains(spec)));
        if let Some(spec) = odd {
            return Err(format!("revision {number} ends as {outcome:?}, but {} is not as that says", spec.name));
        }
        if *outcome != Outcome::Deployed {
            return Ok(());
        }
        for service in state.services.values() {
            let is_ready = |task: &&Arc<Task>| {
                let goal = if service.spec.mode.is_job() { TaskState::Complete } else { TaskState::Running };
                (&task.service_id, task.spec_version, task.status.state) == (&service.id, service.spec_version, goal)
            };
            if (state.tasks.values().filter(is_ready).count() as u64) < tasks_wanted(&service.spec) {
                return Err(format!("revision {number} is deployed while {} lacks a task", service.spec.name));
            }
        }
        self.check_promise(number)
    }

    fn check_promise(&self, number: u64) -> Holds {
        let Some(promise) = self.revisions.get(&number).and_then(|revision| self.promises.get(&revision.author)) else {
            return Ok(());
        };
        let nothing = Done::default();
        let done = self.done.get(&number).unwrap_or(&nothing);
        let services = &promise.plan.services;
        let planned = services.iter().filter(|service| service.action != PlannedAction::Keep);
        let planned = BTreeSet::from_iter(planned.map(|service| service.name.clone()));
        if planned != done.written {
            return Err(format!("revision {number} was to change {planned:?}, and has changed {:?}", done.written));
        }
        if !promise.is_undisturbed {
            return Ok(());
        }
        for service in services {
            let started = done.starts.get(&service.name).map_or(0, Vec::len);
            if started != service.starts.len() {
                return Err(format!(
                    "revision {number} was to start {} on {:?}, and has started {started}",
                    service.name, service.starts
                ));
            }
        }
        let stops = BTreeSet::from_iter(services.iter().flat_map(|service| service.stops.iter().cloned()));
        if stops != done.stops {
            return Err(format!("revision {number} was to stop {stops:?}, and has stopped {:?}", done.stops));
        }
        Ok(())
    }
}

/// The tasks that a service must have at least.
fn tasks_wanted(spec: &ServiceSpec) -> u64 {
    match spec.mode {
        Mode::Replicated { replicas: count } | Mode::ReplicatedJob { total_completions: count, .. } => count,
        Mode::Global | Mode::GlobalJob => 0,
    }
}
