//! `Plan`, which collects the changes of one decision of the leader.
//!
//! Each change is applied to a scratch copy of the store at once, so that later steps see the effects of earlier steps.
//! A task that is created, allocated and assigned in one decision becomes a single change in the log.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use skep_model::deploys::automation::{AutomationRecord, Feature};
use skep_model::resource::{Resource, ResourceKey};
use skep_model::services::service::Service;
use skep_model::services::task::TaskState;
use skep_model::{MAX_BATCH_BYTES, MAX_CHANGES_PER_BATCH, TaskId, Timestamp};
use skep_store::{Batch, Change, Refused, Store, View};

use crate::ctx::Fault;
use crate::faults::{Isolation, Part};
use crate::timers::Timers;

/// See [`Plan::reserve`].
pub(crate) struct Place(usize);

pub(crate) struct Plan {
    scratch: Store,
    /// `None` where a change was moved or undone.
    changes: Vec<Option<Change>>,
    /// Positions in `changes` of the tasks that this plan creates.
    made: BTreeMap<TaskId, usize>,
    /// Positions in `changes` of the resources that this plan writes.
    put: BTreeMap<ResourceKey, usize>,
    now: Timestamp,
    steady_since: Timestamp,
    timers: Timers,
    isolation: Rc<Isolation>,
}

impl Plan {
    pub(crate) fn new(view: &View, now: Timestamp, steady_since: Timestamp) -> Self {
        let (scratch, changes, made) = (Store::from(view.clone()), Vec::new(), BTreeMap::new());
        Self {
            scratch,
            changes,
            made,
            put: BTreeMap::new(),
            now,
            steady_since,
            timers: Timers::default(),
            isolation: Rc::default(),
        }
    }

    pub(crate) fn isolated(self, isolation: &Rc<Isolation>) -> Self {
        Self { isolation: isolation.clone(), ..self }
    }

    /// Plans a part of the decision, unless it is left out after a panic.
    pub(crate) fn part(&mut self, part: Part, work: impl FnOnce(&mut Self)) {
        let isolation = self.isolation.clone();
        if !isolation.skips(self.view(), &part) {
            isolation.enter(part, || work(self));
        }
    }

    pub(crate) fn take_faults(&self) -> BTreeSet<Fault> {
        self.isolation.take_faults()
    }

    /// The state after all changes planned so far.
    pub(crate) fn view(&self) -> &View {
        self.scratch.read()
    }

    /// Number of changes planned so far.
    pub(crate) fn len(&self) -> usize {
        self.changes.len()
    }

    /// The changes that were planned since [`Self::len`] returned `first`.
    pub(crate) fn changes_from(&self, first: usize) -> impl Iterator<Item = &Change> {
        self.changes[first..].iter().flatten()
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.now
    }

    /// Latest time on this leader's clock at which `moment` can have been, whichever leader wrote it.
    pub(crate) fn at_the_latest(&self, moment: Timestamp) -> Timestamp {
        if moment > self.now { self.steady_since } else { moment.max(self.steady_since) }
    }

    /// See [`skep_model::clock::removal_time`].
    pub(crate) fn removal_time(&self, due: Timestamp, kept_for: Duration) -> Timestamp {
        skep_model::clock::removal_time(due, kept_for, self.steady_since)
    }

    /// Has the leader decide about the present [`Part`] again at this time.
    pub(crate) fn wake(&mut self, at: Timestamp) {
        self.timers.set(self.isolation.timer_subject(), at);
    }

    /// Whether `at` has come. If not, the leader decides again then.
    pub(crate) fn has_come(&mut self, at: Timestamp) -> bool {
        if at > self.now {
            self.wake(at);
        }
        at <= self.now
    }

    pub(crate) fn take_timers(&mut self) -> Timers {
        std::mem::take(&mut self.timers)
    }

