//! The subresource `scale` of a workload or a custom object.

use serde_json::{Value, json};
use skep_kubeapi::Resource;
use skep_kubeapi::catalog::ScalePaths;
use skep_kubeapi::custom::json_path;

use crate::json::Json;
use crate::selectors;

fn paths(resource: &Resource) -> Option<&'static ScalePaths> {
    resource.custom?.scale.as_ref()
}

pub(crate) fn set_replicas(resource: &Resource, object: &mut Value, replicas: i64) {
    let mut field = object;
    for key in paths(resource).map_or(".spec.replicas", |paths| &paths.spec_replicas_path).split('.').skip(1) {
        if !field.is_object() {
            *field = json!({});
        }
        field = &mut field[key];
    }
    *field = replicas.into();
}

pub fn scale_of(resource: &Resource, workload: &Value) -> Value {
    let at = |path: &str| json_path::first(workload, path).unwrap_or(&Value::Null);
    let selector = match paths(resource) {
        Some(paths) => at(&paths.label_selector_path).text().to_owned(),
        None => selectors::to_text(&selectors::of_workload(workload)),
    };
    let counted = paths(resource).map_or([".spec.replicas", ".status.replicas"], |paths| {
        [&paths.spec_replicas_path, &paths.status_replicas_path]
    });
    let [wanted, present] = counted.map(|path| at(path).as_u64().unwrap_or(0));
    let copied = ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"];
    json!({
        "kind": "Scale",
        "apiVersion": "autoscaling/v1",
        "metadata": Value::from_iter(copied.map(|key| (key, workload["metadata"][key].clone()))),
        "spec": {"replicas": wanted},
        "status": {"replicas": present, "selector": selector},
    })
}
