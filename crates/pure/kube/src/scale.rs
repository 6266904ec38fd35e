//! The subresource `scale` of a workload.

use serde_json::{Value, json};

use crate::selectors;

pub fn scale_of(workload: &Value) -> Value {
    let spec = &workload["spec"];
    let selector = selectors::of_workload(workload);
    let copied = ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"];
    json!({
        "kind": "Scale",
        "apiVersion": "autoscaling/v1",
        "metadata": Value::from_iter(copied.map(|key| (key, workload["metadata"][key].clone()))),
        "spec": {"replicas": spec["replicas"]},
        "status": {"replicas": workload["status"]["replicas"].as_u64().unwrap_or(0), "selector": selectors::to_text(&selector)},
    })
}
