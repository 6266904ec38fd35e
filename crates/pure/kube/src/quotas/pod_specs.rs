//! Reads the resources that the pods of an object ask for.

use serde_json::Value;
use skep_kubeapi::quantity;

use crate::json::Json;
use crate::pod::resources::share_resources;

/// The kinds that have pods, each with the pointer to its PodSpec.
pub(super) const POD_SPECS: [(&str, &str); 8] = [
    ("cronjobs", "/spec/jobTemplate/spec/template/spec"),
    ("daemonsets", "/spec/template/spec"),
    ("deployments", "/spec/template/spec"),
    ("jobs", "/spec/template/spec"),
    ("pods", "/spec"),
    ("replicasets", "/spec/template/spec"),
    ("replicationcontrollers", "/spec/template/spec"),
    ("statefulsets", "/spec/template/spec"),
];

pub(super) fn pointer(plural: &str) -> Option<&'static str> {
    POD_SPECS.iter().find(|(listed, _)| *listed == plural).map(|(_, pointer)| *pointer)
}

pub(super) fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    pod["containers"].items().iter().chain(pod["initContainers"].items())
}

/// The thousandths of a resource in the `requests` or `limits` of a container or claim.
/// A request is by default the limit.
pub(super) fn amount(holder: &Value, list: &str, name: &str) -> Option<i64> {
    quantity::millis(holder["resources"][list].get(name).unwrap_or(&holder["resources"]["limits"][name]))
}

/// The sum of the containers that run together, or the largest init container. `None` if one names no amount.
pub(super) fn of_pod(pod: &Value, list: &str, name: &str) -> Option<i64> {
    let pod = &share_resources(pod).ok()?;
    let (mut together, mut largest) = (0_i64, 0);
    for (position, container) in containers(pod).enumerate() {
        let amount = amount(container, list, name).or((name != "cpu" && name != "memory").then_some(0))?;
        if position < pod["containers"].items().len() || container["restartPolicy"] == "Always" {
            together = together.saturating_add(amount);
        }
        largest = largest.max(amount);
    }
    Some(together.max(largest))
}
