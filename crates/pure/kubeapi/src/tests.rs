//! Tests of the way from a body to a checked object.

mod bodies;
mod documents;
mod verdicts;

use std::collections::BTreeSet;

use serde_json::Value;

/// One line for each place at which two values differ. Each line begins with the place's JSON pointer.
fn differences(pointer: &str, ours: &Value, real: &Value) -> Vec<String> {
    match (ours, real) {
        (Value::Object(left), Value::Object(right)) => {
            let keys = BTreeSet::from_iter(left.keys().chain(right.keys()));
            keys.into_iter().flat_map(|key| differences(&format!("{pointer}/{key}"), &ours[key], &real[key])).collect()
        }
        (Value::Array(left), Value::Array(right)) if left.len() == right.len() => {
            (0..left.len()).flat_map(|at| differences(&format!("{pointer}/{at}"), &ours[at], &real[at])).collect()
        }
        _ if ours == real => Vec::new(),
        _ => vec![format!("{pointer}: {ours}, but Kubernetes has {real}")],
    }
}
