//! Computes the status of a Job, and shows the runs of a `CronJob` as Jobs.

use serde_json::{Value, json};
use skep_kubeapi::{catalog, defaults};
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::workload::{JobOutcome, JobRecord};
use skep_model::services::pod::JOB_NAME_LABELS;
use skep_model::services::task::Task;
use skep_model::{ServiceId, Timestamp};
use skep_store::{Format, View};

use super::pod_counts::{PodCounts, add_counts, condition};
use super::{job_policies, orphans};
use crate::json::Json;
use crate::kind::Scope;
use crate::write::Write;
use crate::{meta, names};

pub(super) fn status(tally: &PodCounts<'_>, job: &JobRecord) -> Value {
    let is_own = |task: &Task| task.job_iteration == Some(job.iteration);
    let mut status = json!({"ready": tally.count(|task| is_own(task) && tally.view.is_up(task))});
    let counts =
        [("active", tally.count(is_own)), ("succeeded", job.succeeded as usize), ("failed", job.failed as usize)];
    add_counts(&mut status, &counts);
    if let Some(indexes) = job_policies::completed_indexes(tally, job) {
        status["completedIndexes"] = indexes.into();
    }
    if let Some(start) = job.started_at {
        status["startTime"] = meta::time(start).into();
    }
    let Some((outcome, end)) = job.outcome.zip(job.ended_at) else {
        if job.started_at.is_none() {
            let since = tally.service.meta.updated_at;
            status["conditions"] =
                json!([condition("Suspended", "True", "JobSuspended", "The job is suspended.", since)]);
        }
        return status;
    };
    let (kinds, reason) = match outcome {
        JobOutcome::Complete => (["SuccessCriteriaMet", "Complete"], "CompletionsReached"),
        JobOutcome::TooManyFailures => (["FailureTarget", "Failed"], "BackoffLimitExceeded"),
        JobOutcome::TooLate => (["FailureTarget", "Failed"], "DeadlineExceeded"),
        JobOutcome::FailedByRule => (["FailureTarget", "Failed"], "PodFailurePolicy"),
        JobOutcome::Deleted => (["FailureTarget", "Failed"], "Deleted"),
    };
    status["conditions"] = Value::from_iter(kinds.map(|kind| condition(kind, "True", reason, outcome.reason(), end)));
    if outcome == JobOutcome::Complete {
        status["completionTime"] = meta::time(end).into();
    }
    status
}

/// Begins the Job of a run. Its name is that of `Task::run_name`.
pub(super) fn job(cron_job: &ObjectName, service: &ServiceId, iteration: u64, start: Timestamp, index: u64) -> Value {
    let name = format!("{}-{iteration}", cron_job.name);
    meta::derived("jobs", &cron_job.namespace, &name, &format!("{service}/{iteration}"), start, index)
}

pub(super) fn list(view: &View, scope: Scope<'_>) -> Vec<Value> {
    let mut objects = Vec::new();
    for service in orphans::services(view, "cronjobs", scope.namespace) {
        if scope.name.is_some_and(|asked| !asked.starts_with(&names::workload_of(service).name)) {
            continue;
        }
        let Some(cron_job) = orphans::object_of(view, service) else { continue };
        let tally = PodCounts::of(view, service);
        let records = tally.progress.into_iter().flat_map(|progress| &progress.jobs);
        let shown = records.filter(|record| record.outcome != Some(JobOutcome::Deleted) || record.deleted_at.is_some());
        objects.extend(shown.map(|record| of_run(&tally, &cron_job, record)));
    }
    objects
}

fn of_run(tally: &PodCounts<'_>, cron_job: &Value, record: &JobRecord) -> Value {
    let service = tally.service;
    let start = record.started_at.unwrap_or(service.meta.updated_at);
    let mut object = job(&names::workload_of(service), &service.id, record.iteration, start, tally.index());
    let template = &cron_job["spec"]["jobTemplate"];
    for key in ["labels", "annotations"].into_iter().filter(|key| template["metadata"][*key].is_object()) {
        object["metadata"][key] = template["metadata"][key].clone();
    }
    orphans::set_owner(&mut object, cron_job);
    if let Some(time) = record.deleted_at {
        object["metadata"]["deletionTimestamp"] = meta::time(time).into();
    }
    object["spec"] = template["spec"].clone();
    for key in JOB_NAME_LABELS {
        object["spec"]["template"]["metadata"]["labels"][key] = object.name().into();
    }
    object["spec"]["selector"] = json!({"matchLabels": {JOB_NAME_LABELS[0]: object.name()}});
    if let Some(resource) = catalog::by_plural("jobs") {
        defaults::apply(resource, &mut object);
    }
    object["status"] = status(tally, record);
    object
}

/// Has the leader stop and forget a run. Returns `None` if the write's object is no run.
pub(super) fn delete(write: &mut Write<'_>) -> Option<()> {
    let view = write.view;
    let (cron_job, iteration) = write.name.name.rsplit_once('-')?;
    let service = names::service_of(view, &ObjectName::new("cronjobs", &write.name.namespace, cron_job))?;
    let mut progress = view.workload_progress(&service.id)?.clone();
    let job = progress.jobs.iter_mut().find(|job| job.iteration.to_string() == iteration)?;
    job.outcome = Some(JobOutcome::Deleted);
    if write.is_in_foreground && view.format() >= Format::THIRD {
        job.deleted_at.get_or_insert(write.now);
    }
    write.change(view.put_workload_progress(&service.id, progress));
    Some(())
}
