//! Runs a scheduled service as a job at each due time, and records how each run ends.
//!
//! A single change in the store both marks a due time as handled and starts the run. So each due time has at most one
//! run, even if the leader changes. The job's command can still execute twice, because a task is replaced when its node
//! dies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::deploys::automation::Feature;
use skep_model::deploys::automation::cron::{Cron, Overlap, Run, RunState, Timetable};
use skep_model::nodes::node::NodeState;
use skep_model::schedule::CLOCK_MARGIN;
use skep_model::services::service::{Mode, Service};
use skep_model::services::task::{Task, TaskState};
use skep_model::time::in_words;
use skep_store::{Change, SlotKey, View};

use super::{ServiceReconciler, is_over, reap};

/// Time in which hosts find a new leader, and report the runs that have ended while there was none.
const REPORTS_AWAITED: Duration = Duration::from_secs(15);

impl ServiceReconciler<'_> {
    pub(super) fn scheduled(&mut self, service: &Service, cron: &Cron) {
        if service.update_status.is_some() {
            self.plan.push(Change::SetUpdateStatus { service_id: service.id.clone(), status: None });
        }
        self.follow_schedule(service, cron);
        self.advance_run(service, cron);
        let running = self.plan.view().timetable(&service.id).and_then(Timetable::running).cloned();
        if self.start_due_run(service, cron, running.as_ref()) || self.start_requested_run(service) {
            self.advance_run(service, cron);
        }
        if let Some(next) = self.plan.view().timetable(&service.id).and_then(|timetable| timetable.next_due) {
            self.plan.has_come(next);
        }
        let job = self.plan.view().effective(service);
        self.begin_run(&job);
        reap::history(self.plan, &job);
    }

    /// Ends the run of a stopped service, and lets its due times pass.
    pub(super) fn suspend_schedule(&mut self, service: &Service) {
        let Some(timetable) = self.plan.view().timetable(&service.id).cloned() else { return };
        if let Some(run) = timetable.running() {
            self.end_run(service, run, RunState::Replaced, "a user stopped the service", None);
        }
        if timetable.next_due.is_some_and(|due| self.plan.has_come(due)) {
            let now = self.plan.now();
            self.edit_timetable(service, |timetable| cover(timetable, now));
        }
    }

    /// Removes the runs of a service that has lost its schedule.
    pub(super) fn forget_schedule(&mut self, service: &Service) {
        if self.plan.view().timetable(&service.id).is_some() {
            let tasks = Vec::from_iter(self.plan.view().tasks_of_service(&service.id).cloned());
            tasks.iter().for_each(|task| self.desire(&task.id, TaskState::Remove));
            self.plan.edit_automation(service, |record| record.timetable = None);
        }
    }

    fn edit_timetable(&mut self, service: &Service, edit: impl FnOnce(&mut Timetable)) {
        self.plan.edit_automation(service, |record| edit(record.timetable.get_or_insert_default()));
    }

    /// Counts from now if the schedule is new, or if the stored time comes from a wrong clock.
    pub(super) fn follow_schedule(&mut self, service: &Service, cron: &Cron) {
        let now = self.plan.now();
        let stored = self.plan.view().timetable(&service.id);
        let ahead = stored.map(|timetable| timetable.covered_until.since(now)).filter(|ahead| *ahead > CLOCK_MARGIN);
        if ahead.is_none() && stored.is_some_and(|timetable| timetable.schedule == cron.schedule) {
            return;
        }
        self.edit_timetable(service, |timetable| {
            timetable.schedule.clone_from(&cron.schedule);
            timetable.was_reset |= ahead.is_some();
            cover(timetable, now);
        });
        if let Some(ahead) = ahead.map(in_words) {
            let text =
                format!("The last due time was {ahead} ahead of the leader's clock. The schedule counts from now.");
            self.plan.note(service, Feature::Schedule, &text);
        }
    }

    /// Deals with the latest due time. `running` is the run that is in its way. Returns whether a run has started.
    pub(super) fn start_due_run(&mut self, service: &Service, cron: &Cron, running: Option<&Run>) -> bool {
        let (view, now) = (self.plan.view().clone(), self.plan.now());
        let (Some(timetable), Some(schedule)) = (view.timetable(&service.id), &cron.schedule) else { return false };
        let Some(first) = timetable.next_due.filter(|first| *first <= now) else { return false };
        if view.is_passive() {
            self.edit_timetable(service, |timetable| cover(timetable, now));
            self.plan.note(
                service,
                Feature::Schedule,
                "A due time was left out, because the swarm is a rehearsal or is being restored.",
            );
            return false;
        }
        // While due times wait for a run, each is missed at its own deadline, so that a run that hangs is noticed.
        let is_waiting = cron.overlap == Overlap::Wait && running.is_some();
        let until = if is_waiting { now.minus(cron.deadline) } else { now };
        let due = schedule.latest_between(timetable.covered_until, until).unwrap_or(first);
        // This happens after a wrong clock has reset the schedule.
        if timetable.runs.iter().any(|run| run.due == Some(due) && run.iteration.is_some()) {
            self.edit_timetable(service, |timetable| cover(timetable, due));
            return false;
        }
        let deadline = due.plus(cron.deadline);
        let (state, reason) = match (running, cron.overlap) {
            _ if deadline <= now => {
                (RunState::Missed, format!("it could not start within {}", in_words(cron.deadline)))
            }
            (None, _) => (RunState::Running, String::new()),
            (Some(_), Overlap::Wait) => {
                self.plan.wake(deadline);
                return false;
            }
            (Some(last), Overlap::Skip) if self.may_have_ended_unseen(last) => return false,
            (Some(last), Overlap::Skip) => (RunState::Skipped, format!("run {} had not ended", last.number)),
            (Some(last), Overlap::Replace) => {
                let task = tasks_of(&view, service, last).pop();
                self.end_run(service, last, RunState::Replaced, "the next run was due", task.as_deref());
                (RunState::Running, String::new())
            }
        };
        if first < due {
            let text = format!("The due times from {first} to {due} have passed together, and count as one.");
            self.plan.note(service, Feature::Schedule, &text);
        }
        self.add_run(service, Run { number: timetable.next_number(), due: Some(due), state, reason, ..Run::default() });
        state == RunState::Running
    }

    fn may_have_ended_unseen(&mut self, run: &Run) -> bool {
        let watched_since = self.plan.at_the_latest(run.started_at);
        watched_since != run.started_at && !self.plan.has_come(watched_since.plus(REPORTS_AWAITED))
    }

    /// Returns whether a run has started. A request waits for the end of the last run.
    pub(super) fn start_requested_run(&mut self, service: &Service) -> bool {
        let is_due = |timetable: &&Timetable| timetable.is_requested && timetable.running().is_none();
        let Some(timetable) = self.plan.view().timetable(&service.id).filter(is_due) else { return false };
        self.add_run(service, Run { number: timetable.next_number(), ..Run::default() });
        true
    }

    fn add_run(&mut self, service: &Service, mut run: Run) {
        let occasion = run.due.map_or_else(|| "on request".to_owned(), |due| format!("due at {due}"));
        run.started_at = self.plan.now();
        let text = if run.state == RunState::Running {
            // The log's index is above every iteration that the service has had, also as an ordinary job.
            run.iteration = Some(self.plan.view().index());
            format!("Run {}, {occasion}, started.", run.number)
        } else {
            format!("Run {}, {occasion}, was {}: {}.", run.number, run.state.as_str(), run.reason)
        };
        self.edit_timetable(service, |timetable| {
            run.due.into_iter().for_each(|due| cover(timetable, due));
            timetable.is_requested &= run.iteration.is_none();
            timetable.add(run);
        });
        self.plan.note(service, Feature::Schedule, &text);
    }

    /// Makes the tasks of the run that is under way, and ends the run when they have.
    fn advance_run(&mut self, service: &Service, cron: &Cron) {
        let Some(mut run) = self.plan.view().timetable(&service.id).and_then(Timetable::running).cloned() else {
            return;
        };
        let job = self.plan.view().effective(service);
        // Another leader's clock may have been behind, so a new leader allows the whole time again.
        let started_at = self.plan.at_the_latest(run.started_at);
        let is_unfinished = tasks_of(self.plan.view(), service, &run).iter().any(|task| task.is_live());
        if let Some(timeout) =
            cron.timeout.filter(|timeout| self.plan.has_come(started_at.plus(*timeout)) && is_unfinished)
        {
            run.reason = format!("it was stopped after its timeout of {}", in_words(timeout));
            self.store_run(service, &run);
        }
        if run.is_timed_out() {
            tasks_of(self.plan.view(), service, &run)
                .iter()
                .for_each(|task| self.desire(&task.id, TaskState::Shutdown));
        } else {
            // A global task would wait for its node, and all later runs with it.
            for task in tasks_of(self.plan.view(), service, &run) {
                if task.slot.is_none() && task.is_live() && self.plan.view().is_lost(&task) {
                    self.desire(&task.id, TaskState::Shutdown);
                }
            }
            self.fill_slots(&job);
            self.start_due(&job);
        }

        let view = self.plan.view();
        let tasks = tasks_of(view, service, &run);
        let is_complete = |task: &Task| task.status.state == TaskState::Complete;
        let is_open = |task: &Arc<Task>| (task.is_wanted() && !is_complete(task)) || !is_over(view, task);
        // A new leader gives no task to a node before it has heard from it.
        let awaits_node =
            job.spec.mode == Mode::GlobalJob && view.nodes().any(|node| node.status.state == NodeState::Unknown);
        if tasks.iter().any(is_open) || awaits_node {
            return;
        }
        let completed =
            BTreeSet::from_iter(tasks.iter().filter(|task| is_complete(task)).map(|task| SlotKey::of(task)));
        let failed = tasks.iter().rfind(|task| !completed.contains(&SlotKey::of(task)));
        let reason = match failed {
            _ if run.is_timed_out() => &run.reason,
            None if tasks.is_empty() => "no node could run it",
            None => "",
            Some(task) if task.status.error.is_empty() => "a task was stopped or lost its node",
            Some(task) => &task.status.error,
        };
        let state = if reason.is_empty() { RunState::Succeeded } else { RunState::Failed };
        let telling = failed.or_else(|| tasks.iter().rfind(|task| is_complete(task)));
        self.end_run(service, &run, state, reason, telling.map(Arc::as_ref));
    }

    pub(super) fn end_run(&mut self, service: &Service, run: &Run, state: RunState, reason: &str, task: Option<&Task>) {
        let now = self.plan.now();
        let node = task.and_then(|task| self.plan.view().node(task.node_id.as_ref()?));
        let has_exited = |task: &&Task| (TaskState::Complete..=TaskState::Failed).contains(&task.status.state);
        let ended = Run {
            ended_at: Some(now),
            state,
            reason: format!("{reason:.300}"),
            task: task.map(|task| task.id.clone()),
            node: node.map_or_else(String::new, |node| node.description.hostname.clone()),
            exit_code: task.filter(has_exited).and_then(|task| Some(task.status.container.as_ref()?.exit_code)),
            ..run.clone()
        };
        self.store_run(service, &ended);
        let (number, took) = (run.number, run.duration_until(now));
        let text = match state {
            RunState::Succeeded => format!("Run {number} succeeded after {took}."),
            RunState::Replaced => format!("Run {number} was stopped after {took}: {reason}."),
            _ => format!("Run {number} failed after {took}: {reason}."),
        };
        self.plan.note(service, Feature::Schedule, &text);
    }

    fn store_run(&mut self, service: &Service, run: &Run) {
        self.edit_timetable(service, |timetable| {
            timetable
                .runs
                .iter_mut()
                .filter(|stored| stored.number == run.number)
                .for_each(|stored| stored.clone_from(run));
            if run.state == RunState::Succeeded {
                timetable.last_success = run.ended_at;
                timetable.was_reset = false;
            }
        });
    }
}

fn cover(timetable: &mut Timetable, until: Timestamp) {
    timetable.covered_until = until;
    timetable.next_due = timetable.schedule.as_ref().and_then(|schedule| schedule.next_after(until));
}

/// The oldest comes first.
fn tasks_of(view: &View, service: &Service, run: &Run) -> Vec<Arc<Task>> {
    let own = view.tasks_of_service(&service.id).filter(|task| task.job_iteration == run.iteration);
    let mut tasks = Vec::from_iter(own.cloned());
    tasks.sort_by_key(|task| task.meta.created_at);
    tasks
}
