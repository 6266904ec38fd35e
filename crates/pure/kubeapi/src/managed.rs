//! Server-side apply, and the record of which client owns which field (`metadata.managedFields`).
//!
//! A client that applies an object owns the fields that it has set. The apply fails if it would change a field that
//! another client owns. With any other kind of write, the client takes over the fields that it changes.

mod client_side;
mod field_set;
mod merge;
mod owners;
mod parts;
#[cfg(test)]
mod tests;

use serde_json::{Value, json};

use self::field_set::FieldSet;
use self::owners::{Operation, Owner, ownable};
use self::parts::{Difference, Part, compare};
use crate::catalog::Resource;
use crate::schema::Schema;
use crate::schema::table::WhenEmpty;
use crate::status::{Cause, Status};
use crate::{decode, defaults, schema};

/// The client that makes a write.
#[derive(Clone, Copy, Debug)]
pub struct Manager<'a> {
    pub name: &'a str,
    /// Empty for a write of the object itself.
    pub subresource: &'a str,
    /// The present time, in RFC 3339.
    pub time: &'a str,
}

impl Manager<'_> {
    fn owning(&self, resource: &Resource, operation: Operation, fields: FieldSet) -> Owner {
        Owner {
            manager: self.name.to_owned(),
            operation,
            api_version: resource.api_version(),
            subresource: self.subresource.to_owned(),
            time: self.time.to_owned(),
            fields: ownable(resource, fields),
        }
    }
}

/// Applies a configuration as the client sent it. The result has its owners, and is yet to be conformed and defaulted.
pub fn apply(
    resource: &Resource,
    live: Option<&Value>,
    config: &Value,
    manager: &Manager<'_>,
    force: bool,
) -> Result<Value, Status> {
    let schema = schema::of(resource);
    let mut applier = manager.owning(resource, Operation::Apply, applied_fields(resource, config)?);
    let mut owners = live.map_or_else(Vec::new, |live| owners_before_apply(resource, live, manager));
    let earlier = owners::take(&mut owners, &applier);
    let blank = blank(schema);
    let old = Part::root(schema, live.unwrap_or(&blank));

    let mut object = merge::merge(&old, &Part::root(schema, config));
    if let Some(earlier) = &earlier {
        let mut owned = applier.fields.clone();
        owners.iter().for_each(|owner| owned.add(&owner.fields));
        // The metadata stays when its last owned field goes.
        owned.children.entry("f:metadata".to_owned()).or_default().is_member = true;
        object = merge::prune(&Part::root(schema, &object), &ownable(resource, earlier.fields.clone()), Some(&owned));
    }

    let difference = compare(Some(&old), Some(&Part::root(schema, &object)));
    let is_kubectl = manager.name == client_side::KUBECTL;
    if !force {
        let mut contested = difference.changed.clone();
        if is_kubectl && let Some(own) = client_side::unchanged_fields(&old) {
            contested.subtract(&own);
        }
        check_conflicts(&owners, &contested)?;
    }
    disown(&mut owners, &difference);
    if live.is_some_and(|live| is_unchanged(resource, live, &object)) {
        applier.time = earlier.map_or_else(String::new, |earlier| earlier.time);
    }
    if is_kubectl {
        client_side::remember(&mut object, config);
    }
    owners.push(applier);
    owners::write(&mut object, owners);
    Ok(object)
}

/// Records the owners after any write but an apply. `new` has its defaults.
pub fn record_update(resource: &Resource, live: Option<&Value>, new: &mut Value, manager: &Manager<'_>) {
    // A client may rewrite the entries, or clear them with one empty entry. Most send none.
    let mut owners = owners::read(new);
    let is_cleared = new["metadata"]["managedFields"] == json!([{}]);
    if let Some(live) = live.filter(|_| owners.is_empty() && !is_cleared) {
        owners = owners::read(live);
    }
    let difference = changes(resource, live, new);
    // An object without owners gets none until its next apply. A Scale counts as an object of its own.
    let is_concerned =
        |owner: &Owner| manager.subresource != "scale" || !owner.fields.intersection(&difference.changed).is_empty();
    if live.is_none() || owners.iter().any(is_concerned) {
        disown(&mut owners, &difference);
        let mut updater = manager.owning(resource, Operation::Update, difference.changed);
        if !updater.fields.is_empty() {
            if let Some(earlier) = owners::take(&mut owners, &updater) {
                updater.fields.add(&earlier.fields);
            }
            owners.push(updater);
        }
    }
    owners::write(new, owners);
}

