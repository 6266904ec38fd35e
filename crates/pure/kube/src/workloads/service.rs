//! Every Kubernetes workload is compiled to a swarm service. This module builds the parts of that service that are the
//! same for all kinds of workloads.

use std::time::Duration;

use serde_json::{Value, json};
use skep_control::census::is_released;
use skep_kubeapi::Status;
use skep_model::data::volume::mounts::REPLICAS_LABEL;
use skep_model::data::volume::replication::labels::COPIES_LABEL;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::kubernetes::workload::{Orphans, PodCount, RolloutStrategy, Workload, WorkloadRules};
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_model::{STACK_LABEL, labels};
use skep_store::View;

use super::{adoption, orphans, release};
use crate::fields::Fields;
use crate::fields::Use::{Done, Like, NoEffect};
use crate::json::Json;
use crate::write::Write;
use crate::{meta, names, pod, storage};

/// Limit of a workload's replicas, and of a job's completions.
const MAX_PODS: u64 = 10_000;

pub(super) const TEMPLATE_FIELDS: Fields = &[
    ("metadata", NoEffect("only the labels and annotations of a template are copied")),
    ("metadata.labels metadata.annotations", Done),
    ("spec", Like(pod::FIELDS)),
];

/// The beginnings of `skep.` labels that a workload cannot have, and what it has instead.
const REPLACED_LABELS: [(&str, &str); 8] = [
    ("sidecars init share pid probe hook devices", "the fields of the pod"),
    ("place priority rebalance", "affinity, topologySpreadConstraints or a PriorityClass"),
    ("cron", "a CronJob"),
    ("canary", "a second Deployment and the weights of an HTTPRoute"),
    ("image", "`kubectl set image`"),
    ("update-deadline", "progressDeadlineSeconds"),
    ("network.allow-from", "a NetworkPolicy"),
    ("east-west", "a VirtualService and an AuthorizationPolicy"),
];

/// What a kind chooses about its service.
pub(super) struct Shape {
    pub(super) template: Value,
    /// The place of the template in the object, for errors.
    pub(super) path: &'static str,
    pub(super) naming: PodNaming,
    pub(super) mode: Mode,
    pub(super) rules: WorkloadRules,
}

pub(super) fn compile(write: &mut Write<'_>, object: &Value, mut shape: Shape) -> Result<ServiceSpec, Status> {
    let first_uid = release::first_uid(write.view, &write.name).map(str::to_owned);
    if let Some(first_uid) = &first_uid {
        release::replace_owner(&mut shape.template, object["metadata"]["uid"].text(), first_uid);
    }
    if let Some(left) = names::service_of(write.view, &write.name).filter(|service| service.orphans().is_some()) {
        release::take_over(write, left, object)?;
    }
    crate::quotas::limit_template(write, &mut shape.template)?;
    let claims = object["spec"]["volumeClaimTemplates"].items();
    let mut spec = pod::compile(write, &shape.template, shape.path, shape.naming, claims)?;
    spec.name = names::service_name(&write.name);
    spec.mode = shape.mode;
    spec.task.force_update =
        names::service_of(write.view, &write.name).map_or(0, |present| present.spec.task.force_update);
    let pod_labels = (write.name.resource == "pods").then(|| object["metadata"]["labels"].text_map());
    spec.workload = Some(Box::new(Workload {
        object: write.name.clone(),
        rules: shape.rules,
        pod_labels,
        first_uid,
        ..Workload::default()
    }));
    spec.labels.insert(STACK_LABEL.to_owned(), write.name.namespace.clone());
    if storage::are_for_many(write, &spec.task) {
        spec.labels.insert(REPLICAS_LABEL.to_owned(), "together".to_owned());
    }

    for (key, value) in object["metadata"]["annotations"].text_map() {
        let Some(rest) = key.strip_prefix(labels::PREFIX).filter(|rest| !rest.contains('/')) else { continue };
        let replaced = REPLACED_LABELS.iter().find(|(words, _)| words.split(' ').any(|word| rest.starts_with(word)));
        if let Some((_, instead)) = replaced {
            let why = format!("skep does not carry this out for a workload: use {instead}");
            return Err(write.invalid(format!("metadata.annotations[{key}]"), why));
        }
        spec.labels.insert(key, value);
    }
    if !spec.labels.contains_key(COPIES_LABEL) {
        storage::warn_of_mixed_copies(write, &shape.template["spec"], claims);
    }
    Ok(spec)
}

/// Stops the pods that the write's present object controls, if it has any.
pub(crate) fn remove(write: &mut Write<'_>) {
    if let Some(service) = orphans::controlled(write) {
        stop_members(write, service);
    }
}

pub(super) fn stop_members(write: &mut Write<'_>, service: &Service) {
    let view = write.view;
    if view.tasks_of_service(&service.id).any(|task| is_released(view, task)) {
        orphans::leave(write, service, Orphans::ReleasedPods);
    } else {
        write.remove_service(&service.spec.name);
    }
}

/// The service of a stored object.
pub(super) fn of<'a>(view: &'a View, plural: &str, object: &Value) -> Option<&'a Service> {
    names::service_of(view, &ObjectName::new(plural, object.namespace(), object.name())).map(|service| &**service)
}

/// Shows the count that Docker's clients or the autoscaler have chosen.
pub(super) fn unpack_replicas(view: &View, plural: &str, object: &mut Value) {
    if let Some(service) = of(view, plural, object)
        && let Mode::Replicated { replicas } = view.awaited_mode(service)
    {
        object["spec"]["replicas"] = replicas.saturating_add(adoption::pods_of(service).count() as u64).into();
    }
}

/// Returns a template whose pods name this owner. It is in one form however a client has written it, because any
/// difference replaces the pods.
pub(super) fn owned_template(template: &Value, owner: &Value) -> Value {
    let mut template = canonical(template);
    template["metadata"]["ownerReferences"] = json!([meta::owner_reference(owner)]);
    template
}

pub(super) fn canonical(template: &Value) -> Value {
    let mut template = template.clone();
    template.sort_all_objects();
    for key in ["labels", "annotations"] {
        if template["metadata"][key] == json!({}) {
            template["metadata"].remove_member(key);
        }
    }
    template
}

/// Reads a number of pods, which is 1 by default.
pub(super) fn count(write: &Write<'_>, field: &str, value: &Value) -> Result<u64, Status> {
    match value.as_u64().unwrap_or(1) {
        count @ ..=MAX_PODS => Ok(count),
        _ => Err(write.invalid(field, format!("a workload has at most {MAX_PODS} pods"))),
    }
}

pub(super) fn replicated(write: &Write<'_>, object: &Value) -> Result<Mode, Status> {
    Ok(Mode::Replicated { replicas: count(write, "spec.replicas", &object["spec"]["replicas"])? })
}

pub(super) fn seconds(value: &Value) -> Option<Duration> {
    value.as_u64().map(Duration::from_secs)
}

/// Reads a `strategy` or an `updateStrategy`.
pub(super) fn strategy(strategy: &Value) -> RolloutStrategy {
    let limit = |key: &str| match &strategy["rollingUpdate"][key] {
        Value::String(percent) => PodCount::Percent(percent.trim_end_matches('%').parse().unwrap_or(0)),
        number => PodCount::Pods(number.as_u64().unwrap_or(0).min(MAX_PODS) as u32),
    };
    match strategy["type"].text() {
        "Recreate" => RolloutStrategy::Recreate,
        "OnDelete" => RolloutStrategy::OnDelete,
        _ => RolloutStrategy::Rolling { surge: limit("maxSurge"), unavailable: limit("maxUnavailable") },
    }
}
