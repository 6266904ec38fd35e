//! Offers the full name of a service or volume to a user who has typed the one of the Compose file, or the stack's.

use hyper::StatusCode;
use serde_json::Value;

use crate::api::{Api, refusal};

/// `list` is the path of all objects of the kind.
pub(crate) async fn full_names<T>(api: &Api, list: &str, result: anyhow::Result<T>) -> anyhow::Result<T> {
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
    let near = Vec::from_iter(objects.iter().map(skep_provision::json::name).filter(is_near).take(10));
    Err(if near.is_empty() { error } else { anyhow::anyhow!("{message}\nDid you mean {}?", near.join(", ")) })
}
