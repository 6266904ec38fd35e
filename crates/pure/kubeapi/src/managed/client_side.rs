//! Lets a user change between `kubectl apply` and `kubectl apply --server-side` without conflicts.

use serde_json::Value;

use super::field_set::FieldSet;
use super::parts::{Part, compare};

pub(super) const KUBECTL: &str = "kubectl";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Kubernetes' limit of all annotations of an object.
const MAX_ANNOTATION_BYTES: usize = 256 << 10;

/// The fields that still have the value which the last client-side apply gave them.
pub(super) fn unchanged_fields(live: &Part<'_>) -> Option<FieldSet> {
    let config: Value = serde_json::from_str(live.value["metadata"]["annotations"][LAST_APPLIED].as_str()?).ok()?;
    let config = Part::root(live.schema?, &config);
    let mut fields = config.applied_fields().ok()?;
    let since = compare(Some(&config), Some(live));
    fields.subtract(&since.changed);
    fields.subtract(&since.removed);
    Some(fields)
}

/// Keeps the annotation of client-side apply up to date, if the object has it.
pub(super) fn remember(object: &mut Value, config: &Value) {
    let Some(Value::Object(annotations)) = object.pointer_mut("/metadata/annotations") else { return };
    let Some(last_applied) = annotations.get_mut(LAST_APPLIED) else { return };
    let mut config = config.clone();
    if let Some(Value::Object(own)) = config.pointer_mut("/metadata/annotations") {
        own.shift_remove(LAST_APPLIED);
    }
    config.sort_all_objects();
    *last_applied = format!("{config}\n").into();
    let bytes: usize = annotations.iter().map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum();
    if bytes > MAX_ANNOTATION_BYTES {
        annotations.shift_remove(LAST_APPLIED);
    }
}
