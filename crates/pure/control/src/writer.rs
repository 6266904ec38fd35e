//! Decides which batch of changes the leader writes to the Raft log next. The nodes' reports come first, then the
//! decisions of [`tick()`](crate::tick()), the leader's reconciliation pass.
//!
//! One batch is written at a time. Meanwhile the input for the next batch is collected, so batching needs no timer.
//!
//! This module does no I/O. Its caller, the daemon or the simulator, passes in the nodes' reports, the store's events
//! and the result of each write. The caller also carries out each [`Step`]: it writes a batch, or waits.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use skep_model::data::volume::HostVolumes;
use skep_model::routing::load::LoadReport;
use skep_model::services::task::TaskState;
use skep_model::services::task_end::LOST_WITH_HOST;
use skep_model::worker::assignment::TaskReport;
use skep_model::worker::images::HostImages;
use skep_model::{MAX_CHANGES_PER_BATCH, NodeId, Timestamp};
use skep_store::{Batch, Change, Event, Format, View};

use crate::automation::Loads;
use crate::ctx::Ctx;
use crate::ctx::Fault;
use crate::large_swarm::is_large;
use crate::masks::{mask_jobs, mask_status};
use crate::plan::split;
use crate::reconcile_queue::{PERIOD, ReconcileQueue};
use crate::stacks::images;
use crate::tick::tick_isolated;
use crate::volumes;

/// In a swarm with more services, the periodic check of everything would be most of an idle leader's work.
const MANY_SERVICES: usize = 100;
/// Longest time between two such checks in such a swarm while nothing changes.
const LONGEST_PERIOD: Duration = Duration::from_mins(2);

/// Input from sessions for the log. `T` identifies who waits for the changes of a new session.
#[derive(Clone, Debug)]
pub enum Input<T> {
    Changes(Vec<Change>),
    Opened(Vec<Change>, T),
    Reports(Vec<TaskReport>),
    Volumes(NodeId, Box<HostVolumes>),
    Images(NodeId, Box<HostImages>),
    Load(NodeId, LoadReport),
}

#[derive(Debug)]
pub enum Step {
    /// Write this batch, then report the result to [`Writer::wrote`].
    Write(Batch),
    /// Nothing is due for this long. Then call [`Writer::due`].
    Wait(Duration),
}

/// Consequences of a write.
#[derive(Debug)]
pub struct Written<T> {
    /// Waiting sessions whose changes are in the log now, or were refused for good.
    pub done: Vec<T>,
    /// Time to wait before the next step. Longer than zero if decisions were refused repeatedly.
    pub pause: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Changes of several sessions.
    Together,
    /// One of these changes, written on its own because the batch of all was refused.
    Alone,
    Reports,
    Decision,
}

pub struct Writer<T> {
    term: u64,
    reconcile: ReconcileQueue,
    inbox: Vec<Input<T>>,
    reports: Vec<TaskReport>,
    /// The latest report of each host that is not in the log yet. Before the conversion none can be written.
    volumes: BTreeMap<NodeId, Box<HostVolumes>>,
    /// Reports that were written without the fields of a newer state format. They are written again in that format.
    abridged: BTreeMap<NodeId, Box<HostVolumes>>,
    images: BTreeMap<NodeId, Box<HostImages>>,
    loads: Loads,
    /// True if a wait has run to its end since the last step.
    has_rested: bool,
    /// True if the last batch was part of a decision.
    wrote_decision: bool,
    /// Time of the last decision about everything.
    checked_at: Timestamp,
    /// Index of the view that it was made on.
    checked_index: u64,
    /// State format of that view. A new one brings new rules, and no event tells of it.
    checked_format: Format,
    queue: VecDeque<(Kind, Batch)>,
    in_flight: Option<(Kind, Vec<Change>)>,
    /// Sessions whose changes are in the queue or being written.
    waiting: Vec<T>,
    /// Those that [`Self::take_faults`] has not returned yet.
    faults: Vec<Fault>,
    /// True if a decision has had a fault, and none about everything has passed since.
    has_faults: bool,
}

impl<T> Writer<T> {
    /// For a new leader, which decides about everything.
    pub fn new(term: u64) -> Self {
        let (inbox, queue, waiting) = (Vec::new(), VecDeque::new(), Vec::new());
        Self {
            term,
            reconcile: ReconcileQueue::new(),
            inbox,
            reports: Vec::new(),
            volumes: BTreeMap::new(),
            abridged: BTreeMap::new(),
            images: BTreeMap::new(),
            loads: Loads::default(),
            has_rested: false,
            wrote_decision: false,
            checked_at: Timestamp::ZERO,
            checked_index: 0,
            checked_format: Format::default(),
            queue,
            in_flight: None,
            waiting,
            faults: Vec::new(),
            has_faults: false,
        }
    }

