//! Compiles the completion indexes and the `podFailurePolicy` of a Job, or of a `CronJob`'s template.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skep_control::census::is_released;
use skep_model::kubernetes::workload::{
    FailureCause, FailureEffect, FailureRule, JobOutcome, JobRecord, JobRules, WorkloadRules,
};
use skep_model::services::pod::JOB_INDEX_LABEL;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::TaskState;

use super::pod_counts::PodCounts;
use crate::json::Json;

const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";

/// Returns the job's template. That of an Indexed Job tells each container its index.
pub(super) fn template(job: &Value) -> Value {
    let mut template = job["template"].clone();
    if job["completionMode"] != "Indexed" {
        return template;
    }
    template["metadata"]["labels"][JOB_INDEX_LABEL] = "".into();
    let field = json!({"apiVersion": "v1", "fieldPath": format!("metadata.labels['{JOB_INDEX_LABEL}']")});
    for list in ["initContainers", "containers"] {
        for container in template["spec"].get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            let mut variables = container["env"].items().to_vec();
            if !variables.iter().any(|variable| variable["name"] == INDEX_VARIABLE) {
                variables.push(json!({"name": INDEX_VARIABLE, "valueFrom": {"fieldRef": field}}));
                container["env"] = variables.into();
            }
        }
    }
    template
}

/// A text like `0-2,5`. Returns `None` if no index is complete.
pub(super) fn completed_indexes(tally: &PodCounts<'_>, job: &JobRecord) -> Option<String> {
    let WorkloadRules::Job(JobRules { is_indexed: true, .. }) = tally.service.spec.workload.as_ref()?.rules else {
        return None;
    };
    let indexes: BTreeSet<u64> = if job.outcome == Some(JobOutcome::Complete) {
        (0..job.succeeded).collect()
    } else {
        let tasks = tally.view.tasks_of_service(&tally.service.id).filter(|task| !is_released(tally.view, task));
        let own = tasks.filter(|task| task.job_iteration == Some(job.iteration));
        own.filter(|task| task.status.state == TaskState::Complete).filter_map(|task| task.slot).collect()
    };
    let mut parts = Vec::new();
    for row in Vec::from_iter(indexes).chunk_by(|one, next| one + 1 == *next) {
        match row {
            [first, _, .., last] => parts.push(format!("{first}-{last}")),
            few => parts.extend(few.iter().map(u64::to_string)),
        }
    }
    (!parts.is_empty()).then(|| parts.join(","))
}

pub(super) fn add_failure_rules(job: &Value, compiled: &mut ServiceSpec) {
    if let Some(workload) = &mut compiled.workload {
        workload.failure_rules = job["podFailurePolicy"]["rules"].items().iter().map(failure_rule).collect();
    }
}

fn failure_rule(rule: &Value) -> FailureRule {
    let cause = match rule.get("onExitCodes") {
        Some(exit) => FailureCause::Exit {
            container: exit["containerName"].as_str().map(str::to_owned),
            codes: exit["values"].items().iter().filter_map(Value::as_i64).collect(),
            is_negated: exit["operator"] == "NotIn",
        },
        None => FailureCause::Disruption,
    };
    let effect = match rule["action"].text() {
        "FailJob" => FailureEffect::FailJob,
        "Ignore" => FailureEffect::Ignore,
        _ => FailureEffect::Count,
    };
    FailureRule { cause, effect }
}
