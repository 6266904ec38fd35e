//! Hides the values of variables in the objects of a namespace that the reader may not change.

use serde_json::Value;
use skep_model::admin::access::Role;
use skep_model::worker::mask::HIDDEN;

use super::target::Target;
use crate::json::Json;

/// kubectl keeps a copy of the whole object in this annotation.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

impl Target {
    pub(super) fn may_hide_values(&self) -> bool {
        self.resource.is_namespaced && self.reader != Role::Admin
    }

    pub(super) fn hide_values(&self, object: &mut Value) {
        if !self.may_hide_values() || self.reader.may_change(object.namespace()) {
            return;
        }
        if self.resource.stored_as() == "configmaps" {
            object.get_mut("data").into_iter().for_each(hide_texts);
            object.remove_member("binaryData");
        }
        hide_in_containers(object);
    }
}

/// Goes by the names of fields, because many kinds have pod templates, custom ones too.
fn hide_in_containers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(hide_in_containers),
        Value::Object(members) => {
            members.remove(LAST_APPLIED);
            for (key, member) in members {
                match (key.as_str(), member) {
                    ("command" | "args", words @ Value::Array(_)) => hide_texts(words),
                    ("env" | "httpHeaders", Value::Array(pairs)) => {
                        pairs.iter_mut().filter_map(|pair| pair.get_mut("value")).for_each(hide_texts);
                    }
                    (_, other) => hide_in_containers(other),
                }
            }
        }
        _ => {}
    }
}

fn hide_texts(value: &mut Value) {
    match value {
        Value::String(text) => HIDDEN.clone_into(text),
        Value::Array(items) => items.iter_mut().for_each(hide_texts),
        Value::Object(members) => members.values_mut().for_each(hide_texts),
        _ => {}
    }
}