    pub fn input(&mut self, input: Input<T>) {
        self.inbox.push(input);
    }

    /// Records that the state changed.
    pub fn note(&mut self, events: &[Event]) {
        self.reconcile.mark(events);
    }

    /// Records that anything in the state may have changed.
    pub fn note_all(&mut self) {
        self.reconcile.mark_all();
    }

    /// Records that the time of a [`Step::Wait`] has passed.
    pub fn due(&mut self) {
        self.has_rested = true;
    }

    /// Returns the bugs that decisions have met since the last call.
    pub fn take_faults(&mut self) -> Vec<Fault> {
        self.faults.drain(..).chain(self.loads.faults.drain(..)).collect()
    }

    /// Whether something is left undecided: for a fault, or because the log has refused the last decision.
    pub fn is_behind(&self) -> bool {
        self.has_faults || self.reconcile.was_refused()
    }

    /// Returns the next step; `None` while a batch is being written.
    pub fn next(&mut self, view: &View, ctx: &mut Ctx) -> Option<Step> {
        if self.in_flight.is_some() {
            return None;
        }
        if self.queue.is_empty() {
            self.gather(view, ctx);
        } else if self.wrote_decision && is_large(view) {
            // A decision about all tasks takes many seconds to write, and a new node waits only four for its session.
            self.put_sessions_first(ctx.now);
        }
        self.reconcile.is_large = is_large(view);
        self.reconcile.resolve(view);
        let is_overdue = ctx.now < self.checked_at || ctx.now.since(self.checked_at) >= LONGEST_PERIOD;
        // The reports of load end every wait early.
        let is_idle = std::mem::take(&mut self.has_rested) || self.loads.is_measuring();
        let is_due = is_idle && ctx.now.since(self.checked_at) >= PERIOD;
        let is_large_and_unchanged =
            || view.index() == self.checked_index && view.services().nth(MANY_SERVICES).is_some();
        if is_overdue || view.format() != self.checked_format || (is_due && !is_large_and_unchanged()) {
            self.reconcile.mark_all();
        }
        if self.queue.is_empty()
            && let Some(dirty) = self.reconcile.take(ctx.now)
        {
            if dirty.everything {
                self.checked_at = ctx.now;
                self.checked_index = view.index();
                self.checked_format = view.format();
            }
            let decision = tick_isolated(view, &dirty, ctx);
            // A decision about a part says nothing about the faults of the rest.
            self.has_faults = !decision.faults.is_empty() || (self.has_faults && !dirty.everything);
            self.faults.extend(decision.faults.iter().cloned());
            if decision.changes.is_empty() {
                self.reconcile.accepted();
            }
            self.reconcile.decided(&decision, &dirty);
            let batches = split(decision.changes, ctx.now, self.term).into_iter();
            self.queue.extend(batches.map(|batch| (Kind::Decision, batch)));
        }
        let Some((kind, batch)) = self.queue.pop_front() else { return Some(Step::Wait(self.reconcile.rest(ctx.now))) };
        debug_assert_eq!(batch.guard.term, Some(self.term), "a leader's batch names its term");
        // Only needed if the changes may have to be written one by one.
        let changes = if kind == Kind::Together { batch.changes.clone() } else { Vec::new() };
        self.in_flight = Some((kind, changes));
        self.wrote_decision = kind == Kind::Decision;
        Some(Step::Write(batch))
    }

    /// Empties the inbox. The changes of sessions go to the front of the queue, and reports are kept for later.
    fn put_sessions_first(&mut self, now: Timestamp) {
        let mut changes = Vec::new();
        for input in self.inbox.drain(..) {
            match input {
                Input::Changes(more) => changes.extend(more),
                Input::Opened(more, waits) => {
                    changes.extend(more);
                    self.waiting.push(waits);
                }
                Input::Reports(more) => self.reports.extend(more),
                Input::Volumes(node, volumes) => drop(self.volumes.insert(node, volumes)),
                Input::Load(node, report) => self.loads.report(node, report),
                Input::Images(node, report) => drop(self.images.insert(node, report)),
            }
        }
        for batch in split(changes, now, self.term).into_iter().rev() {
            self.queue.push_front((Kind::Together, batch));
        }
    }

    fn take_volume_reports(&mut self, view: &View) -> BTreeMap<NodeId, Box<HostVolumes>> {
        let new = std::mem::take(&mut self.volumes);
        if view.format() < Format::THIRD {
            self.abridged.extend(new.clone());
            return new;
        }
        std::mem::take(&mut self.abridged).into_iter().chain(new).collect()
    }

