//! Helpers that read fields from the JSON of a Kubernetes object. A missing field reads as the empty value of its type.
//!
//! The helpers report no type errors, because the object has already passed the schema check.

use serde_json::Value;
use skep_model::Labels;

pub trait Json {
    fn text(&self) -> &str;
    fn items(&self) -> &[Value];
    fn is_true(&self) -> bool;
    fn texts(&self) -> Vec<String>;
    fn text_map(&self) -> Labels;
    /// The name in an object's metadata.
    fn name(&self) -> &str;
    fn namespace(&self) -> &str;
    /// Removes a member, and keeps the order of the others.
    fn remove_member(&mut self, key: &str) -> Option<Value>;
}

impl Json for Value {
    fn text(&self) -> &str {
        self.as_str().unwrap_or("")
    }

    fn items(&self) -> &[Value] {
        self.as_array().map_or(&[], Vec::as_slice)
    }

    fn is_true(&self) -> bool {
        *self == true
    }

    fn texts(&self) -> Vec<String> {
        self.items().iter().map(|item| item.text().to_owned()).collect()
    }

    fn text_map(&self) -> Labels {
        self.as_object().into_iter().flatten().map(|(key, value)| (key.clone(), value.text().to_owned())).collect()
    }

    fn name(&self) -> &str {
        self["metadata"]["name"].text()
    }

    fn namespace(&self) -> &str {
        self["metadata"]["namespace"].text()
    }

    fn remove_member(&mut self, key: &str) -> Option<Value> {
        self.as_object_mut()?.shift_remove(key)
    }
}