    /// Plans a change that must be valid. If it is refused, it is left out and becomes a [`Fault`] of the decision. A
    /// caller that expects a refusal uses [`Self::try_push`].
    pub(crate) fn push(&mut self, change: Change) {
        if let Err(refused) = self.try_push(change) {
            self.isolation.note_refusal(self.view(), &refused);
        }
    }

    /// Plans the removal of an object that may still be in use, or may have been removed by this decision already.
    pub(crate) fn remove_if_possible(&mut self, removal: Change) {
        _ = self.try_push(removal);
    }

    /// Plans a change of the service's record of automation.
    pub(crate) fn edit_automation(&mut self, service: &Service, edit: impl FnOnce(&mut AutomationRecord)) {
        self.push(self.view().edit_automation(service, edit));
    }

    /// Records a decision for people.
    pub(crate) fn note(&mut self, service: &Service, feature: Feature, text: &str) {
        let now = self.now;
        self.edit_automation(service, |record| record.note(feature, now, text));
    }

    /// Plans a change, or returns why it cannot be applied.
    pub(crate) fn try_push(&mut self, change: Change) -> Result<(), Refused> {
        if let Some(change) = self.apply(change)? {
            self.record(change);
        }
        Ok(())
    }

    /// Keeps a place in the order of the changes, for one that is known only after those that follow it.
    pub(crate) fn reserve(&mut self) -> Place {
        self.changes.push(None);
        Place(self.changes.len() - 1)
    }

    /// Plans a change in a reserved place. No later change may depend on it or concern the same object.
    pub(crate) fn fill(&mut self, place: Place, change: Change) {
        match self.apply(change) {
            Ok(change) => self.changes[place.0] = change,
            Err(refused) => self.isolation.note_refusal(self.view(), &refused),
        }
    }

    /// Applies a change to the scratch store. Returns it if it has an effect.
    fn apply(&mut self, change: Change) -> Result<Option<Change>, Refused> {
        let batch = Batch::new(self.now, vec![change]);
        // The index stays the same, because versions mean nothing within a plan.
        let events = self.scratch.apply(self.view().index(), 0, &batch)?;
        Ok(batch.changes.into_iter().next().filter(|_| !events.is_empty()))
    }

    /// Plans the last changes and returns the whole decision. `changes` must be valid for the current view, and each
    /// must have an effect. They are not applied to the scratch store, since nobody reads it afterwards: that would
    /// cost as much as the real change.
    pub(crate) fn conclude(mut self, changes: Vec<Change>) -> Vec<Change> {
        debug_assert_eq!(
            self.scratch.clone().apply(self.view().index(), 0, &Batch::new(self.now, changes.clone())).err(),
            None
        );
        for change in changes {
            self.record(change);
        }
        self.changes.into_iter().flatten().collect()
    }

    /// Adds a change, or merges it into the creation of its task or an earlier change of its resource.
    fn record(&mut self, change: Change) {
        match change {
            Change::CreateTask(task) => {
                self.made.insert(task.id.clone(), self.changes.len());
                self.changes.push(Some(Change::CreateTask(task)));
            }
            Change::AllocateTask { task_id, networks } => {
                // Moved to the end: the addresses may have been freed by changes planned after the task's creation.
                match self.made.get(&task_id).and_then(|at| self.changes.get_mut(*at)).and_then(Option::take) {
                    Some(Change::CreateTask(mut task)) => {
                        task.networks = networks;
                        task.state = TaskState::Pending;
                        task.message = "pending task scheduling".into();
                        self.record(Change::CreateTask(task));
                    }
                    Some(_) | None => self.changes.push(Some(Change::AllocateTask { task_id, networks })),
                }
            }
            Change::AssignTask { task_id, node_id, generic } => match self.made_here(&task_id) {
                Some(task) => {
                    task.node_id = Some(node_id);
                    task.generic = generic;
                    task.state = TaskState::Assigned;
                    task.message = "scheduler assigned task to node".into();
                }
                None => self.changes.push(Some(Change::AssignTask { task_id, node_id, generic })),
            },
            Change::SetTaskDesired { task_id, desired_state } => match self.made_here(&task_id) {
                Some(task) => task.desired_state = task.desired_state.max(desired_state),
                None => self.changes.push(Some(Change::SetTaskDesired { task_id, desired_state })),
            },
            Change::RemoveTask { task_id } => match self.made.remove(&task_id) {
                Some(at) => {
                    self.changes.get_mut(at).map(Option::take);
                }
                None => self.changes.push(Some(Change::RemoveTask { task_id })),
            },
            // A second change of a resource would name a version that the log has not given it.
            Change::Put(resource) => match self.put.get(&resource.key()).and_then(|at| self.changes.get_mut(*at)) {
                Some(Some(Change::Put(first))) => **first = Resource { meta: first.meta, ..*resource },
                Some(_) | None => {
                    self.put.insert(resource.key(), self.changes.len());
                    self.changes.push(Some(Change::Put(resource)));
                }
            },
            other => self.changes.push(Some(other)),
        }
    }

