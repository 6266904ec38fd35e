//! API tokens: `skep_NAME_SECRET`. The swarm stores only their digests.

use aws_lc_rs::digest::SHA256;
use skep_model::Timestamp;
use skep_model::access::Token;
use skep_store::View;

/// 256 random bits in hex.
pub(crate) fn random() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

pub(crate) fn generate(name: &str) -> String {
    format!("skep_{name}_{}", random())
}

pub(crate) fn digest(text: &str) -> String {
    hex::encode(aws_lc_rs::digest::digest(&SHA256, text.as_bytes()))
}

/// Returns the name and spec of a valid token.
pub(crate) fn find<'a>(view: &View, text: &'a str, now: Timestamp) -> Option<(&'a str, Token)> {
    let (name, _) = text.strip_prefix("skep_")?.rsplit_once('_')?;
    let token = view.get::<Token>(name)?.spec.clone();
    (token.digest == digest(text) && token.expires_at.is_none_or(|end| now < end)).then_some((name, token))
}
