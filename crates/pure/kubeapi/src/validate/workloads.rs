//! Validates workloads, autoscalers and `PodDisruptionBudgets`.

use super::field::Field;
use super::{data, metadata, names, pods};

const MISMATCH: &str = "`selector` does not match template `labels`";

fn with_template(spec: &Field<'_>, restart_policies: &[&str]) {
    metadata::labels_and_annotations(&spec.at("template.metadata"));
    pods::template(&spec.at("template.spec"), restart_policies);
    pods::mounts(&spec.at("template.spec"), &spec.at("volumeClaimTemplates").items());
    let counts = "replicas minReadySeconds revisionHistoryLimit ordinals.start parallelism completions backoffLimit \
                  activeDeadlineSeconds ttlSecondsAfterFinished";
    spec.present(counts).iter().for_each(|count| count.at_least(0));
}

pub(super) fn replicated(spec: &Field<'_>) {
    let (selector, labels) = (spec.at("selector"), spec.at("template.metadata.labels"));
    metadata::selector(selector.required());
    let is_empty = selector.at("matchLabels").keys().is_empty() && !selector.at("matchExpressions").is_set();
    selector.invalid_if(selector.is_set() && is_empty, "empty selector is invalid");
    labels.invalid_if(!metadata::selects(&selector, &labels), MISMATCH);
    with_template(spec, &["Always"]);
    selector.immutable();
}

pub(super) fn replication_controller(spec: &Field<'_>) {
    let labels = spec.at("template.metadata.labels");
    labels.invalid_if(!metadata::has_all(&labels, spec.at("selector").required()), MISMATCH);
    with_template(spec, &["Always"]);
}

fn is_zero(limit: &Field<'_>) -> bool {
    *limit.value == 0 || *limit.value == "0%"
}

fn strategy(strategy: &Field<'_>, other_type: &str) {
    strategy.at("type").one_of(&[other_type, "RollingUpdate"]);
    strategy.at("rollingUpdate.partition").at_least(0);
    let limits = ["rollingUpdate.maxUnavailable", "rollingUpdate.maxSurge"].map(|path| strategy.at(path));
    limits[0].share();
    limits[1].count_or_percent();
    let is_stuck = limits.iter().all(is_zero);
    limits[0].invalid_if(is_stuck, "may not be 0 when `maxSurge` is 0");
}

pub(super) fn deployment(spec: &Field<'_>) {
    replicated(spec);
    strategy(&spec.at("strategy"), "Recreate");
    let rolling = spec.at("strategy.rollingUpdate");
    let is_recreated = spec.at("strategy.type").text() == "Recreate";
    rolling.forbidden_if(is_recreated && rolling.is_set(), "may not be specified when strategy `type` is 'Recreate'");
    let deadline = spec.at("progressDeadlineSeconds");
    let least = spec.value["minReadySeconds"].as_i64().unwrap_or(0);
    deadline.invalid_if(
        deadline.value.as_i64().is_some_and(|seconds| seconds <= least),
        "must be greater than minReadySeconds",
    );
}

pub(super) fn daemon_set(spec: &Field<'_>) {
    replicated(spec);
    strategy(&spec.at("updateStrategy"), "OnDelete");
    let rolling = spec.at("updateStrategy.rollingUpdate");
    let has_both =
        ["maxSurge", "maxUnavailable"].map(|key| rolling.at(key)).iter().all(|limit| limit.is_set() && !is_zero(limit));
    rolling.at("maxSurge").invalid_if(has_both, "may not be set when maxUnavailable is non-zero");
}

pub(super) fn stateful_set(spec: &Field<'_>) {
    daemon_set(spec);
    spec.at("serviceName").follows(names::dns_label);
    spec.at("podManagementPolicy").one_of(&["OrderedReady", "Parallel"]);
    let retention = spec.at("persistentVolumeClaimRetentionPolicy");
    retention.present("whenDeleted whenScaled").iter().for_each(|policy| policy.one_of(&["Retain", "Delete"]));
    for claim in spec.at("volumeClaimTemplates").items() {
        claim.at("metadata.name").required().follows(names::dns_label);
        data::claim(&claim.at("spec"));
    }
    let mutable = "replicas ordinals template updateStrategy revisionHistoryLimit persistentVolumeClaimRetentionPolicy minReadySeconds";
    let why =
        format!("updates to statefulset spec for fields other than '{}' are forbidden", mutable.replace(' ', "', '"));
    spec.forbidden_if(spec.is_changed_beside(mutable), &why);
}

pub(super) fn job(spec: &Field<'_>) {
    job_template(spec);
    spec.at("podReplacementPolicy").one_of(&["Failed", "TerminatingOrFailed"]);
    if !is_only_placed_anew(spec) {
        spec.at("template").immutable();
    }
    ["selector", "completions", "completionMode", "podFailurePolicy"].iter().for_each(|key| spec.at(key).immutable());
}

