//! Runs a Kubernetes Job, or the runs of a `CronJob`.
//!
//! While a job runs, its successes and failures are counted from its tasks. These tasks therefore stay in the store,
//! even if a user deletes their pods. When the job has ended, the counts are kept in the job's stored record.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skep_model::deploys::automation::Feature;
use skep_model::deploys::automation::cron::{Cron, Run, RunState};
use skep_model::kubernetes::workload::{FailureEffect, JobOutcome, JobRecord, JobRules};
use skep_model::services::lifecycle::ContainerRole;
use skep_model::services::pod_status::{ContainerPhase, ContainerReport};
use skep_model::services::service::{Mode, Service};
use skep_model::services::task::{Task, TaskState};
use skep_store::{SlotKey, View};

use super::failures;
use crate::census::is_released;
use crate::orchestrate::{ServiceReconciler, TaskStart, is_over, reap};
use crate::pod_quotas;

/// Delay after a failure. It doubles with each further one in a row.
const FIRST_BACKOFF: Duration = Duration::from_secs(10);
const LONGEST_BACKOFF: Duration = Duration::from_mins(6);
/// Further due times are skipped while so many runs are under way.
const MAX_OVERLAPPING_RUNS: usize = 10;
/// Time after which a run that waits for a quota looks again.
const QUOTA_PAUSE: Duration = Duration::from_secs(5);

