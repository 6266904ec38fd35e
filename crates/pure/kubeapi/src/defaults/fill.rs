//! Helpers that set default values in a JSON object, at paths such as `spec.replicas`.

use serde_json::Value;

/// Sets a field that is missing or empty, and makes the objects that lead to it.
pub(super) fn fill(object: &mut Value, path: &str, default: impl Into<Value>) {
    let mut field = object;
    for key in path.split('.') {
        if !field.is_object() && !field.is_null() {
            return;
        }
        field = &mut field[key];
    }
    if field.is_null() || *field == "" || field.as_array().is_some_and(Vec::is_empty) {
        *field = default.into();
    }
}

/// Edits each object that exists at a path. The path passes through lists, and `a|b` is either field.
pub(super) fn each(value: &mut Value, path: &str, edit: &dyn Fn(&mut Value)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| each(item, path, edit)),
        Value::Object(_) if path.is_empty() => edit(value),
        Value::Object(members) => {
            let (keys, rest) = path.split_once('.').unwrap_or((path, ""));
            for key in keys.split('|') {
                if let Some(member) = members.get_mut(key) {
                    each(member, rest, edit);
                }
            }
        }
        _ => {}
    }
}