/// A queue chooses the nodes of a suspended Job before it lets it run.
fn is_only_placed_anew(spec: &Field<'_>) -> bool {
    spec.old.is_some_and(|old| old["suspend"] == true)
        && !spec.at("template.metadata").is_changed_beside("labels annotations")
        && !spec.at("template.spec").is_changed_beside("nodeSelector affinity tolerations")
        && !spec.at("template.spec.affinity").is_changed_beside("nodeAffinity")
}

fn job_template(spec: &Field<'_>) {
    let rules = spec.at("podFailurePolicy.rules");
    with_template(spec, if rules.is_set() { &["Never"] } else { &["OnFailure", "Never"] });
    spec.at("completionMode").one_of(&["Indexed", "NonIndexed"]);
    let is_work_queue = spec.value["completions"].is_null() && !spec.value["parallelism"].is_null();
    spec.at("completions")
        .required_if(is_work_queue && spec.value["completionMode"] == "Indexed", "when completion mode is Indexed");
    rules.invalid_if(rules.items().len() > 20, "must have at most 20 items");
    for rule in rules.items() {
        rule.at("action").required().one_of(&["Count", "FailIndex", "FailJob", "Ignore"]);
        let exit = rule.at("onExitCodes");
        rule.invalid_if(
            exit.is_set() == rule.at("onPodConditions").is_set(),
            "must have one of onExitCodes and onPodConditions",
        );
        if exit.is_set() {
            exit.at("operator").required().one_of(&["In", "NotIn"]);
            let (values, name) = (exit.at("values"), exit.at("containerName"));
            values.invalid_if(!(1..=255).contains(&values.items().len()), "must have 1 to 255 items");
            let lists = spec.present("template.spec.containers template.spec.initContainers");
            let is_known = lists.iter().flat_map(Field::items).any(|container| container.value["name"] == name.text());
            name.invalid_if(name.is_set() && !is_known, "must be the name of a container in the template");
        }
    }
}

pub(super) fn cron_job(spec: &Field<'_>) {
    spec.at("schedule").required();
    spec.at("concurrencyPolicy").one_of(&["Allow", "Forbid", "Replace"]);
    let counts = spec.present("startingDeadlineSeconds successfulJobsHistoryLimit failedJobsHistoryLimit");
    counts.iter().for_each(|count| count.at_least(0));
    job_template(&spec.at("jobTemplate.spec"));
}

pub(super) fn autoscaler(spec: &Field<'_>) {
    spec.at("scaleTargetRef.kind").required().follows(names::path_segment);
    spec.at("scaleTargetRef.name").required().follows(names::path_segment);
    let (least, most) = (spec.at("minReplicas"), spec.at("maxReplicas"));
    least.at_least(1);
    most.invalid_if(most.value.as_i64() < least.value.as_i64(), "must be greater than or equal to `minReplicas`");
    spec.at("metrics").items().iter().for_each(metric);
    spec.present("behavior.scaleUp behavior.scaleDown").iter().for_each(scaling_rules);
}

fn metric(metric: &Field<'_>) {
    metric.at("type").required().one_of(&["ContainerResource", "External", "Object", "Pods", "Resource"]);
    if metric.value["type"] == "Resource" {
        metric.at("resource.name").required();
        let target = metric.at("resource.target");
        target.at("type").required().one_of(&["AverageValue", "Utilization", "Value"]);
        target.union("averageUtilization averageValue", "target");
        target.at("averageUtilization").at_least(1);
        target.at("averageValue").positive_quantity();
    }
}

fn scaling_rules(rules: &Field<'_>) {
    rules.at("stabilizationWindowSeconds").within(0..=3600);
    rules.at("selectPolicy").one_of(&["Disabled", "Max", "Min"]);
    for policy in rules.at("policies").items() {
        policy.at("type").required().one_of(&["Percent", "Pods"]);
        policy.at("value").required().at_least(1);
        policy.at("periodSeconds").required().within(1..=1800);
    }
}

pub(super) fn budget(spec: &Field<'_>) {
    let limits = spec.present("minAvailable maxUnavailable");
    spec.invalid_if(limits.len() > 1, "minAvailable and maxUnavailable cannot be both set");
    limits.iter().for_each(Field::share);
    spec.at("unhealthyPodEvictionPolicy").one_of(&["AlwaysAllow", "IfHealthyBudget"]);
    metadata::selector(&spec.at("selector"));
}

pub(super) fn priority_class(class: &Field<'_>) {
    class.at("value").immutable();
    class.at("preemptionPolicy").one_of(&["Never", "PreemptLowerPriority"]);
    class.at("preemptionPolicy").immutable();
}
