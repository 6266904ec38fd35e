//! The kind `CronJob`, compiled to a service with a `skep.cron` schedule.

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::Labels;
use skep_model::deploys::automation::cron::RunState;
use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::kubernetes::workload::{JobRules, WorkloadRules};
use skep_model::schedule::Schedule;
use skep_store::View;

use super::cells::column;
use super::pod_counts::PodCounts;
use super::service::Shape;
use super::{cells, docker, job_policies, jobs, pod_counts, runs, service};
use crate::fields::Fields;
use crate::fields::Use::{Done, Like, NoEffect, Only};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;
use crate::{meta, names};

pub(crate) struct CronJobs;

/// The longest `skep.cron.deadline`. It stands for a CronJob without one.
const MAX_DEADLINE_SECONDS: u64 = 30 * 24 * 3600;
/// Limit of the kept runs of each outcome.
const MAX_HISTORY: u64 = 100;

const FIELDS: Fields = &[
    ("spec.schedule spec.timeZone spec.concurrencyPolicy spec.suspend spec.startingDeadlineSeconds", Done),
    ("spec.successfulJobsHistoryLimit spec.failedJobsHistoryLimit", Done),
    ("spec.jobTemplate.metadata", NoEffect("only the labels and annotations of a template are copied")),
    ("spec.jobTemplate.metadata.labels spec.jobTemplate.metadata.annotations", Done),
    ("spec.jobTemplate.spec.suspend", Only(&["false"], "suspend the CronJob")),
    ("spec.jobTemplate", Like(jobs::FIELDS)),
];
const COLUMNS: &[Column] = &[
    column("Schedule", |object, _| object["spec"]["schedule"].clone()),
    column("Timezone", |object, _| cells::or_none(object["spec"]["timeZone"].text())),
    column("Suspend", |object, _| if object["spec"]["suspend"].is_true() { "True" } else { "False" }.into()),
    column("Active", |object, _| object["status"]["active"].items().len().into()),
    column("Last Schedule", |object, now| {
        cells::or_none(&object["status"].get("lastScheduleTime").map_or_else(String::new, |time| meta::age(time, now)))
    }),
    cells::CONTAINERS,
    cells::IMAGES,
    cells::SELECTOR,
];

impl Kind for CronJobs {
    fn resource(&self) -> &'static str {
        "cronjobs"
    }

    fn fields(&self) -> Fields {
        FIELDS
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        let spec = &object["spec"];
        let job = &spec["jobTemplate"]["spec"];
        let kept = |key: &str| spec[key].as_u64().unwrap_or(1).min(MAX_HISTORY);
        let shape = Shape {
            template: service::canonical(&job_policies::template(job)),
            path: "spec.jobTemplate.spec.template",
            naming: PodNaming::Random { prefix: object.name().to_owned() },
            mode: jobs::mode(write, job, "spec.jobTemplate.spec")?,
            rules: WorkloadRules::Job(JobRules {
                may_overlap: spec["concurrencyPolicy"] == "Allow",
                kept_successes: kept("successfulJobsHistoryLimit"),
                kept_failures: kept("failedJobsHistoryLimit"),
                ..jobs::rules(job)
            }),
        };
        let mut compiled = service::compile(write, object, shape)?;
        compiled.labels.extend(schedule_labels(write, spec)?);
        job_policies::add_failure_rules(job, &mut compiled);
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
        docker::list(view, self.resource(), scope, status)
    }

    fn edit_derived(&self, write: &mut Write<'_>, object: &Value, old: &Value) -> Result<(), Status> {
        docker::edit(write, object, old)
    }

    fn remove_derived(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        Err(docker::refusal(write))
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }
}

fn schedule_labels(write: &Write<'_>, spec: &Value) -> Result<Labels, Status> {
    let checked = |field: &str, text: String| match text.parse::<Schedule>() {
        Ok(_) => Ok(text),
        Err(invalid) => Err(write.invalid(field, invalid.0)),
    };
    let mut schedule = checked("spec.schedule", skep_model::schedule::of_cron_job(spec["schedule"].text()))?;
    if let Some(zone) = spec["timeZone"].as_str() {
        schedule = checked("spec.timeZone", format!("CRON_TZ={zone} {schedule}"))?;
    }
    let overlap = match spec["concurrencyPolicy"].text() {
        "Forbid" => "wait",
        "Replace" => "replace",
        // It applies when too many runs overlap.
        _ => "skip",
    };
    let deadline = spec["startingDeadlineSeconds"].as_u64().unwrap_or(u64::MAX).clamp(1, MAX_DEADLINE_SECONDS);
    Ok(Labels::from([
        ("skep.cron".to_owned(), if spec["suspend"].is_true() { "off".to_owned() } else { schedule }),
        ("skep.cron.overlap".to_owned(), overlap.to_owned()),
        ("skep.cron.deadline".to_owned(), format!("{deadline}s")),
    ]))
}

fn status(tally: &PodCounts<'_>, _object: &Value) -> Value {
    let mut status = json!({});
    let Some(timetable) = tally.view.timetable(&tally.service.id) else { return status };
    let last_due = timetable.runs.iter().rev().find_map(|run| run.iteration.and(run.due));
    for (key, time) in [("lastScheduleTime", last_due), ("lastSuccessfulTime", timetable.last_success)] {
        if let Some(time) = time {
            status[key] = meta::time(time).into();
        }
    }
    let cron_job = names::workload_of(tally.service);
    let running = timetable.runs.iter().filter(|run| run.state == RunState::Running);
    let active = Vec::from_iter(running.filter_map(|run| {
        let job = runs::job(&cron_job, &tally.service.id, run.iteration?, run.started_at, 0);
        let uid = &job["metadata"]["uid"];
        Some(json!({"apiVersion": "batch/v1", "kind": "Job", "namespace": job.namespace(), "name": job.name(), "uid": uid}))
    }));
    if !active.is_empty() {
        status["active"] = active.into();
    }
    status
}