impl ServiceReconciler<'_> {
    pub(super) fn jobs(&mut self, service: &Service, rules: &JobRules) {
        self.stop_displaced(service);
        match self.plan.view().policy::<Cron>(&service.spec) {
            Some(cron) => self.scheduled_jobs(service, rules, &cron),
            None => _ = self.advance_job(service, rules, 0),
        }
        self.start_due(service);

        let jobs = self.progress(service).jobs;
        let job_of = |task: &Task| jobs.iter().find(|job| Some(job.iteration) == task.job_iteration);
        for task in self.members(service).iter().filter(|task| job_of(task).is_none()) {
            self.desire(&task.id, TaskState::Remove);
        }
        let mut tasks = self.members(service);
        tasks.retain(|task| {
            !task.status.state.ended_by_itself() || job_of(task).is_none_or(|job| job.outcome.is_some())
        });
        reap::stopped(self.plan, service, &tasks);
        let mut released = self.tasks(service);
        released.retain(|task| is_released(self.plan.view(), task));
        self.remove_stopped(service, &released);
    }

    fn scheduled_jobs(&mut self, service: &Service, rules: &JobRules, cron: &Cron) {
        self.follow_schedule(service, cron);
        self.advance_runs(service, rules);
        let running = running_runs(self.plan.view(), service);
        let obstacle = running.last().filter(|_| !rules.may_overlap || running.len() >= MAX_OVERLAPPING_RUNS);
        if self.start_due_run(service, cron, obstacle) || self.start_requested_run(service) {
            self.advance_runs(service, rules);
        }
        if let Some(next) = self.plan.view().timetable(&service.id).and_then(|timetable| timetable.next_due) {
            self.plan.has_come(next);
        }
        self.forget_old_runs(service, rules);
    }

    fn advance_runs(&mut self, service: &Service, rules: &JobRules) {
        for run in running_runs(self.plan.view(), service) {
            let Some(iteration) = run.iteration else { continue };
            let job = self.advance_job(service, rules, iteration);
            if let Some(outcome) = job.outcome.filter(|_| job.ended_at.is_some()) {
                let state = if outcome == JobOutcome::Complete { RunState::Succeeded } else { RunState::Failed };
                let last = self.tasks_of_job(service, iteration).pop();
                self.end_run(service, &run, state, outcome.reason(), last.as_deref());
            }
        }
    }

    /// Drops the records of replaced and deleted runs, and of those beyond the limits of the history.
    fn forget_old_runs(&mut self, service: &Service, rules: &JobRules) {
        let running = running_runs(self.plan.view(), service);
        let mut kept: Vec<JobRecord> = Vec::new();
        let has_succeeded = |job: &JobRecord| job.outcome == Some(JobOutcome::Complete);
        for job in self.progress(service).jobs.into_iter().rev() {
            let is_kept = match job.ended_at {
                None => running.iter().any(|run| run.iteration == Some(job.iteration)),
                Some(_) if job.outcome == Some(JobOutcome::Deleted) => false,
                Some(end) => {
                    let is_alike =
                        |newer: &&JobRecord| newer.ended_at.is_some() && has_succeeded(newer) == has_succeeded(&job);
                    let limit = if has_succeeded(&job) { rules.kept_successes } else { rules.kept_failures };
                    (kept.iter().filter(is_alike).count() as u64) < limit
                        && rules
                            .time_to_live
                            .is_none_or(|time| !self.plan.has_come(self.plan.removal_time(end.plus(time), time)))
                }
            };
            kept.extend(is_kept.then_some(job));
        }
        kept.reverse();
        self.edit_progress(service, |progress| progress.jobs = kept);
    }

    /// Makes and stops the pods of one job. Returns its new record.
    fn advance_job(&mut self, service: &Service, rules: &JobRules, iteration: u64) -> JobRecord {
        let stored = self.progress(service).jobs.into_iter().find(|job| job.iteration == iteration);
        let mut job = stored.unwrap_or(JobRecord { iteration, ..JobRecord::default() });
        let tasks = self.tasks_of_job(service, iteration);
        if job.outcome.is_none() {
            self.judge_job(service, rules, &mut job, &tasks);
        }
        let is_at_rest = tasks.iter().all(|task| is_over(self.plan.view(), task));
        if job.outcome.is_some() && is_at_rest {
            job.ended_at.get_or_insert(self.plan.now());
        }
        self.edit_progress(service, |progress| match progress.jobs.iter_mut().find(|job| job.iteration == iteration) {
            Some(stored) => *stored = job,
            None => progress.jobs.push(job),
        });

        for task in tasks.iter().filter(|task| !is_complete(task)) {
            if job.outcome.is_some() || task.status.state.is_terminal() {
                self.stop(task);
            }
        }
        if job.outcome.is_none() {
            self.staff_job(service, rules, &job, &tasks);
        }
        job
    }

    /// The oldest comes first.
    fn tasks_of_job(&self, service: &Service, iteration: u64) -> Vec<Arc<Task>> {
        let mut tasks = self.members(service);
        tasks.retain(|task| task.job_iteration == Some(iteration));
        tasks.sort_by_key(|task| task.meta.created_at);
        tasks
    }

    fn judge_job(&mut self, service: &Service, rules: &JobRules, job: &mut JobRecord, tasks: &[Arc<Task>]) {
        let live = Vec::from_iter(tasks.iter().filter(|task| task.is_live()));
        job.started_at = (!rules.is_suspended).then(|| job.started_at.unwrap_or(self.plan.now()));
        job.succeeded =
            BTreeSet::from_iter(tasks.iter().filter(|task| is_complete(task)).map(|task| task.slot)).len() as u64;
        let failed = tasks.iter().filter(|task| has_failed(self.plan.view(), task));
        let effects = Vec::from_iter(failed.map(|task| failures::effect(service, task)));
        job.failed = effects.iter().filter(|effect| **effect != FailureEffect::Ignore).count() as u64;
        let restarts_in_place: u64 = live.iter().map(|task| failed_runs(task)).sum();

        let (_, completions) = size(service);
        let is_done =
            if rules.is_work_queue { job.succeeded > 0 && live.is_empty() } else { job.succeeded >= completions };
        let deadline = job.started_at.zip(rules.deadline).map(|(start, time)| start.plus(time));
        job.outcome = if effects.contains(&FailureEffect::FailJob) {
            Some(JobOutcome::FailedByRule)
        } else if is_done {
            Some(JobOutcome::Complete)
        } else if job.failed.max(restarts_in_place) > rules.backoff_limit {
            Some(JobOutcome::TooManyFailures)
        } else {
            deadline.filter(|deadline| self.plan.has_come(*deadline)).map(|_| JobOutcome::TooLate)
        };
        if job.outcome.is_some() && !is_done {
            job.failed += live.len() as u64;
        }
    }

    /// Corrects the number of pods. Those that it stops are removed, so they do not count as failures.
    fn staff_job(&mut self, service: &Service, rules: &JobRules, job: &JobRecord, tasks: &[Arc<Task>]) {
        let (parallelism, completions) = size(service);
        let parallelism = if rules.is_suspended { 0 } else { parallelism as usize };
        for (position, task) in tasks.iter().filter(|task| task.is_live()).enumerate() {
            if position >= parallelism || (task.node_id.is_none() && !service.is_current(task)) {
                self.desire(&task.id, TaskState::Remove);
            }
        }
        if (rules.is_work_queue && job.succeeded > 0) || self.is_backing_off(tasks) {
            return;
        }
        let is_busy = |task: &Task| task.is_live() || !is_over(self.plan.view(), task);
        let room = parallelism.saturating_sub(tasks.iter().filter(|task| is_busy(task)).count());
        let taken = tasks.iter().filter(|task| is_busy(task) || is_complete(task));
        let taken = BTreeSet::from_iter(taken.filter_map(|task| task.slot));
        for slot in (0..completions).filter(|slot| !taken.contains(slot)).take(room) {
            if self.waits_for_quota(service) {
                break;
            }
            let start = TaskStart { job_iteration: Some(job.iteration), ..TaskStart::at_once() };
            self.create(service, &SlotKey::Slot(slot), start);
        }
    }

    /// The API has counted the pods of a plain Job when it was written, so only a CronJob's runs wait.
    fn waits_for_quota(&mut self, service: &Service) -> bool {
        const REASON: &str = "A run waits, because its next pod would exceed the ResourceQuota of the namespace.";
        let view = self.plan.view();
        if pod_quotas::room(view, service) > 0 || !view.is_scheduled(&service.spec) {
            return false;
        }
        let last_note = view.automation(&service.id).and_then(|record| record.notes.last());
        if last_note.is_none_or(|note| note.text != REASON) {
            self.plan.note(service, Feature::Schedule, REASON);
        }
        self.plan.wake(self.plan.now().plus(QUOTA_PAUSE));
        true
    }

    fn is_backing_off(&mut self, tasks: &[Arc<Task>]) -> bool {
        let end_of = |task: &Arc<Task>| task.by_leaders_clock(task.status.at);
        let last_success = tasks.iter().filter(|task| is_complete(task)).map(end_of).max();
        let failures = tasks.iter().filter(|task| has_failed(self.plan.view(), task)).map(end_of);
        let in_a_row = Vec::from_iter(failures.filter(|at| Some(*at) > last_success));
        let Some(last) = in_a_row.iter().max() else { return false };
        let delay = in_a_row.iter().skip(1).fold(FIRST_BACKOFF, |delay, _| (delay * 2).min(LONGEST_BACKOFF));
        !self.plan.has_come(last.believed(self.plan.now()).plus(delay))
    }
}

