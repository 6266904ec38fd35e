//! Suggests similar names when a name is not found. The name may be mistyped, or lack the stack's prefix.

use hyper::StatusCode;
use serde_json::Value;
use skep_model::text::nearest;

use crate::api::{Api, refusal};

/// `list` is the path of all objects of the kind.
pub(crate) async fn near_names<T>(api: &Api, list: &str, result: anyhow::Result<T>) -> anyhow::Result<T> {
    let error = match result {
        Err(error) if refusal(&error) == Some(StatusCode::NOT_FOUND) => error,
        other => return other,
    };
    let message = format!("{error:#}");
    let typed =
        Vec::from_iter(std::env::args_os().flat_map(|word| word.into_string()).filter(|word| message.contains(word)));
    let objects: Vec<Value> = api.get(list).await.unwrap_or_default();
    let is_near = |name: &&str| {
        typed.iter().any(|word| name.ends_with(&format!("_{word}")) || name.starts_with(&format!("{word}_")))
    };
    let names = || {
        objects
            .iter()
            .map(|object| object["Description"]["Hostname"].as_str().unwrap_or(skep_provision::json::name(object)))
    };
    let mut near = Vec::from_iter(names().filter(is_near).take(10));
    if near.is_empty() {
        near.extend(typed.iter().filter_map(|word| nearest(word, names()).filter(|name| name != word)));
    }
    Err(if near.is_empty() { error } else { anyhow::anyhow!("{message}\nDid you mean {}?", near.join(", ")) })
}
