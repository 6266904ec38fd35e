//! The kind `HorizontalPodAutoscaler`. An autoscaler is compiled to `skep.scale` labels on the swarm service that runs
//! the workload to be scaled.

use serde_json::{Value, json};
use skep_kubeapi::{Status, quantity};
use skep_model::Labels;
use skep_model::deploys::automation::scale;
use skep_model::deploys::automation::scale::{Obstacle, Scaling};
use skep_model::kubernetes::ObjectName;
use skep_model::services::lifecycle::ContainerRole;
use skep_model::services::service::{Mode, ServiceSpec};
use skep_model::services::task::TaskSpec;
use skep_store::View;

use super::cells::{column, number};
use super::docker;
use super::pod_counts::{PodCounts, condition};
use crate::fields::Fields;
use crate::fields::Use::{Done, NoEffect, Only, Refused};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::write::Write;
use crate::{meta, names};

pub(crate) struct Autoscalers;

const PLURAL: &str = "horizontalpodautoscalers";
/// The bounds of `skep.scale` and of its cooldown.
const MAX_REPLICAS: u64 = 1000;
const MIN_COOLDOWN_SECONDS: u64 = 4;
const OWN_METRICS: &str = "scale by the resource cpu or memory, or by requests with the annotation skep.scale.requests";
const OWN_STEPS: &str = "skep's autoscaler chooses its steps itself";

const FIELDS: Fields = &[
    ("spec.scaleTargetRef spec.minReplicas spec.maxReplicas spec.metrics.resource.target", Done),
    ("spec.metrics", Refused(OWN_METRICS)),
    ("spec.metrics.type", Only(&["Resource"], OWN_METRICS)),
    ("spec.metrics.resource.name", Only(&["cpu", "memory"], OWN_METRICS)),
    ("spec.behavior", NoEffect(OWN_STEPS)),
    ("spec.behavior.scaleDown.stabilizationWindowSeconds", Done),
    ("spec.behavior.scaleDown.selectPolicy spec.behavior.scaleUp.selectPolicy", Only(&["Max", "Min"], OWN_STEPS)),
];
const COLUMNS: &[Column] = &[
    column("Reference", |object, _| {
        let target = &object["spec"]["scaleTargetRef"];
        format!("{}/{}", target["kind"].text(), target["name"].text()).into()
    }),
    column("Targets", |object, _| targets_cell(&object["spec"])),
    column("MinPods", |object, _| number(&object["spec"]["minReplicas"])),
    column("MaxPods", |object, _| number(&object["spec"]["maxReplicas"])),
    column("Replicas", |object, _| number(&object["status"]["currentReplicas"])),
];

impl Kind for Autoscalers {
    fn resource(&self) -> &'static str {
        PLURAL
    }

    fn fields(&self) -> Fields {
        FIELDS
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        let refuse = |why: &str| write.invalid("spec.scaleTargetRef", why);
        let target = target_of(object)
            .ok_or_else(|| refuse("name a Deployment, StatefulSet, ReplicaSet or ReplicationController"))?;
        if docker::find(write.view, &target).is_some() {
            return Err(refuse("it is a Docker service: give that the label skep.scale"));
        }
        if let Some(other) = of_target(write, &target).filter(|other| other.name() != object.name()) {
            return Err(refuse(&format!("the autoscaler {} scales it already", other.name())));
        }
        if object["spec"]["maxReplicas"].as_u64() > Some(MAX_REPLICAS) {
            return Err(write.invalid("spec.maxReplicas", format!("skep scales to at most {MAX_REPLICAS} pods")));
        }
        for name in old.and_then(target_of).into_iter().chain([target]) {
            write.recompile(name);
        }
        Ok(())
    }

    fn remove(&self, write: &mut Write<'_>, object: &Value) -> Result<(), Status> {
        if let Some(target) = target_of(object) {
            write.recompile(target);
        }
        Ok(())
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        let Some(service) = target_of(object).and_then(|target| names::service_of(view, &target)) else {
            let since = meta::parse_time(&object["metadata"]["creationTimestamp"]).unwrap_or_default();
            let missing = condition("AbleToScale", "False", "FailedGetScale", "The target does not exist.", since);
            object["status"] = json!({"desiredReplicas": 0, "conditions": [missing]});
            return 0;
        };
        let tally = PodCounts::of(view, service);
        object["status"] = status(&tally, object);
        tally.index()
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }
}

fn targets_cell(spec: &Value) -> Value {
    if let Some(percent) = spec.get("targetCPUUtilizationPercentage") {
        return format!("cpu: target {percent}%").into();
    }
    let goals = spec["metrics"].items().iter().map(|metric| {
        let (name, target) = (metric["resource"]["name"].text(), &metric["resource"]["target"]);
        match target.get("averageUtilization") {
            Some(percent) => format!("{name}: target {percent}%"),
            None => format!("{name}: target {}", target["averageValue"].text()),
        }
    });
    Vec::from_iter(goals).join(", ").into()
}

fn target_of(autoscaler: &Value) -> Option<ObjectName> {
    let target = &autoscaler["spec"]["scaleTargetRef"];
    let kind = target["kind"].text();
    let is_scalable = matches!(kind, "Deployment" | "StatefulSet" | "ReplicaSet" | "ReplicationController");
    is_scalable
        .then(|| ObjectName::new(&format!("{}s", kind.to_lowercase()), autoscaler.namespace(), target["name"].text()))
}

pub(super) fn of_target(write: &Write<'_>, target: &ObjectName) -> Option<Value> {
    write
        .documents(PLURAL, Some(&target.namespace))
        .into_iter()
        .find(|object| target_of(object).as_ref() == Some(target))
}