/// The parallelism and the completions.
fn size(service: &Service) -> (u64, u64) {
    match service.spec.mode {
        Mode::ReplicatedJob { max_concurrent, total_completions } => (max_concurrent, total_completions),
        Mode::Replicated { .. } | Mode::Global | Mode::GlobalJob => (0, 0),
    }
}

fn running_runs(view: &View, service: &Service) -> Vec<Run> {
    let runs = view.timetable(&service.id).into_iter().flat_map(|timetable| &timetable.runs);
    runs.filter(|run| run.state == RunState::Running).cloned().collect()
}

fn is_complete(task: &Task) -> bool {
    task.status.state == TaskState::Complete
}

/// A pod that was evicted, deleted or lost counts too, because it may have done a part of its work.
fn has_failed(view: &View, task: &Task) -> bool {
    let was_interrupted = task.desired_state == TaskState::Shutdown && task.node_id.is_some() && is_over(view, task);
    let has_ended = task.status.state.is_terminal() && task.is_wanted();
    !is_complete(task) && (was_interrupted || has_ended || task.status.state.ended_by_itself())
}

/// The failed runs of a pod's containers that were, or will be, repeated in place. Sidecars do not count.
fn failed_runs(task: &Task) -> u64 {
    let reports = task.container_reports().filter(|(lifecycle, _)| lifecycle.role != ContainerRole::Sidecar);
    let failed = |report: &ContainerReport| match report
        .last_end
        .as_ref()
        .filter(|_| report.phase == ContainerPhase::Restarting)
    {
        None => report.restarts,
        // A start that fails is no run, so only the pod has counted it.
        Some(end) if end.started_at.is_zero() => task.failures_in_place().map_or(1, |failures| failures.count),
        Some(_) => report.restarts.saturating_add(1),
    };
    reports.map(|(_, report)| u64::from(failed(report))).sum()
}
