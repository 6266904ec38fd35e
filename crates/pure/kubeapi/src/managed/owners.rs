//! Reads and writes the entries of `metadata.managedFields`, each of which lists the fields that one client owns.

use serde_json::{Value, json};

use super::field_set::FieldSet;
use crate::catalog::Resource;

/// Entries of updates beyond this number are joined, oldest first, as in Kubernetes.
const MAX_UPDATERS: usize = 10;
const JOINED_UPDATERS: &str = "ancient-changes";

/// Members of `metadata` that the server sets.
const UNOWNED_METADATA: &[&str] =
    &["name", "namespace", "uid", "creationTimestamp", "generation", "resourceVersion", "selfLink", "managedFields"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    Apply,
    Update,
}

#[derive(Clone, Debug)]
pub(super) struct Owner {
    pub(super) manager: String,
    pub(super) operation: Operation,
    pub(super) api_version: String,
    pub(super) subresource: String,
    /// Time of its last change to the object. Empty if it has only applied values that were already there.
    pub(super) time: String,
    pub(super) fields: FieldSet,
}

impl Owner {
    fn from_json(entry: &Value) -> Option<Self> {
        let text = |name: &str| entry[name].as_str().unwrap_or_default().to_owned();
        let operation = match entry["operation"].as_str()? {
            "Apply" => Operation::Apply,
            "Update" => Operation::Update,
            _ => return None,
        };
        Some(Self {
            manager: text("manager"),
            operation,
            api_version: entry["apiVersion"].as_str()?.to_owned(),
            subresource: text("subresource"),
            time: text("time"),
            fields: FieldSet::from_json(&entry["fieldsV1"])?,
        })
    }

    fn to_json(&self) -> Value {
        let operation = match self.operation {
            Operation::Apply => "Apply",
            Operation::Update => "Update",
        };
        let members = [
            ("manager", json!(self.manager)),
            ("operation", json!(operation)),
            ("apiVersion", json!(self.api_version)),
            ("time", json!(self.time)),
            ("fieldsType", json!("FieldsV1")),
            ("fieldsV1", self.fields.to_json()),
            ("subresource", json!(self.subresource)),
        ];
        members.into_iter().filter(|(_, value)| value != "").collect()
    }

    /// Its name in a message. No two entries have the same.
    pub(super) fn title(&self) -> String {
        let mut title = format!("{:?}", self.manager);
        if !self.subresource.is_empty() {
            title += &format!(" with subresource {:?}", self.subresource);
        }
        if self.operation == Operation::Update {
            title += &format!(" using {}", self.api_version);
        }
        title
    }
}

/// Returns no owners if any entry is malformed.
pub(super) fn read(object: &Value) -> Vec<Owner> {
    let entries = object["metadata"]["managedFields"].as_array();
    entries.and_then(|entries| entries.iter().map(Owner::from_json).collect()).unwrap_or_default()
}

/// Removes and returns the earlier entry of the same writer.
pub(super) fn take(owners: &mut Vec<Owner>, writer: &Owner) -> Option<Owner> {
    let title = writer.title();
    let index = owners.iter().position(|owner| owner.title() == title)?;
    Some(owners.remove(index))
}

pub(super) fn write(object: &mut Value, mut owners: Vec<Owner>) {
    let Some(Value::Object(metadata)) = object.get_mut("metadata") else { return };
    owners.retain(|owner| !owner.fields.is_empty());
    owners.sort_by_cached_key(|owner| {
        (owner.operation, [&owner.time, &owner.manager, &owner.api_version, &owner.subresource].map(String::clone))
    });
    join_oldest_updaters(&mut owners);
    if owners.is_empty() {
        metadata.shift_remove("managedFields");
    } else {
        metadata.insert("managedFields".to_owned(), owners.iter().map(Owner::to_json).collect());
    }
}

fn join_oldest_updaters(sorted: &mut Vec<Owner>) {
    let first = sorted.partition_point(|owner| owner.operation == Operation::Apply);
    let excess = (sorted.len() - first).saturating_sub(MAX_UPDATERS);
    let oldest: Vec<_> = sorted.drain(first..first + excess).collect();
    for owner in oldest {
        let joined = &mut sorted[first];
        joined.manager = JOINED_UPDATERS.to_owned();
        joined.subresource.clear();
        joined.fields.add(&owner.fields);
    }
}

/// Leaves out the fields that no client owns.
pub(super) fn ownable(resource: &Resource, mut fields: FieldSet) -> FieldSet {
    fields.is_member = false;
    fields.children.retain(|step, _| !matches!(step.as_str(), "f:apiVersion" | "f:kind"));
    // skep computes the status of a built-in kind.
    if resource.custom.is_none() {
        fields.children.remove("f:status");
    }
    if let Some(mut metadata) = fields.children.remove("f:metadata") {
        metadata.is_member = false;
        for name in UNOWNED_METADATA {
            metadata.children.remove(&format!("f:{name}"));
        }
        fields.put("f:metadata", metadata);
    }
    fields
}
