//! A set of field paths in an object, such as the fields that one client owns in server-side apply. Converts the set to
//! and from `fieldsV1`, its JSON form in `metadata.managedFields`.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

/// A tree of steps: `f:NAME` for a member, `k:{KEYS}` for an item of a keyed list, `v:VALUE` for an item of a set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FieldSet {
    /// Whether the path that ends here is in the set.
    pub(super) is_member: bool,
    /// No child is empty.
    pub(super) children: BTreeMap<String, FieldSet>,
}

impl FieldSet {
    pub(super) fn is_empty(&self) -> bool {
        !self.is_member && self.children.is_empty()
    }

    pub(super) fn put(&mut self, step: &str, child: Self) {
        if !child.is_empty() {
            self.children.insert(step.to_owned(), child);
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.is_member |= other.is_member;
        for (step, child) in &other.children {
            self.children.entry(step.clone()).or_default().add(child);
        }
    }

    pub(super) fn subtract(&mut self, other: &Self) {
        self.is_member &= !other.is_member;
        self.children.retain(|step, child| {
            if let Some(unwanted) = other.children.get(step) {
                child.subtract(unwanted);
            }
            !child.is_empty()
        });
    }

    pub(super) fn intersection(&self, other: &Self) -> Self {
        let mut both = Self { is_member: self.is_member && other.is_member, ..Self::default() };
        for (step, child) in &self.children {
            if let Some(other) = other.children.get(step) {
                both.put(step, child.intersection(other));
            }
        }
        both
    }

    pub(super) fn from_json(json: &Value) -> Option<Self> {
        let mut set = Self::default();
        for (step, below) in json.as_object()? {
            if step == "." {
                set.is_member = true;
                continue;
            }
            let mut child = Self::from_json(below)?;
            child.is_member |= child.children.is_empty();
            set.put(step, child);
        }
        Some(set)
    }

    pub(super) fn to_json(&self) -> Value {
        let own = (self.is_member && !self.children.is_empty()).then(|| (".".to_owned(), json!({})));
        let children = self.children.iter().map(|(step, child)| (step.clone(), child.to_json()));
        Value::Object(own.into_iter().chain(children).collect())
    }

    /// The paths as messages show them, such as `.spec.containers[name="web"].image`.
    pub(super) fn paths(&self) -> Vec<String> {
        let members = self.children.iter().filter(|(_, child)| child.is_member);
        let mut paths: Vec<_> = members.map(|(step, _)| step_text(step)).collect();
        for (step, child) in &self.children {
            let prefix = step_text(step);
            paths.extend(child.paths().iter().map(|rest| format!("{prefix}{rest}")));
        }
        paths
    }
}

pub(super) fn step_text(step: &str) -> String {
    match step.split_once(':') {
        Some(("f", name)) => format!(".{name}"),
        Some(("v", value)) => format!("[={value}]"),
        Some(("k", keys)) => {
            let keys: Map<String, Value> = serde_json::from_str(keys).unwrap_or_default();
            let pairs: Vec<_> = keys.iter().map(|(name, value)| format!("{name}={value}")).collect();
            format!("[{}]", pairs.join(","))
        }
        _ => format!("[{step}]"),
    }
}
