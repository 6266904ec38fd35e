//! Prunes a custom object: removes the fields that its schema does not have, and adds the schema's defaults.

use serde_json::Value;

/// Every object has these, whatever its schema says.
const COMMON: [&str; 3] = ["apiVersion", "kind", "metadata"];
/// Limit of the JSON that defaults add to one object. A long list multiplies the defaults of its items.
const MAX_DEFAULT_BYTES: usize = 1 << 20;

pub(super) fn member_schema<'a>(schema: &'a Value, name: &str) -> Option<&'a Value> {
    schema["properties"].get(name).or(schema.get("additionalProperties").filter(|others| **others != false))
}

pub(super) fn below(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

/// Returns the paths of the unknown fields. A null goes too, unless the schema allows it.
pub fn prune(schema: &Value, object: &mut Value) -> Vec<String> {
    let mut unknown = Vec::new();
    prune_part(schema, object, "", false, &mut unknown);
    unknown
}

fn prune_part(schema: &Value, value: &mut Value, path: &str, is_in_open_list: bool, unknown: &mut Vec<String>) {
    let is_open = is_in_open_list || schema["x-kubernetes-preserve-unknown-fields"] == true || *schema == true;
    let is_whole_object = path.is_empty() || schema["x-kubernetes-embedded-resource"] == true;
    match value {
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                prune_part(&schema["items"], item, &format!("{path}[{index}]"), is_open, unknown);
            }
        }
        Value::Object(members) => members.retain(|name, member| match member_schema(schema, name) {
            _ if is_whole_object && COMMON.contains(&name.as_str()) => true,
            Some(inner) => {
                prune_part(inner, member, &below(path, name), false, unknown);
                !member.is_null() || inner["nullable"] == true
            }
            None if is_open => true,
            None => {
                unknown.push(below(path, name));
                false
            }
        }),
        _ => {}
    }
}

/// An object that reaches the limit of defaults is too large to be stored.
pub fn add_defaults(schema: &Value, object: &mut Value) {
    fill(schema, object, &mut 0);
}

fn fill(schema: &Value, value: &mut Value, added_bytes: &mut usize) {
    match value {
        _ if *added_bytes > MAX_DEFAULT_BYTES => {}
        Value::Array(items) => items.iter_mut().for_each(|item| fill(&schema["items"], item, added_bytes)),
        Value::Object(members) => {
            for (name, property) in schema["properties"].as_object().into_iter().flatten() {
                if !property["default"].is_null() && !members.contains_key(name) {
                    *added_bytes += name.len() + property["default"].to_string().len();
                    members.insert(name.clone(), property["default"].clone());
                }
            }
            for (name, member) in members {
                if let Some(inner) = member_schema(schema, name) {
                    fill(inner, member, added_bytes);
                }
            }
        }
        _ => {}
    }
}
