//! The kind Job: compiles it to a swarm job, and computes its status.

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::Timestamp;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::kubernetes::workload::{JobOutcome, JobRecord, JobRules, WorkloadProgress, WorkloadRules};
use skep_model::services::pod::{JOB_NAME_LABELS, JOB_UID_LABELS};
use skep_model::services::service::Mode;
use skep_model::services::task::TaskState;
use skep_store::View;

use super::cells::{column, number};
use super::pod_counts::PodCounts;
use super::service::{Shape, TEMPLATE_FIELDS};
use super::{cells, docker, job_policies, pod_counts, runs, service};
use crate::fields::Fields;
use crate::fields::Use::{Done, Like, NoEffect, Only, Refused};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::meta;
use crate::write::Write;

pub(crate) struct Jobs;

const DEFAULT_BACKOFF_LIMIT: u64 = 6;
const BY_EXIT_CODE: &str = "match the exit code with onExitCodes";

pub(super) const FIELDS: Fields = &[
    ("spec.completions spec.parallelism spec.backoffLimit spec.activeDeadlineSeconds spec.suspend", Done),
    ("spec.ttlSecondsAfterFinished spec.selector spec.manualSelector", Done),
    ("spec.podReplacementPolicy", NoEffect("a pod is always replaced only after its end")),
    ("spec.completionMode spec.podFailurePolicy", Done),
    ("spec.backoffLimitPerIndex spec.maxFailedIndexes spec.successPolicy", Refused("make one Job for each index")),
    ("spec.podFailurePolicy.rules.action", Only(&["Count", "FailJob", "Ignore"], "make one Job for each index")),
    ("spec.podFailurePolicy.rules.onPodConditions.type", Only(&["DisruptionTarget"], BY_EXIT_CODE)),
    ("spec.podFailurePolicy.rules.onPodConditions.status", Only(&["True"], BY_EXIT_CODE)),
    ("spec.managedBy", Only(&["kubernetes.io/job-controller"], "skep runs all Jobs itself")),
    ("spec.template", Like(TEMPLATE_FIELDS)),
];
const COLUMNS: &[Column] = &[
    column("Status", |job, _| {
        job["status"]["conditions"].items().last().map_or("Running", |last| last["type"].text()).into()
    }),
    column("Completions", |job, _| {
        format!("{}/{}", number(&job["status"]["succeeded"]), job["spec"]["completions"].as_u64().unwrap_or(1)).into()
    }),
    column("Duration", |job, now| {
        let end = meta::parse_time(&job["status"]["conditions"][0]["lastTransitionTime"]).unwrap_or(now);
        meta::parse_time(&job["status"]["startTime"])
            .map_or_else(String::new, |start| meta::duration(end.since(start)))
            .into()
    }),
    cells::CONTAINERS,
    cells::IMAGES,
    cells::SELECTOR,
];

impl Kind for Jobs {
    fn resource(&self) -> &'static str {
        "jobs"
    }

    fn fields(&self) -> Fields {
        FIELDS
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        if !object["spec"]["manualSelector"].is_true() {
            add_selector(object);
        }
        let shape = Shape {
            template: service::owned_template(&job_policies::template(&object["spec"]), object),
            path: "spec.template",
            naming: PodNaming::Random { prefix: object.name().to_owned() },
            mode: mode(write, &object["spec"], "spec")?,
            rules: WorkloadRules::Job(rules(&object["spec"])),
        };
        let mut compiled = service::compile(write, object, shape)?;
        job_policies::add_failure_rules(&object["spec"], &mut compiled);
        write.put_service(compiled);
        Ok(())
    }

    fn remove(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        service::remove(write);
        Ok(())
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        pod_counts::add_status(view, self.resource(), object, status)
    }

    fn derived(&self, view: &View, scope: Scope<'_>) -> Vec<Value> {
        let mut jobs = runs::list(view, scope);
        jobs.extend(docker::list(view, self.resource(), scope, status_of_dockers));
        jobs
    }

    fn edit_derived(&self, write: &mut Write<'_>, _object: &Value, _old: &Value) -> Result<(), Status> {
        Err(docker::refusal(write))
    }

    fn remove_derived(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        runs::delete(write).ok_or_else(|| docker::refusal(write))
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }
}

