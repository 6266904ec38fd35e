//! Converts an object between its stored API version and the kind's other versions. Autoscalers and Events have
//! different fields in different versions.

use serde_json::{Value, json};

use crate::catalog::{self, Resource};

const TARGET: &str = "targetCPUUtilizationPercentage";

/// The names of an event's fields as it is stored, and in the newer group.
const EVENT_FIELDS: [(&str, &str); 7] = [
    ("count", "deprecatedCount"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("involvedObject", "regarding"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("message", "note"),
    ("reportingComponent", "reportingController"),
    ("source", "deprecatedSource"),
];

fn rename(object: &mut Value, from: &str, to: &str) {
    if let Some(value) = object.as_object_mut().and_then(|members| members.shift_remove(from)) {
        object[to] = value;
    }
}

pub(crate) fn cpu_metrics(percent: &Value) -> Value {
    json!([{"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": percent}}}])
}

fn is_old_autoscaler(resource: &Resource) -> bool {
    resource.built_in_kind() == "HorizontalPodAutoscaler" && resource.version == "v1"
}

fn take(object: &mut Value, part: &str, key: &str) -> Option<Value> {
    object.get_mut(part)?.as_object_mut()?.shift_remove(key)
}

pub fn to_stored(resource: &Resource, object: &mut Value) {
    object["apiVersion"] = catalog::by_plural(resource.stored_as()).unwrap_or(resource).api_version().into();
    if resource.group == catalog::EVENTS_GROUP {
        EVENT_FIELDS.iter().for_each(|(stored, newer)| rename(object, newer, stored));
    }
    if is_old_autoscaler(resource)
        && let Some(percent) = take(object, "spec", TARGET)
    {
        object["spec"]["metrics"] = cpu_metrics(&percent);
    }
}

pub fn from_stored(resource: &Resource, object: &mut Value) {
    object["apiVersion"] = resource.api_version().into();
    if resource.group == catalog::EVENTS_GROUP {
        EVENT_FIELDS.iter().for_each(|(stored, newer)| rename(object, stored, newer));
    }
    if !is_old_autoscaler(resource) {
        return;
    }
    take(object, "spec", "behavior");
    take(object, "status", "conditions");
    let places = [
        ("spec", "metrics", "target", TARGET),
        ("status", "currentMetrics", "current", "currentCPUUtilizationPercentage"),
    ];
    for (part, list, measure, key) in places {
        let percent = take(object, part, list).and_then(|metrics| {
            let cpu = metrics.as_array()?.iter().find(|metric| metric["resource"]["name"] == "cpu")?;
            cpu["resource"][measure]["averageUtilization"].as_i64()
        });
        if let Some(percent) = percent {
            object[part][key] = percent.into();
        }
    }
}
