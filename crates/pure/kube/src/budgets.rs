//! The kind `PodDisruptionBudget`. A budget's status is computed from its pods each time a client reads the budget, so
//! the status is never out of date.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skep_kubeapi::{Cause, Status};
use skep_model::ServiceId;
use skep_model::kubernetes::workload::{PodCount, WorkloadProgress};
use skep_model::services::service::Mode;
use skep_model::services::task::{Task, TaskState};
use skep_store::View;

use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::write::Write;
use crate::{documents, selectors, storage};

const BUDGETS: &str = "poddisruptionbudgets";

pub(crate) struct Budgets;

/// The pods of a budget.
struct PodCounts<'a> {
    selected: Vec<&'a Task>,
    expected: usize,
    healthy: usize,
    needed: usize,
    /// The newest log index of what was counted.
    index: u64,
}

/// Every budget that selects a pod which the eviction stops must allow it.
pub(crate) fn check_eviction(view: &View, task: &Task) -> Result<(), Status> {
    let has_started = task.status.state >= TaskState::Starting;
    let Some(identity) = task.identity().filter(|_| task.is_live() && has_started) else { return Ok(()) };
    let stopped = storage::stopped_by_eviction(view, task);
    for budget in documents::list(view, BUDGETS, Some(&identity.namespace)) {
        let PodCounts { mut selected, healthy, needed, .. } = PodCounts::of(view, &budget);
        selected.retain(|pod| stopped.iter().any(|other| other.id == pod.id));
        let lost = selected.iter().filter(|pod| is_healthy(view, pod)).count();
        let is_exempt = lost == 0 && budget["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow";
        if !selected.is_empty() && !is_exempt && healthy < needed + lost {
            let name = budget.name();
            let mut message =
                format!("The disruption budget {name} needs {needed} healthy pods and has {healthy} currently");
            if stopped.len() > 1 {
                message += &format!(", of which {lost} would stop for the move of a shared claim");
            }
            let text = "Cannot evict pod as it would violate the pod's disruption budget.";
            let cause = Cause { reason: "DisruptionBudget", field: String::new(), message };
            return Err(Status::new(429, "TooManyRequests", text).with_causes(vec![cause]));
        }
    }
    Ok(())
}

fn is_healthy(view: &View, task: &Task) -> bool {
    view.is_up(task) && !storage::is_leaving(view, task)
}

fn pod_count(value: &Value) -> Option<PodCount> {
    match value.as_str() {
        Some(text) => text.strip_suffix('%')?.parse().ok().filter(|percent| *percent <= 100).map(PodCount::Percent),
        None => u32::try_from(value.as_u64()?).ok().map(PodCount::Pods),
    }
}

impl<'a> PodCounts<'a> {
    fn of(view: &'a View, budget: &Value) -> Self {
        let (spec, namespace) = (&budget["spec"], budget.namespace());
        let selector = spec.get("selector").map(selectors::from_json);
        let is_selected = |task: &&Task| {
            task.identity().is_some_and(|identity| identity.namespace == namespace)
                && selector.as_ref().is_some_and(|selector| selector.matches(&view.pod_labels(task)))
        };
        let selected = Vec::from_iter(view.tasks().map(|task| &**task).filter(is_selected));

        let mut by_service: BTreeMap<&ServiceId, Vec<&Task>> = BTreeMap::new();
        selected.iter().for_each(|task| by_service.entry(&task.service_id).or_default().push(task));
        let expected: usize = by_service.iter().map(|(service, pods)| expected_of(view, service, pods)).sum();
        let needed = match (pod_count(&spec["minAvailable"]), pod_count(&spec["maxUnavailable"])) {
            (Some(least), _) => least.rounded_up(expected),
            (None, Some(most)) => expected.saturating_sub(most.rounded_up(expected)),
            (None, None) => 0,
        };
        let records = by_service.keys().filter_map(|service| view.get::<WorkloadProgress>(service.as_str()));
        let versions = selected.iter().map(|task| task.meta.version).chain(records.map(|record| record.meta.version));
        let index = versions.max().unwrap_or(0);
        let healthy = selected.iter().filter(|task| is_healthy(view, task)).count();
        Self { selected, expected, healthy, needed, index }
    }
}

/// The number of pods that a workload should have. One that was evicted and has no successor yet still counts.
fn expected_of(view: &View, id: &ServiceId, pods: &[&Task]) -> usize {
    let Some(service) = view.service(id) else { return 0 };
    match service.spec.mode {
        Mode::Replicated { replicas } => view.scaled_count(service).unwrap_or(replicas) as usize,
        _ => pods.iter().filter(|task| task.may_be_running()).count(),
    }
}

fn limit_cell(budget: &Value, key: &str) -> Value {
    budget["spec"].get(key).cloned().unwrap_or_else(|| "N/A".into())
}

impl Kind for Budgets {
    fn resource(&self) -> &'static str {
        BUDGETS
    }

    fn fields(&self) -> Fields {
        &[("spec.selector spec.minAvailable spec.maxUnavailable spec.unhealthyPodEvictionPolicy", Use::Done)]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        let is_unreadable = |key: &&str| object["spec"].get(*key).is_some_and(|limit| pod_count(limit).is_none());
        match ["minAvailable", "maxUnavailable"].into_iter().find(is_unreadable) {
            Some(key) => Err(write.invalid(format!("spec.{key}"), "must be a number of pods, or 0% to 100%")),
            None => Ok(()),
        }
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        let PodCounts { expected, healthy, needed, index, .. } = PodCounts::of(view, object);
        let allowed = healthy.saturating_sub(needed);
        let (status, reason) = if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
        let metadata = &object["metadata"];
        object["status"] = json!({
            "observedGeneration": metadata["generation"],
            "expectedPods": expected,
            "currentHealthy": healthy,
            "desiredHealthy": needed,
            "disruptionsAllowed": allowed,
            "conditions": [{
                "type": "DisruptionAllowed",
                "status": status,
                "reason": reason,
                "message": "",
                "observedGeneration": metadata["generation"],
                "lastTransitionTime": metadata["creationTimestamp"],
            }],
        });
        index
    }

    fn columns(&self) -> &'static [Column] {
        &[
            Column { name: "Min Available", is_wide: false, cell: |budget, _| limit_cell(budget, "minAvailable") },
            Column { name: "Max Unavailable", is_wide: false, cell: |budget, _| limit_cell(budget, "maxUnavailable") },
            Column {
                name: "Allowed Disruptions",
                is_wide: false,
                cell: |budget, _| budget["status"]["disruptionsAllowed"].clone(),
            },
        ]
    }
}
