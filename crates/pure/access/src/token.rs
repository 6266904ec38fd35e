//! Checks API tokens: `skep_NAME_SECRET`. The swarm stores only their digests.

use std::time::Duration;

use sha2::{Digest, Sha256};
use skep_model::Timestamp;
use skep_model::admin::access::{Account, Role, Token};
use skep_store::{Format, View};

pub fn digest(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

/// Returns the name and spec of a valid token, with the role that it has now.
pub fn find<'a>(view: &View, text: &'a str, now: Timestamp) -> Option<(&'a str, Token)> {
    let (name, _) = text.strip_prefix("skep_")?.rsplit_once('_')?;
    let stored = view.get::<Token>(name)?.spec;
    let token = Token { role: role(view, stored)?, ..stored.clone() };
    (token.digest == digest(text) && token.expires_at.is_none_or(|end| now < end)).then_some((name, token))
}

/// Returns the name of a valid token whose stored last use is too old.
pub fn unnoted_use(view: &View, text: &str, now: Timestamp) -> Option<String> {
    /// Each note is a write to the log of all managers.
    const PRECISION: Duration = Duration::from_hours(1);
    let (name, token) = find(view, text, now).filter(|_| view.format() >= Format::FOURTH)?;
    let is_fresh = token.used_at.is_some_and(|at| !at.is_ahead_of(now) && now.since(at) < PRECISION);
    (!is_fresh).then(|| name.to_owned())
}

/// Returns the role that the token has now, which is never more than its account has.
pub fn role(view: &View, token: &Token) -> Option<Role> {
    match token.account() {
        Some(account) => token.role.within(&view.get::<Account>(account)?.spec.role),
        None => Some(token.role.clone()),
    }
}

pub(crate) fn role_of_name(view: &View, name: &str) -> Option<Role> {
    role(view, view.get::<Token>(name)?.spec)
}
