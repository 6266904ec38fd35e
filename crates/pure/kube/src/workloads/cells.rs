//! The table columns that `kubectl get` shows for several kinds of workloads.

use serde_json::Value;
use skep_model::Timestamp;
use skep_model::kubernetes::selector::Selector;

use crate::json::Json;
use crate::kind::Column;
use crate::selectors;

pub(super) const READY: Column = column("Ready", |object, _| {
    format!("{}/{}", number(&object["status"]["readyReplicas"]), number(&object["spec"]["replicas"])).into()
});
pub(super) const CONTAINERS: Column =
    Column { name: "Containers", is_wide: true, cell: |object, _| of_containers(object, "name") };
pub(super) const IMAGES: Column =
    Column { name: "Images", is_wide: true, cell: |object, _| of_containers(object, "image") };
pub(super) const SELECTOR: Column = Column {
    name: "Selector",
    is_wide: true,
    cell: |object, _| match object["kind"].text() {
        "ReplicationController" => labels(&object["spec"]["selector"]),
        _ => or_none(&selectors::to_text(&selectors::from_json(&object["spec"]["selector"]))),
    },
};

pub(super) const fn column(name: &'static str, cell: fn(&Value, Timestamp) -> Value) -> Column {
    Column { name, is_wide: false, cell }
}

pub(super) fn number(value: &Value) -> Value {
    value.as_u64().unwrap_or(0).into()
}

pub(super) fn or_none(text: &str) -> Value {
    if text.is_empty() { "<none>" } else { text }.into()
}

pub(super) fn labels(map: &Value) -> Value {
    or_none(&selectors::to_text(&Selector::of_labels(map.text_map())))
}

fn of_containers(object: &Value, key: &str) -> Value {
    let owner = object["spec"].get("jobTemplate").unwrap_or(object);
    let containers = owner["spec"]["template"]["spec"]["containers"].items();
    Vec::from_iter(containers.iter().map(|container| container[key].text())).join(",").into()
}
