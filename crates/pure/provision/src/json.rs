//! Helpers that read Docker's objects as untyped JSON. `skep takeover` copies these objects from Docker Swarm to skep,
//! and must preserve even the fields that skep does not know.

use serde_json::Value;

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The name of a swarm's object, a volume, a network or a container.
pub fn name(object: &Value) -> &str {
    text(object["Spec"].get("Name").unwrap_or(&object["Name"])).trim_start_matches('/')
}

pub(crate) fn push(list: &mut Value, item: Value) {
    if !items(list).contains(&item) {
        *list = items(list).iter().cloned().chain([item]).collect();
    }
}

pub(crate) fn pick(object: &Value, keys: &[&str]) -> Value {
    keys.iter().filter_map(|key| Some((*key, object.get(key)?.clone()))).collect()
}

pub fn remove(object: &mut Value, key: &str) {
    if let Some(members) = object.as_object_mut() {
        members.remove(key);
    }
}