fn add_selector(job: &mut Value) {
    let metadata = job["metadata"].clone();
    let labels = &mut job["spec"]["template"]["metadata"]["labels"];
    for (keys, value) in [(JOB_UID_LABELS, &metadata["uid"]), (JOB_NAME_LABELS, &metadata["name"])] {
        keys.into_iter().for_each(|key| labels[key] = value.clone());
    }
    job["spec"]["selector"] = json!({"matchLabels": {JOB_UID_LABELS[0]: metadata["uid"]}});
}

pub(super) fn mode(write: &Write<'_>, spec: &Value, path: &str) -> Result<Mode, Status> {
    let completions = spec.get("completions").unwrap_or(&spec["parallelism"]);
    Ok(Mode::ReplicatedJob {
        max_concurrent: service::count(write, &format!("{path}.parallelism"), &spec["parallelism"])?,
        total_completions: service::count(write, &format!("{path}.completions"), completions)?,
    })
}

pub(super) fn rules(spec: &Value) -> JobRules {
    JobRules {
        backoff_limit: spec["backoffLimit"].as_u64().unwrap_or(DEFAULT_BACKOFF_LIMIT),
        deadline: service::seconds(&spec["activeDeadlineSeconds"]),
        is_suspended: spec["suspend"].is_true(),
        is_work_queue: spec["completions"].is_null(),
        is_indexed: spec["completionMode"] == "Indexed",
        time_to_live: service::seconds(&spec["ttlSecondsAfterFinished"]),
        ..JobRules::default()
    }
}

fn status(tally: &PodCounts<'_>, _object: &Value) -> Value {
    tally.progress.and_then(|progress| progress.jobs.first()).map_or_else(|| json!({}), |job| runs::status(tally, job))
}

/// A Docker job has no record, so its tasks show how it has ended.
fn status_of_dockers(tally: &PodCounts<'_>, object: &Value) -> Value {
    let Some(run) = tally.service.job_status else { return json!({}) };
    let tasks =
        || tally.view.tasks_of_service(&tally.service.id).filter(|task| task.job_iteration == Some(run.iteration));
    let count = |state: TaskState| tasks().filter(|task| task.status.state == state).count() as u64;
    let (succeeded, failed) = (count(TaskState::Complete), count(TaskState::Failed) + count(TaskState::Rejected));
    // A global job has no slot on a lost node.
    let mut awaited = tasks().filter(|task| task.slot.is_some() || !tally.view.is_lost(task));
    let is_open = awaited.any(|task| task.is_wanted() && task.status.state != TaskState::Complete);
    let outcome = match object["spec"]["completions"].as_u64() {
        _ if is_open => None,
        Some(completions) if succeeded >= completions => Some(JobOutcome::Complete),
        _ => (failed > 0).then_some(JobOutcome::TooManyFailures),
    };
    let ended_at = tasks().map(|task| task.status.at).max();
    let started_at = Some(run.last_execution);
    runs::status(
        tally,
        &JobRecord { iteration: run.iteration, started_at, succeeded, failed, outcome, ended_at, deleted_at: None },
    )
}

/// The finished Jobs that have a time to live, each with the time of its deletion.
pub(crate) fn expiries(view: &View, steady_since: Timestamp) -> Vec<(Timestamp, ObjectName)> {
    let expiries = view.all::<WorkloadProgress>().filter_map(|progress| {
        let end = progress.spec.jobs.first()?.ended_at?;
        let workload = view.find_service(progress.name).ok()?.spec.workload.as_ref()?;
        let WorkloadRules::Job(JobRules { time_to_live: Some(time), .. }) = workload.rules else { return None };
        let due = skep_model::clock::removal_time(end.plus(time), time, steady_since);
        (workload.object.resource == "jobs").then(|| (due, workload.object.clone()))
    });
    expiries.collect()
}
