//! Escapes `{{` in the values of a Compose file, because nodes expand Go templates in variables, host names and mounts.
//!
//! Docker Compose passes `{{ user }}` on unchanged, but `docker stack deploy` treats `{{.Task.Slot}}` as a template. To
//! serve both kinds of files, a `{{…}}` stays a template only if it reads a field of the service, the node or the task.

use std::cell::Cell;

use serde_json::Value;
use skep_model::services::template::{Scope, expand};

/// An action that prints `{{`.
const BRACES: &str = r#"{{"{{"}}"#;
/// Limit of the length of one action. It keeps the search for an action's end linear.
const MAX_ACTION_BYTES: usize = 256;

/// Returns the template that gives `text`, apart from the swarm's own actions in it.
pub(crate) fn escape(text: &str) -> String {
    if !text.contains("{{") || (is_template(text) && !has_foreign_action(text)) {
        return text.to_owned();
    }
    let mut escaped = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("{{") {
        escaped.push_str(before);
        match action_at(&rest[before.len()..]).filter(|action| is_template(action)) {
            Some(action) => {
                escaped.push_str(action);
                rest = &rest[before.len() + action.len()..];
            }
            None => {
                escaped.push_str(BRACES);
                rest = after;
            }
        }
    }
    escaped + rest
}

/// Returns the template that gives exactly `text`.
pub(crate) fn literal(text: &str) -> String {
    text.replace("{{", BRACES)
}

/// Whether a text that [`escape`] returned differs between tasks.
pub(crate) fn has_action(escaped: &str) -> bool {
    escaped.replace(BRACES, "").contains("{{")
}

/// Returns the beginning of `text` up to the first `}}`.
fn action_at(text: &str) -> Option<&str> {
    let end = text.as_bytes().windows(2).take(MAX_ACTION_BYTES).position(|pair| pair == b"}}")?;
    text.get(..end + 2)
}

/// A branch that is not taken here may be taken on a node, so each of its actions must be the swarm's, too.
fn has_foreign_action(text: &str) -> bool {
    let is_own = |action: &str| {
        let inner = action.trim_matches(['{', '}', '-', ' ']);
        let is_structure = ["if ", "else", "end", "\"", "`"].iter().any(|start| inner.starts_with(start));
        is_structure || is_template(action)
    };
    text.match_indices("{{").any(|(start, _)| !action_at(&text[start..]).is_some_and(is_own))
}

fn is_template(text: &str) -> bool {
    let scope = ProbeScope { has_read_field: Cell::new(false) };
    expand(text, &scope).is_ok() && scope.has_read_field.get()
}

/// The fields and functions of `skep_model::services::template::Context`, with any label.
struct ProbeScope {
    has_read_field: Cell<bool>,
}

impl Scope for ProbeScope {
    fn field(&self, path: &[String]) -> Result<Value, String> {
        let names: Vec<&str> = path.iter().map(String::as_str).collect();
        let value = match names[..] {
            ["Service", "Labels"] => Value::Object(serde_json::Map::new()),
            ["Service", "ID" | "Name"]
            | ["Service", "Labels", _]
            | ["Node", "ID" | "Hostname"]
            | ["Node", "Platform", "OS" | "Architecture"]
            | ["Task", "ID" | "Name" | "Slot"] => Value::String("1".to_owned()),
            _ => return Err(String::new()),
        };
        self.has_read_field.set(true);
        Ok(value)
    }

    fn call(&self, name: &str, _: &[Value]) -> Option<Result<String, String>> {
        (name == "join").then(|| Ok(String::new()))
    }

    fn has_loops(&self) -> bool {
        false
    }
}