    fn made_here(&mut self, id: &TaskId) -> Option<&mut skep_store::NewTask> {
        match self.changes.get_mut(*self.made.get(id)?) {
            Some(Some(Change::CreateTask(task))) => Some(task),
            Some(_) | None => None,
        }
    }
}

/// Splits a decision into batches that fit into log entries. Each batch is valid once those before it are applied.
/// Changes of resources that follow each other stay in one batch if they fit, because the volumes of a group change
/// together.
pub fn split(changes: Vec<Change>, at: Timestamp, term: u64) -> Vec<Batch> {
    // Leaves room for the envelope, and for what a change can gain after its size was estimated.
    const BUDGET: usize = MAX_BATCH_BYTES * 3 / 4;
    let mut batches = Vec::new();
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for change in changes {
        let size = estimate(&change);
        while !batch.is_empty() && (batch.len() == MAX_CHANGES_PER_BATCH || bytes + size > BUDGET) {
            let together = if is_about_a_resource(&change) { take_last_resources(&mut batch) } else { Vec::new() };
            batches.push(Batch::new(at, std::mem::replace(&mut batch, together)).in_term(term));
            bytes = batch.iter().map(estimate).sum();
        }
        bytes += size;
        batch.push(change);
    }
    if !batch.is_empty() {
        batches.push(Batch::new(at, batch).in_term(term));
    }
    batches
}

fn is_about_a_resource(change: &Change) -> bool {
    matches!(change, Change::Put(_) | Change::Delete { .. })
}

/// Takes the changes of resources from the end of a batch that has others, too.
fn take_last_resources(batch: &mut Vec<Change>) -> Vec<Change> {
    let last_other = batch.iter().rposition(|change| !is_about_a_resource(change));
    last_other.map_or_else(Vec::new, |position| batch.split_off(position + 1))
}

/// Estimated encoded size of a change: never much too low.
pub(crate) fn estimate(change: &Change) -> usize {
    match change {
        Change::CreateTask(task) => 512 + 160 * task.networks.len() + task.message.len(),
        Change::AssignTask { generic, .. } if generic.is_empty() => 160,
        Change::SetTaskStatus(reports) => {
            reports.iter().map(|r| 512 + r.status.error.len() + r.status.message.len()).sum()
        }
        other => Batch::new(Timestamp::ZERO, vec![other.clone()]).encode().map_or(MAX_BATCH_BYTES, |b| b.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_of_an_assignment_is_not_underestimated() {
        let id = "z".repeat(30);
        let (task_id, node_id) = (id.parse().unwrap(), id.parse().unwrap());
        let assign = Change::AssignTask { task_id, node_id, generic: Vec::new() };
        let bytes = |changes| Batch::new(Timestamp::ZERO, changes).encode().unwrap().len();
        let (one, two) = (bytes(vec![assign.clone()]), bytes(vec![assign.clone(), assign.clone()]));
        assert!(two - one <= estimate(&assign), "{one} {two}");
    }
}
