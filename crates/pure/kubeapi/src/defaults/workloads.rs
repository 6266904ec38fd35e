//! The defaults of workloads and autoscalers.

use serde_json::{Value, json};

use super::fill::{each, fill};
use super::pods;
use crate::catalog::Resource;

const KEPT_REVISIONS: u32 = 10;

pub(super) fn apply(resource: &Resource, object: &mut Value) {
    each(object, "spec.template.spec", &pods::of_template);
    each(object, "spec.jobTemplate.spec.template.spec", &pods::of_template);
    let labels = object.pointer("/spec/template/metadata/labels").cloned();
    if let Some(labels) = labels.filter(|_| matches!(resource.kind, "ReplicationController" | "Job")) {
        if resource.kind != "Job" {
            fill(object, "spec.selector", labels.clone());
        }
        fill(object, "metadata.labels", labels);
    }
    each(object, "spec", &|spec| match resource.kind {
        "Deployment" => of_deployment(spec),
        "StatefulSet" => of_stateful_set(spec),
        "DaemonSet" => {
            fill(spec, "revisionHistoryLimit", KEPT_REVISIONS);
            of_strategy(&mut spec["updateStrategy"], json!(1), json!(0));
        }
        "ReplicaSet" | "ReplicationController" => fill(spec, "replicas", 1),
        "Job" => of_job(spec),
        "CronJob" => {
            fill(spec, "concurrencyPolicy", "Allow");
            fill(spec, "suspend", false);
            fill(spec, "successfulJobsHistoryLimit", 3);
            fill(spec, "failedJobsHistoryLimit", 1);
        }
        "HorizontalPodAutoscaler" if resource.version == "v1" => {
            fill(spec, "minReplicas", 1);
            fill(spec, "targetCPUUtilizationPercentage", 80);
        }
        "HorizontalPodAutoscaler" => {
            fill(spec, "minReplicas", 1);
            fill(spec, "metrics", crate::convert::cpu_metrics(&json!(80)));
            each(spec, "behavior", &of_scaling);
        }
        _ => {}
    });
}

fn of_strategy(strategy: &mut Value, unavailable: Value, surge: Value) {
    fill(strategy, "type", "RollingUpdate");
    if strategy["type"] == "RollingUpdate" {
        fill(strategy, "rollingUpdate.maxUnavailable", unavailable);
        fill(strategy, "rollingUpdate.maxSurge", surge);
    }
}

fn of_deployment(spec: &mut Value) {
    fill(spec, "replicas", 1);
    of_strategy(&mut spec["strategy"], json!("25%"), json!("25%"));
    fill(spec, "revisionHistoryLimit", KEPT_REVISIONS);
    fill(spec, "progressDeadlineSeconds", 600);
}

fn of_stateful_set(spec: &mut Value) {
    fill(spec, "replicas", 1);
    fill(spec, "podManagementPolicy", "OrderedReady");
    fill(spec, "revisionHistoryLimit", KEPT_REVISIONS);
    if spec["updateStrategy"]["type"].is_null() {
        fill(spec, "updateStrategy.type", "RollingUpdate");
        fill(spec, "updateStrategy.rollingUpdate", json!({}));
    }
    each(spec, "updateStrategy.rollingUpdate", &|update| fill(update, "partition", 0));
    fill(spec, "persistentVolumeClaimRetentionPolicy.whenDeleted", "Retain");
    fill(spec, "persistentVolumeClaimRetentionPolicy.whenScaled", "Retain");
    each(spec, "volumeClaimTemplates", &|claim| {
        claim["kind"] = "PersistentVolumeClaim".into();
        claim["apiVersion"] = "v1".into();
        fill(claim, "spec.volumeMode", "Filesystem");
        fill(claim, "status.phase", "Pending");
    });
}

fn of_job(spec: &mut Value) {
    if spec["parallelism"].is_null() {
        fill(spec, "parallelism", 1);
        fill(spec, "completions", 1);
    }
    fill(spec, "backoffLimit", 6);
    fill(spec, "manualSelector", false);
    fill(spec, "completionMode", "NonIndexed");
    fill(spec, "suspend", false);
    fill(spec, "podReplacementPolicy", "TerminatingOrFailed");
}

fn of_scaling(behavior: &mut Value) {
    let policy = |unit: &str, value: u32| json!({"type": unit, "value": value, "periodSeconds": 15});
    fill(behavior, "scaleUp.stabilizationWindowSeconds", 0);
    fill(behavior, "scaleUp.policies", [policy("Pods", 4), policy("Percent", 100)]);
    fill(behavior, "scaleDown.policies", [policy("Percent", 100)]);
    each(behavior, "scaleUp|scaleDown", &|rules| fill(rules, "selectPolicy", "Max"));
}