/// Adds the labels of the autoscaler that names the write's workload. As in Kubernetes, 0 replicas switch it off.
pub(super) fn apply(write: &mut Write<'_>, compiled: &mut ServiceSpec) {
    let Mode::Replicated { replicas: replicas @ 1.. } = compiled.mode else { return };
    let Some(autoscaler) = of_target(write, &write.name) else { return };
    let spec = &autoscaler["spec"];
    let min = spec["minReplicas"].as_u64().unwrap_or(1).max(1);
    let max = spec["maxReplicas"].as_u64().unwrap_or(1).max(min);
    let Targets { labels, unrequested } = Targets::of(&autoscaler, &compiled.task);
    for resource in unrequested {
        write.warn(format!(
            "the autoscaler {} cannot follow {resource}, because the pods request none",
            autoscaler.name()
        ));
    }
    if labels.is_empty() {
        compiled.mode = Mode::Replicated { replicas: replicas.clamp(min, max) };
        return;
    }
    compiled.labels.insert(scale::LABEL.to_owned(), format!("{min}..{max}"));
    compiled.labels.extend(labels);
    let before = names::service_of(write.view, &write.name).and_then(|service| write.view.scaled_count(service));
    if before.is_some_and(|before| before != replicas) && !(min..=max).contains(&replicas) {
        write.warn(format!("the autoscaler {} keeps the replicas between {min} and {max}", autoscaler.name()));
    }
    set_count(write, replicas.clamp(min, max));
    if let Some(seconds) = spec["behavior"]["scaleDown"]["stabilizationWindowSeconds"].as_u64() {
        compiled.labels.insert("skep.scale.cooldown".to_owned(), format!("{}s", seconds.max(MIN_COOLDOWN_SECONDS)));
    }
}

/// A count that a user writes holds until the autoscaler chooses another, as in Kubernetes.
fn set_count(write: &mut Write<'_>, count: u64) {
    let view = write.view;
    let Some(service) = names::service_of(view, &write.name) else { return };
    if view.automation(&service.id).and_then(|record| record.scaling).is_some_and(|scaling| scaling.count != count) {
        let scaling = Scaling { count, spec_version: service.spec_version, obstacle: None };
        write.change(view.edit_automation(service, |record| record.scaling = Some(scaling)));
    }
}

/// The amounts that each pod should use.
struct Targets<'a> {
    labels: Labels,
    /// The resources whose target is a share of a request that the pods lack.
    unrequested: Vec<&'a str>,
}

impl<'a> Targets<'a> {
    fn of(autoscaler: &'a Value, template: &TaskSpec) -> Self {
        let containers = template.lifecycles().zip(template.requirements());
        let lasting = containers.filter(|(lifecycle, _)| lifecycle.role != ContainerRole::Init);
        let (mut requested_millis, mut requested_bytes) = (0_i64, 0_i64);
        for requests in lasting.filter_map(|(_, resources)| resources?.reservations) {
            requested_millis = requested_millis.saturating_add(requests.nano_cpus / 1_000_000);
            requested_bytes = requested_bytes.saturating_add(requests.memory_bytes);
        }
        let (mut millis, mut bytes, mut unrequested) = (Vec::new(), Vec::new(), Vec::new());
        for metric in autoscaler["spec"]["metrics"].items() {
            let (name, target) = (metric["resource"]["name"].text(), &metric["resource"]["target"]);
            let (amounts, requested, absolute) = match name {
                "memory" => (&mut bytes, requested_bytes, quantity::units(&target["averageValue"])),
                _ => (&mut millis, requested_millis, quantity::millis(&target["averageValue"])),
            };
            match target["averageUtilization"].as_i64() {
                Some(_) if requested == 0 => unrequested.push(name),
                Some(percent) => amounts.push(requested.saturating_mul(percent) / 100),
                None => amounts.extend(absolute),
            }
        }
        let mut labels = Labels::new();
        if let Some(least) = millis.into_iter().min() {
            labels.insert(scale::CPU_LABEL.to_owned(), (least.max(1) as f64 / 1000.0).to_string());
        }
        if let Some(least) = bytes.into_iter().min() {
            labels.insert(scale::MEMORY_LABEL.to_owned(), least.max(1).to_string());
        }
        Self { labels, unrequested }
    }
}

fn status(tally: &PodCounts<'_>, object: &Value) -> Value {
    let service = tally.service;
    let count = tally.view.scaled_count(service);
    let obstacle = tally.view.automation(&service.id).and_then(|record| record.scaling?.obstacle);
    let has_target = !Targets::of(object, &service.spec.task).labels.is_empty();
    let (is_active, reason, message) = match (has_target, count, obstacle) {
        (false, ..) => ("False", "FailedGetResourceMetric", "The pods do not request the resource."),
        (_, None, _) => ("False", "ScalingDisabled", "The target has 0 replicas."),
        (.., Some(Obstacle::Unmeasured)) => ("False", "FailedGetResourceMetric", "Some hosts report no usage."),
        _ => ("True", "ValidMetricFound", "`skep automation history` has the measurements."),
    };
    let since = service.meta.updated_at;
    let mut conditions = vec![
        condition("AbleToScale", "True", "ReadyForNewScale", "The target exists.", since),
        condition("ScalingActive", is_active, reason, message, since),
    ];
    if obstacle == Some(Obstacle::AtMaximum) {
        conditions.push(condition("ScalingLimited", "True", "TooManyReplicas", "The load needs more pods.", since));
    }
    json!({"currentReplicas": tally.pods.len(), "desiredReplicas": count.unwrap_or(0), "conditions": conditions})
}
