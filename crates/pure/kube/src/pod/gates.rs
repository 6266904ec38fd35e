//! Readiness gates: conditions in a pod's status that a controller must set before the pod is ready.

use serde_json::Value;

use crate::json::Json;

pub(super) fn of(spec: &Value) -> impl Iterator<Item = &str> {
    spec["readinessGates"].items().iter().map(|gate| gate["conditionType"].text())
}

/// The gates whose conditions are true in this status.
pub(crate) fn open(spec: &Value, status: &Value) -> Vec<String> {
    let is_true =
        |gate: &&str| status["conditions"].items().iter().any(|own| own["type"] == *gate && own["status"] == "True");
    of(spec).filter(is_true).map(str::to_owned).collect()
}
