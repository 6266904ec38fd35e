//! Normalizes a JSON object as Kubernetes does by decoding it into Go types: refuses wrong types, and drops empty
//! values and unknown fields.

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use serde_json::{Map, Value, json};

use super::times;
use crate::catalog::Resource;
use crate::quantity;
use crate::schema::table::{Shape, WhenEmpty};
use crate::schema::{self, Schema};
use crate::status::Status;

const MAX_DEPTH: usize = 64;
/// A value takes up to a hundred times more memory than its text.
pub(super) const MAX_VALUES: usize = 100_000;
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));

/// Refuses wrong types, drops empty values, and writes quantities and times in their usual way.
/// Unknown fields are removed, and their paths returned.
pub fn conform(resource: &Resource, object: &mut Value) -> Result<Vec<String>, Status> {
    check_size(object)?;
    let mut unknown = Vec::new();
    any(schema::of(resource), object, "", &mut unknown).map_err(|why| {
        let Resource { kind, version, .. } = resource;
        Status::bad_request(format!("{kind} in version {version:?} cannot be handled as a {kind}: {why}"))
    })?;
    Ok(unknown)
}

pub(super) fn check_size(value: &Value) -> Result<(), Status> {
    match count(value, MAX_DEPTH) {
        Some(..=MAX_VALUES) => Ok(()),
        Some(_) => Err(too_many_values()),
        None => Err(Status::bad_request(format!("the object has more than {MAX_DEPTH} levels"))),
    }
}

pub(super) fn too_many_values() -> Status {
    Status::new(413, "RequestEntityTooLarge", format!("the object has more than {MAX_VALUES} values"))
}

/// `None` if it has more than `levels` levels.
fn count(value: &Value, levels: usize) -> Option<usize> {
    let below = levels.checked_sub(1)?;
    let add = |sum, part| Some(sum + count(part, below)?);
    match value {
        Value::Array(items) => items.iter().try_fold(1, add),
        Value::Object(members) => members.values().try_fold(1, add),
        _ => Some(1),
    }
}

/// The error never repeats the value, which may be a secret.
fn any(schema: Schema, value: &mut Value, path: &str, unknown: &mut Vec<String>) -> Result<(), String> {
    let shape = schema.shape();
    if value.is_null() {
        *value = empty(shape);
    }
    match (shape, value) {
        (Shape::Anything, _) | (Shape::Text | Shape::IntOrText, Value::String(_)) | (Shape::Bool, Value::Bool(_)) => {}
        (Shape::Open, Value::Object(members)) => {
            for field in schema.declarations().iter().filter(|field| !field.schema().is_open()) {
                any(field.schema(), members.entry(&field.name).or_insert(Value::Null), &field.name, unknown)?;
            }
        }
        (Shape::Struct, Value::Object(members)) => fields(schema, members, path, unknown)?,
        (Shape::List, Value::Array(items)) => {
            for (index, item) in items.iter_mut().enumerate() {
                any(schema.element(), item, &format!("{path}[{index}]"), unknown)?;
            }
        }
        (Shape::Map, Value::Object(members)) => {
            members.sort_keys();
            for (key, member) in members {
                any(schema.element(), member, &format!("{path}[{key}]"), unknown)?;
            }
        }
        (_, value) => {
            let place = if path.is_empty() { "it" } else { path };
            *value = normalised(shape, value).ok_or_else(|| format!("{place} must be {}", expected(shape)))?;
        }
    }
    Ok(())
}

/// Puts them in the order of their declaration, so that equal objects have equal text.
fn fields(
    schema: Schema,
    members: &mut Map<String, Value>,
    path: &str,
    unknown: &mut Vec<String>,
) -> Result<(), String> {
    let path_of = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
    let mut given = std::mem::take(members);
    for field in schema.declarations() {
        let mut value = given.swap_remove(&field.name).unwrap_or_default();
        if value.is_null() && field.when_empty != WhenEmpty::Added {
            continue;
        }
        any(field.schema(), &mut value, &path_of(&field.name), unknown)?;
        if field.when_empty != WhenEmpty::Dropped || value != empty(field.schema().shape()) {
            members.insert(field.name.clone(), value);
        }
    }
    given.sort_keys();
    unknown.extend(given.keys().map(|name| path_of(name)));
    Ok(())
}

fn normalised(shape: Shape, value: &Value) -> Option<Value> {
    Some(match shape {
        Shape::Int32 | Shape::IntOrText => i32::try_from(value.as_i64()?).ok()?.into(),
        Shape::Int64 => value.as_i64()?.into(),
        Shape::Quantity => quantity::normalised(value)?.into(),
        Shape::Time | Shape::MicroTime => times::normalised(value.as_str()?, shape)?.into(),
        Shape::Bytes => BASE64.encode(BASE64.decode(value.as_str()?.replace(['\r', '\n'], "")).ok()?).into(),
        Shape::Anything | Shape::Open | Shape::Struct | Shape::List | Shape::Map | Shape::Text | Shape::Bool => {
            return None;
        }
    })
}

pub(super) fn empty(shape: Shape) -> Value {
    match shape {
        Shape::Anything | Shape::Open | Shape::Time | Shape::MicroTime => Value::Null,
        Shape::Struct | Shape::Map => json!({}),
        Shape::List => json!([]),
        Shape::Text | Shape::Bytes => json!(""),
        Shape::Bool => json!(false),
        Shape::Int32 | Shape::Int64 | Shape::IntOrText => json!(0),
        Shape::Quantity => json!("0"),
    }
}

fn expected(shape: Shape) -> &'static str {
    match shape {
        Shape::Anything | Shape::Open | Shape::Struct | Shape::Map => "an object",
        Shape::List => "a list",
        Shape::Text => "a string",
        Shape::Bytes => "a string in base64",
        Shape::Bool => "true or false",
        Shape::Int32 => "a whole number of 32 bits",
        Shape::Int64 => "a whole number of 64 bits",
        Shape::IntOrText => "a whole number of 32 bits or a string",
        Shape::Quantity => "a quantity, such as 100m or 2Gi",
        Shape::Time | Shape::MicroTime => "a time, such as 2025-01-31T12:00:00Z",
    }
}