    fn gather(&mut self, view: &View, ctx: &Ctx) {
        self.put_sessions_first(ctx.now);
        let mut reports = std::mem::take(&mut self.reports);
        if view.is_converted() {
            let mut reported = self.take_volume_reports(view);
            reported.iter_mut().for_each(|(node, volumes)| mask_jobs(view, node, volumes));
            let changes =
                reported.into_iter().filter_map(|(node, volumes)| volumes::record_report(view, &node, *volumes));
            let reported = std::mem::take(&mut self.images).into_iter();
            let changes =
                changes.chain(reported.filter_map(|(node, report)| images::record_report(view, &node, *report)));
            let batches = split(changes.collect(), ctx.now, self.term).into_iter();
            self.queue.extend(batches.map(|batch| (Kind::Together, batch)));
        }
        let measured = split(self.loads.decide(view, ctx), ctx.now, self.term).into_iter();
        self.queue.extend(measured.map(|batch| (Kind::Together, batch)));
        // A manager of an older release cannot store the port, and the report must not wait for its upgrade.
        for report in reports.iter_mut().filter(|_| !view.is_converted()) {
            report.status.container.iter_mut().for_each(|container| container.exposed_port = None);
        }
        if view.format() < Format::FIFTH {
            let containers = reports.iter_mut().filter_map(|report| report.status.container.as_mut());
            containers.for_each(|container| container.unpublished_image = None);
        }
        if view.format() < Format::FOURTH {
            let containers = reports.iter_mut().filter_map(|report| report.status.container.as_mut());
            containers.for_each(|container| container.hidden_files.clear());
        }
        if view.format() < Format::THIRD {
            let containers = reports.iter_mut().filter_map(|report| report.status.container.as_mut());
            containers.for_each(|container| container.anonymous_volumes.clear());
            reports.iter_mut().for_each(|report| report.status.check = None);
            reports.iter_mut().filter_map(|report| report.status.pod.as_mut()).for_each(|pod| pod.drop_details());
        }
        reports.iter_mut().for_each(|report| excuse_if_given_up(view, report));
        reports.iter_mut().for_each(|report| mask_status(view, report));
        drop_repeated(view, &mut reports);
        let parts = reports.chunks(reports_per_change(&reports)).map(|part| Change::SetTaskStatus(part.to_vec()));
        self.queue.extend(split(parts.collect(), ctx.now, self.term).into_iter().map(|batch| (Kind::Reports, batch)));
    }

    /// Records whether the batch of the last [`Step::Write`] was applied or refused.
    pub fn wrote(&mut self, applied: bool, now: Timestamp) -> Written<T> {
        let mut written = Written { done: Vec::new(), pause: Duration::ZERO };
        let Some((kind, changes)) = self.in_flight.take() else { return written };
        match (kind, applied) {
            // One of the nodes may have been removed meanwhile. Its refused change must not prevent the others.
            (Kind::Together, false) => {
                for change in changes.into_iter().rev() {
                    let batch = Batch::new(now, vec![change]).in_term(self.term);
                    self.queue.push_front((Kind::Alone, batch));
                }
            }
            (Kind::Decision, false) => {
                // The remaining batches may depend on the refused one.
                self.queue.clear();
                written.pause = self.reconcile.refused();
            }
            (Kind::Decision, true) if self.queue.is_empty() => self.reconcile.accepted(),
            (Kind::Together | Kind::Alone | Kind::Reports | Kind::Decision, _) => {}
        }
        if !self.queue.iter().any(|(kind, _)| matches!(kind, Kind::Alone | Kind::Together)) {
            written.done = std::mem::take(&mut self.waiting);
        }
        written
    }
}

/// A host that boots reports its old tasks as failed, before it learns that the leader has given them up. They count as
/// shut down, as if it had known. Otherwise a host's return would look like a crash loop, and roll a good deploy back.
fn excuse_if_given_up(view: &View, TaskReport { task_id, status }: &mut TaskReport) {
    let ended_with_host = status.state == TaskState::Failed
        && status.container.as_ref().is_some_and(|container| container.exit_code == LOST_WITH_HOST);
    if ended_with_host && view.task(task_id).is_some_and(|task| !task.is_wanted() && !task.status.state.is_failure()) {
        status.state = TaskState::Shutdown;
        status.message = "shutdown".to_owned();
        status.error.clear();
    }
}

/// Removes the reports that the log has already. Every new session repeats those of all its tasks.
fn drop_repeated(view: &View, reports: &mut Vec<TaskReport>) {
    let mut changed = BTreeSet::new();
    reports.retain(|report| {
        if view.task(&report.task_id).is_none_or(|task| task.status != report.status) {
            changed.insert(report.task_id.clone());
        }
        changed.contains(&report.task_id)
    });
}

