//! JSON Patch (RFC 6902), with limits. Without the limits, a few `copy` operations could fill the memory, and a few
//! `move` operations could overflow the stack.

use json_patch::PatchOperation;
use serde::Deserialize;
use serde_json::Value;

use crate::status::Status;

const MAX_OPERATIONS: usize = 10_000;
/// Approximate memory of all values that one patch copies or moves.
const MAX_COPIED_BYTES: usize = 3 << 20;
const MAX_DEPTH: usize = 100;

pub(super) fn apply(object: &mut Value, patch: &Value) -> Result<(), Status> {
    let operations = patch.as_array().ok_or_else(|| Status::bad_request("a JSON patch must be a list"))?;
    if operations.len() > MAX_OPERATIONS {
        return Err(too_large(&format!("has more than {MAX_OPERATIONS} operations")));
    }
    let mut copied_bytes = 0;
    for (index, written) in operations.iter().enumerate() {
        let path = written["path"].as_str().unwrap_or_default();
        let failed =
            |why: String| Status::new(422, "Invalid", format!("operation {index} of the patch, at {path:?}: {why}"));
        // Kubernetes takes a missing value for null.
        let mut complete = written.as_object().cloned().unwrap_or_default();
        complete.entry("value").or_insert(Value::Null);
        let mut operation =
            PatchOperation::deserialize(&Value::Object(complete)).map_err(|error| failed(error.to_string()))?;
        let placed = match operation {
            PatchOperation::Copy(_) | PatchOperation::Move(_) => {
                let source = written["from"].as_str().and_then(|from| object.pointer(from));
                copied_bytes += source.map_or(0, size);
                source
            }
            _ => written.get("value"),
        };
        if copied_bytes > MAX_COPIED_BYTES {
            return Err(too_large(&format!("copies or moves more than {MAX_COPIED_BYTES} bytes")));
        }
        if path.matches('/').count() + placed.map_or(0, depth) > MAX_DEPTH {
            return Err(too_large(&format!("nests values more than {MAX_DEPTH} deep")));
        }
        // Unlike the RFC, Kubernetes takes a missing member for null, and clients rely on it.
        if is_missing_member(object, path) {
            operation = match operation {
                PatchOperation::Test(test) if test.value.is_null() => continue,
                PatchOperation::Replace(replace) => {
                    PatchOperation::Add(json_patch::AddOperation { path: replace.path, value: replace.value })
                }
                other => other,
            };
        }
        json_patch::patch(object, &[operation]).map_err(|error| failed(error.kind.to_string()))?;
    }
    Ok(())
}

fn is_missing_member(object: &Value, path: &str) -> bool {
    let parent = path.rsplit_once('/').and_then(|(parent, _)| object.pointer(parent));
    parent.is_some_and(Value::is_object) && object.pointer(path).is_none()
}

fn too_large(why: &str) -> Status {
    Status::new(413, "RequestEntityTooLarge", format!("the JSON patch {why}"))
}

fn size(value: &Value) -> usize {
    let content = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(size).sum(),
        Value::Object(members) => members.iter().map(|(name, member)| name.len() + size(member)).sum(),
        _ => 0,
    };
    size_of::<Value>() + content
}

fn depth(value: &Value) -> usize {
    let deepest = match value {
        Value::Array(items) => items.iter().map(depth).max(),
        Value::Object(members) => members.values().map(depth).max(),
        _ => None,
    };
    deepest.map_or(0, |below| below + 1)
}
