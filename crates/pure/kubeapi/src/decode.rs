//! Turns the body of a request into an object whose fields have the right types.

mod conform;
mod definitions;
mod protobuf;
mod times;
mod wire;

use serde_json::Value;

pub use self::conform::conform;
use crate::status::Status;

/// As in Kubernetes.
const MAX_BYTES: usize = 3 << 20;

/// Reads JSON, YAML or protobuf. A body without a content type is JSON.
pub fn body(content_type: &str, bytes: &[u8]) -> Result<Value, Status> {
    if bytes.len() > MAX_BYTES {
        return Err(Status::new(413, "RequestEntityTooLarge", format!("the body has more than {MAX_BYTES} bytes")));
    }
    if is_crowded_json(bytes) {
        return Err(conform::too_many_values());
    }
    let media_type = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let value = match media_type.as_str() {
        "" | "application/json" => json(bytes),
        patch if patch.ends_with("-patch+json") => json(bytes),
        "application/yaml" | "application/apply-patch+yaml" => json(bytes).or_else(|_| yaml(bytes)),
        "application/vnd.kubernetes.protobuf" => protobuf::object(bytes).map_err(str::to_owned),
        other => {
            let message = format!("the body must be JSON, YAML or Kubernetes' protobuf, not {other}");
            return Err(Status::new(415, "UnsupportedMediaType", message));
        }
    };
    let value = value.map_err(|why| Status::bad_request(format!("the body cannot be read: {why}")))?;
    conform::check_size(&value)?;
    Ok(value)
}

/// Finds too many values before they take memory. Each one follows a comma or an opening bracket.
fn is_crowded_json(bytes: &[u8]) -> bool {
    if !matches!(bytes.trim_ascii_start().first(), Some(b'{' | b'[')) {
        return false;
    }
    let (mut values, mut is_in_text) = (0, false);
    let mut rest = bytes.iter();
    while let Some(byte) = rest.next() {
        match byte {
            b'\\' => _ = rest.next(),
            b'"' => is_in_text = !is_in_text,
            b',' | b'[' | b'{' if !is_in_text => values += 1,
            _ => {}
        }
    }
    values > conform::MAX_VALUES
}

fn json(bytes: &[u8]) -> Result<Value, String> {
    serde_json::from_slice(bytes).map_err(|error| error.to_string())
}

fn yaml(bytes: &[u8]) -> Result<Value, String> {
    /// Values that aliases may add to a body, which has at most one for each byte without them.
    const ALIASED_VALUES: usize = 10_000;
    let max_nodes = (bytes.len() + ALIASED_VALUES).min(serde_saphyr::Budget::default().max_nodes);
    let options = serde_saphyr::options! {
        // File modes are written as 0644.
        legacy_octal_numbers: true,
        // The lines around a fault may hold a secret.
        with_snippet: false,
        // Aliases must not make it larger than a body may be.
        budget: serde_saphyr::budget! { max_total_scalar_bytes: MAX_BYTES, max_nodes: max_nodes },
    };
    serde_saphyr::from_slice_with_options(bytes, options).map_err(|error| error.to_string())
}
