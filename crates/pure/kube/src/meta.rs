//! Helpers for the `metadata` of Kubernetes objects: timestamps, ages, uids and resource versions.

use std::time::Duration;

use serde_json::{Value, json};
use skep_kubeapi::catalog;
use skep_model::Timestamp;
pub use skep_model::kubernetes::pod_setup::uid;

use crate::json::Json;

pub fn time(at: Timestamp) -> String {
    at.whole_seconds().to_string()
}

pub fn parse_time(value: &Value) -> Option<Timestamp> {
    Timestamp::parse_rfc3339(value.as_str()?)
}

/// The time since a timestamp, or since an object's creation.
pub fn age(value: &Value, now: Timestamp) -> String {
    let since = parse_time(value).or_else(|| parse_time(&value["metadata"]["creationTimestamp"]));
    since.map_or_else(|| "<unknown>".to_owned(), |since| duration(now.since(since)))
}

/// Formats as kubectl does: `90s`, `5m30s`, `4d2h`.
pub fn duration(time: Duration) -> String {
    let seconds = time.as_secs();
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    let rest = |count: u64, unit: char| if count == 0 { String::new() } else { format!("{count}{unit}") };
    match (minutes, hours, days) {
        (..2, ..) => format!("{seconds}s"),
        (..10, ..) => format!("{minutes}m{}", rest(seconds % 60, 's')),
        (_, ..3, _) => format!("{minutes}m"),
        (_, ..8, _) => format!("{hours}h{}", rest(minutes % 60, 'm')),
        (.., ..2) => format!("{hours}h"),
        (.., ..8) => format!("{days}d{}", rest(hours % 24, 'h')),
        (.., ..730) => format!("{days}d"),
        _ => format!("{}y{}", days / 365, rest(days % 365, 'd')),
    }
}

/// The resourceVersion of an object that changed at this index of the log. Lists have the odd numbers.
pub fn version(index: u64) -> String {
    index.max(1).saturating_mul(2).to_string()
}

/// The index of the log in an object's resourceVersion.
pub fn index_of(object: &Value) -> Option<u64> {
    Some(object["metadata"]["resourceVersion"].text().parse::<u64>().ok()? / 2)
}

/// Begins a derived object. Its uid is [`uid`] of the seed.
pub fn derived(plural: &str, namespace: &str, name: &str, seed: &str, created: Timestamp, index: u64) -> Value {
    let resource = catalog::by_plural(plural);
    let mut object = json!({
        "apiVersion": resource.map(|resource| resource.api_version()),
        "kind": resource.map(|resource| resource.kind),
        "metadata": {"name": name, "uid": uid(seed), "resourceVersion": version(index), "creationTimestamp": time(created)},
    });
    if !namespace.is_empty() {
        object["metadata"]["namespace"] = namespace.into();
    }
    object
}

/// An entry of `ownerReferences` that names this object as the controller.
pub fn owner_reference(owner: &Value) -> Value {
    json!({
        "apiVersion": owner["apiVersion"],
        "kind": owner["kind"],
        "name": owner.name(),
        "uid": owner["metadata"]["uid"],
        "controller": true,
        "blockOwnerDeletion": true,
    })
}

pub(crate) fn owners(object: &Value) -> &[Value] {
    object["metadata"]["ownerReferences"].items()
}

pub(crate) fn remove_owner(object: &mut Value, uid: &str) {
    retain(object, "ownerReferences", &|owner| owner["uid"] != uid);
}

/// Keeps some items of a list in the metadata. An empty list is left out.
pub(crate) fn retain(object: &mut Value, list: &str, is_kept: &dyn Fn(&Value) -> bool) {
    let Some(Value::Array(items)) = object["metadata"].get_mut(list) else { return };
    items.retain(is_kept);
    if items.is_empty() {
        object["metadata"].remove_member(list);
    }
}

pub fn is_terminating(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}
