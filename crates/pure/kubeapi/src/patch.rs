//! Applies the patch in a PATCH request, according to its type. Server-side apply is in [`crate::managed`].

mod operations;
mod order;
mod strategic;
#[cfg(test)]
mod tests;

use serde_json::Value;

use crate::catalog::Resource;
use crate::schema;
use crate::status::Status;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchType {
    /// A list of operations (RFC 6902).
    Json,
    /// A partial object, whose lists replace the old ones (RFC 7386).
    Merge,
    /// A partial object, whose lists are merged by the keys that the schema names.
    Strategic,
    Apply,
}

impl PatchType {
    pub fn of(content_type: &str) -> Option<Self> {
        match content_type.split(';').next()?.trim() {
            "application/json-patch+json" => Some(Self::Json),
            "application/merge-patch+json" => Some(Self::Merge),
            "application/strategic-merge-patch+json" => Some(Self::Strategic),
            "application/apply-patch+yaml" => Some(Self::Apply),
            _ => None,
        }
    }
}

/// Returns the patched object, which is not yet checked against its schema.
pub fn apply(resource: &Resource, patch_type: PatchType, live: &Value, patch: &Value) -> Result<Value, Status> {
    let mut object = live.clone();
    match (patch_type, &mut object, patch) {
        (PatchType::Json, object, _) => operations::apply(object, patch)?,
        (PatchType::Merge, object, Value::Object(_)) => json_patch::merge(object, patch),
        (PatchType::Strategic, ..) if resource.custom.is_some() => {
            return Err(Status::new(
                415,
                "UnsupportedMediaType",
                "a custom resource takes no strategic patch: use --type merge",
            ));
        }
        (PatchType::Strategic, Value::Object(object), Value::Object(patch)) => {
            strategic::merge_map(Some(schema::of(resource)), object, patch)?;
        }
        (PatchType::Apply, ..) => return Err(Status::bad_request("server-side apply is not supported here")),
        _ => return Err(Status::bad_request("the patch must be a JSON object")),
    }
    if !object.is_object() {
        return Err(Status::bad_request("the result of the patch is not a JSON object"));
    }
    Ok(object)
}