fn applied_fields(resource: &Resource, config: &Value) -> Result<FieldSet, Status> {
    let api_version = resource.api_version();
    if config["apiVersion"] != api_version || config["kind"] != resource.kind {
        let needed = format!("apiVersion {api_version} and kind {}", resource.kind);
        return Err(Status::bad_request(format!("the applied configuration must have {needed}")));
    }
    if !config["metadata"]["managedFields"].is_null() {
        return Err(Status::bad_request("metadata.managedFields must be nil"));
    }
    let fields = Part::root(schema::of(resource), config).applied_fields();
    fields.map_err(|fault| Status::bad_request(format!("failed to create typed patch object: {fault}")))
}

fn owners_before_apply(resource: &Resource, live: &Value, manager: &Manager<'_>) -> Vec<Owner> {
    let mut owners = owners::read(live);
    if owners.is_empty() {
        let unknown = Manager { name: "before-first-apply", ..*manager };
        owners.push(unknown.owning(resource, Operation::Update, changes(resource, None, live).changed));
    }
    owners
}

/// The value that a creation is compared with. Nobody owns the structs and lists that Go's empty object has.
fn blank(schema: Schema) -> Value {
    let members = schema.declarations().iter().filter_map(|field| match field.when_empty {
        WhenEmpty::Added => Some((field.name.clone(), blank(field.schema()))),
        WhenEmpty::Kept if field.schema().items().is_some() => Some((field.name.clone(), Value::Null)),
        WhenEmpty::Kept | WhenEmpty::Dropped => None,
    });
    members.collect()
}

fn changes(resource: &Resource, old: Option<&Value>, new: &Value) -> Difference {
    let schema = schema::of(resource);
    compare(Some(&Part::root(schema, old.unwrap_or(&blank(schema)))), Some(&Part::root(schema, new)))
}

fn disown(owners: &mut [Owner], difference: &Difference) {
    for owner in owners {
        owner.fields.subtract(&difference.changed);
        owner.fields.subtract(&difference.removed);
    }
}

/// Whether the object would be stored as it is now. It may be spelt otherwise, such as `0.1` for `100m`.
fn is_unchanged(resource: &Resource, live: &Value, merged: &Value) -> bool {
    let mut stored = merged.clone();
    if decode::conform(resource, &mut stored).is_err() {
        return false;
    }
    defaults::apply(resource, &mut stored);
    let Difference { changed, removed } = changes(resource, Some(live), &stored);
    ownable(resource, changed).is_empty() && ownable(resource, removed).is_empty()
}

/// kubectl parses the causes, so their wording is that of Kubernetes.
fn check_conflicts(owners: &[Owner], changed: &FieldSet) -> Result<(), Status> {
    let mut causes = Vec::new();
    let mut paragraphs = Vec::new();
    for owner in owners {
        let paths = owner.fields.intersection(changed).paths();
        if !paths.is_empty() {
            paragraphs.push(format!("conflicts with {}:\n- {}", owner.title(), paths.join("\n- ")));
        }
        let message = format!("conflict with {}", owner.title());
        let cause = |field| Cause { reason: "FieldManagerConflict", field, message: message.clone() };
        causes.extend(paths.into_iter().map(cause));
    }
    paragraphs.sort();
    let message = match &causes[..] {
        [] => return Ok(()),
        [only] => format!("Apply failed with 1 conflict: {}: {}", only.message, only.field),
        all => format!("Apply failed with {} conflicts: {}", all.len(), paragraphs.join("\n")),
    };
    Err(Status::new(409, "Conflict", message).with_causes(causes))
}
