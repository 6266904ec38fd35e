//! Helpers that read values from a loaded Compose project as the model's types. An absent key gives the default.

use std::collections::BTreeMap;

use skep_compose::{Node, Value};
use skep_model::containers::container::Ulimit;

/// Returns a scalar as text.
pub(crate) fn scalar(node: &Node) -> String {
    match &node.value {
        Value::Text(text) => text.clone(),
        Value::Bool(value) => value.to_string(),
        Value::Int(value) => value.to_string(),
        Value::Float(value) => value.to_string(),
        Value::Null | Value::List(_) | Value::Map(_) => String::new(),
    }
}

pub(crate) fn string(node: &Node, key: &str) -> String {
    node.get(key).map(scalar).unwrap_or_default()
}

pub(crate) fn strings(node: &Node, key: &str) -> Vec<String> {
    node.list(key).iter().map(scalar).collect()
}

pub(crate) fn string_map(node: &Node, key: &str) -> BTreeMap<String, String> {
    node.map(key).map(|(name, value)| (name.to_owned(), scalar(value))).collect()
}

pub(crate) fn int(node: &Node, key: &str) -> i64 {
    node.get(key).and_then(Node::as_int).unwrap_or(0)
}

/// Whether a value asks for something: it is not null, false, 0 or empty.
pub(crate) fn is_set(node: &Node) -> bool {
    match &node.value {
        Value::Null | Value::Bool(false) | Value::Int(0) => false,
        Value::Text(text) => !text.is_empty(),
        Value::List(items) => !items.is_empty(),
        Value::Map(entries) => !entries.is_empty(),
        Value::Bool(true) | Value::Int(_) | Value::Float(_) => true,
    }
}

/// Returns the value under `key` if it is set.
pub(crate) fn given<'a>(node: &'a Node, key: &str) -> Option<&'a Node> {
    node.get(key).filter(|value| is_set(value))
}

/// Returns `extra_hosts` as pairs of name and address.
pub(crate) fn extra_hosts(node: &Node) -> impl Iterator<Item = (&str, &str)> {
    node.list("extra_hosts").iter().filter_map(|host| host.as_str()?.split_once('='))
}

pub(crate) fn ulimits(node: &Node) -> Vec<Ulimit> {
    let limit = |(name, limit): (&str, &Node)| {
        let (soft, hard) = limit.as_int().map_or((int(limit, "soft"), int(limit, "hard")), |both| (both, both));
        Ulimit { name: name.to_owned(), soft, hard }
    };
    node.map("ulimits").map(limit).collect()
}

/// Whether the missing source of a bind mount is made, as it is for the short form.
pub(crate) fn creates_source(item: &Node) -> bool {
    item.get("bind").is_some_and(|bind| bind.get("create_host_path").and_then(Node::as_bool) != Some(false))
}
