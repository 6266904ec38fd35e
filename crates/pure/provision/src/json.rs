//! Helpers for untyped JSON, such as the requests that are cut out of Docker's objects. The module `docker` has the
//! types by which those objects are read.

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

pub(crate) fn pick(object: &Value, keys: &[&str]) -> Value {
    keys.iter().filter_map(|key| Some((*key, object.get(key)?.clone()))).collect()
}

pub fn remove(object: &mut Value, key: &str) {
    if let Some(members) = object.as_object_mut() {
        members.remove(key);
    }
}