/// A change must fit into one batch, and a pod's termination messages can make its report 24 KiB long.
fn reports_per_change(reports: &[TaskReport]) -> usize {
    const WITH_MESSAGES: usize = 20;
    let containers = reports.iter().flat_map(|report| &report.status.pod).flat_map(|pod| &pod.containers);
    let has_messages = containers.flat_map(|container| &container.last_end).any(|end| !end.message.is_empty());
    if has_messages { WITH_MESSAGES } else { MAX_CHANGES_PER_BATCH }
}

#[cfg(test)]
mod tests {
    use skep_model::services::task::TaskStatus;
    use skep_model::{MAX_BATCH_BYTES, TaskId};
    use skep_store::Store;

    use super::*;
    use crate::ctx::SeededIds;
    use crate::large_swarm::MAX_SMALL;
    use crate::tests::{World, replicas};

    fn remove(task: &str) -> Change {
        Change::RemoveTask { task_id: task.parse().unwrap() }
    }

    /// Returns the changes of each write up to the next wait, and the sessions that need not wait any more. `refuse`
    /// selects the batches to refuse.
    fn writes(
        writer: &mut Writer<&'static str>,
        refuse: impl Fn(&Batch) -> bool,
    ) -> (Vec<Vec<Change>>, Vec<&'static str>) {
        let store = Store::new();
        let mut ids = SeededIds(1);
        let mut ctx = Ctx { now: Timestamp::from_secs(9), steady_since: Timestamp::ZERO, ids: &mut ids };
        let (mut batches, mut done) = (Vec::new(), Vec::new());
        while let Some(Step::Write(batch)) = writer.next(store.read(), &mut ctx) {
            assert!(writer.next(store.read(), &mut ctx).is_none(), "one batch at a time");
            let refused = refuse(&batch);
            batches.push(batch.changes);
            done.extend(writer.wrote(!refused, Timestamp::from_secs(9)).done);
        }
        (batches, done)
    }

    #[test]
    fn changes_of_all_sessions_are_one_batch_and_reports_follow() {
        let mut writer = Writer::new(3);
        writer.input(Input::Reports(vec![]));
        writer.input(Input::Changes(vec![remove("a")]));
        writer.input(Input::Opened(vec![remove("b")], "b's session"));
        assert_eq!(writes(&mut writer, |_| false), (vec![vec![remove("a"), remove("b")]], vec!["b's session"]));
    }

    #[test]
    fn the_reports_of_thousands_of_nodes_are_split_into_entries_that_the_log_takes() {
        let mut writer = Writer::new(3);
        let status = TaskStatus { message: "x".repeat(500), ..TaskStatus::default() };
        for number in 0..5000 {
            let report = TaskReport { task_id: TaskId::from_bits(number), status: status.clone() };
            writer.input(Input::Reports(vec![report]));
        }
        let (batches, _) = writes(&mut writer, |batch| {
            assert!(batch.encode().unwrap().len() <= MAX_BATCH_BYTES);
            false
        });
        let count = |change: &Change| if let Change::SetTaskStatus(reports) = change { reports.len() } else { 0 };
        assert_eq!(batches.iter().flatten().map(count).sum::<usize>(), 5000);
    }

    #[test]
    fn new_sessions_and_a_long_decision_take_turns_in_a_large_swarm() {
        let mut world = World::new(1);
        (2..=MAX_SMALL + 1).for_each(|number| world.join(&format!("n{number}")));
        world.create("web", |spec| replicas(spec, 2 * MAX_CHANGES_PER_BATCH as u64));
        let mut ctx = Ctx { now: world.now, steady_since: Timestamp::ZERO, ids: &mut SeededIds(1) };
        let mut writer = Writer::new(3);
        let answered = ["a", "b", "c", "d"].map(|session| {
            assert!(matches!(writer.next(world.view(), &mut ctx), Some(Step::Write(_))));
            writer.input(Input::Opened(vec![remove(session)], session));
            writer.wrote(true, world.now).done.concat()
        });
        assert_eq!(answered, ["", "a", "", "bc"]);
    }

    #[test]
    fn one_refused_change_takes_no_other_along() {
        let mut writer = Writer::new(3);
        writer.input(Input::Changes(vec![remove("a"), remove("b")]));
        writer.input(Input::Opened(vec![remove("c")], "c's session"));
        let (batches, done) = writes(&mut writer, |batch| batch.changes.contains(&remove("b")));
        let together = vec![remove("a"), remove("b"), remove("c")];
        assert_eq!(batches, [together, vec![remove("a")], vec![remove("b")], vec![remove("c")]]);
        assert_eq!(done, ["c's session"], "once, after the last");
    }
}
