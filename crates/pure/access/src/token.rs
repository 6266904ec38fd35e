//! Checks API tokens: `skep_NAME_SECRET`. The swarm stores only their digests.

use sha2::{Digest, Sha256};
use skep_model::Timestamp;
use skep_model::access::Token;
use skep_store::View;

pub fn digest(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

/// Returns the name and spec of a valid token.
pub fn find<'a>(view: &View, text: &'a str, now: Timestamp) -> Option<(&'a str, Token)> {
    let (name, _) = text.strip_prefix("skep_")?.rsplit_once('_')?;
    let token = view.get::<Token>(name)?.spec.clone();
    (token.digest == digest(text) && token.expires_at.is_none_or(|end| now < end)).then_some((name, token))
}
