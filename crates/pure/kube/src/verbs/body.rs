//! Checks the Kubernetes object in a write request: its fields must have the right types, and its kind, name and
//! namespace must match the URL. Also makes up a name for `generateName`.

use serde_json::Value;
use skep_kubeapi::custom::{add_defaults, prune};
use skep_kubeapi::{Resource, Status, decode};

use super::request::{Request, Validation};
use crate::custom;
use crate::json::Json;
use crate::write::Write;

/// The letters of generated names. They have no vowels, so they spell no word.
const LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
const GENERATED_LETTERS: usize = 5;
const MAX_PREFIX: usize = 63 - GENERATED_LETTERS;
/// Number of unknown fields that an answer names.
const MAX_NAMED: usize = 20;

/// Checks the types of all fields, and that the object is the one in the URL.
pub(super) fn conform(
    write: &mut Write<'_>,
    request: &Request,
    resource: &Resource,
    mut object: Value,
) -> Result<Value, Status> {
    if !object.is_object() {
        return Err(Status::bad_request(format!("the body must be a {}", resource.kind)));
    }
    let mut unknown = decode::conform(resource, &mut object)?;
    if let Some(version) = custom::definition(write.view, resource.stored_as())
        .as_ref()
        .and_then(|definition| definition.version(resource.version))
    {
        unknown.extend(prune(&version.schema, &mut object));
        add_defaults(&version.schema, &mut object);
        object.sort_all_objects();
        version.deprecation.iter().for_each(|text| write.warn(text));
    }
    let complaints = Vec::from_iter(unknown.iter().take(MAX_NAMED).map(|path| format!("unknown field {path:?}")));
    match request.validation {
        Validation::Strict if !complaints.is_empty() => {
            let (kind, version, complaints) = (resource.kind, resource.version, complaints.join(", "));
            return Err(Status::bad_request(format!(
                "{kind} in version {version:?} cannot be handled as a {kind}: strict decoding error: {complaints}"
            )));
        }
        Validation::Warn => complaints.into_iter().for_each(|complaint| write.warn(complaint)),
        Validation::Strict | Validation::Ignore => {}
    }

    fill_in(&mut object, "kind", resource.kind)?;
    fill_in(&mut object, "apiVersion", &resource.api_version())?;
    if write.name.name.is_empty() {
        write.name.name = name_of_new(write, &object);
    }
    let metadata = &mut object["metadata"];
    fill_in(metadata, "name", &write.name.name)?;
    if write.name.namespace.is_empty() {
        metadata.remove_member("namespace");
    } else {
        fill_in(metadata, "namespace", &write.name.namespace)?;
    }
    Ok(object)
}

fn fill_in(parent: &mut Value, key: &str, expected: &str) -> Result<(), Status> {
    let given = parent[key].text();
    if !given.is_empty() && given != expected {
        return Err(Status::bad_request(format!(
            "the {key} of the object ({given}) does not match the {key} on the URL ({expected})"
        )));
    }
    parent[key] = expected.into();
    Ok(())
}

fn name_of_new(write: &mut Write<'_>, object: &Value) -> String {
    let prefix = object["metadata"]["generateName"].text();
    if !object.name().is_empty() || prefix.is_empty() {
        return object.name().to_owned();
    }
    let letters = (0..GENERATED_LETTERS).map(|_| char::from(LETTERS[write.random() as usize % LETTERS.len()]));
    prefix.chars().take(MAX_PREFIX).chain(letters).collect()
}
