//! A stack's *keys* are its secrets and the passwords in its variables. The stack remembers the keys that a person has
//! replaced, so that an old copy of the project does not bring them back (ADR 0051).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::worker::mask::secret_in_variable;

/// Endings of the words that name a credential, beside those that logs are masked for.
const KEY_WORDS: [&str; 8] = ["auth", "credential", "credentials", "dsn", "salt", "pepper", "webhook", "license"];
/// Words that name a release, whose hash looks like a key.
const RELEASE_WORDS: [&str; 10] =
    ["tag", "version", "sha", "commit", "rev", "revision", "digest", "release", "image", "build"];
/// A run of letters and digits counts as random from this length.
const RANDOM_BYTES: usize = 16;
/// A shorter value is a setting, such as `none` or `basic`.
const MIN_CREDENTIAL_BYTES: usize = 8;
/// Limit of the keys in a record. Beyond it, the oldest are forgotten.
const MAX_KEYS: usize = 1000;

/// The resource has the name of its stack, and lasts as long as the stack's project. No route shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedKeys {
    /// Results of [`digest`], the oldest first.
    pub digests: Vec<String>,
    /// Digests of the keys with which the stack last ran, by place, while it has no revision that tells them.
    pub last: BTreeMap<String, String>,
}

impl ReplacedKeys {
    pub fn has(&self, place: &str, value: &[u8]) -> bool {
        !self.digests.is_empty() && self.digests.contains(&digest(place, value))
    }

    pub fn add(&mut self, digests: impl IntoIterator<Item = String>) {
        for digest in digests {
            if !self.digests.contains(&digest) {
                self.digests.push(digest);
            }
        }
        self.digests.drain(..self.digests.len().saturating_sub(MAX_KEYS));
    }
}

/// Returns a text by which a value is recognised at its place, such as a secret's name.
pub fn digest(place: &str, value: &[u8]) -> String {
    hex::encode(&Sha256::new_with_prefix(place).chain_update([0]).chain_update(value).finalize()[..8])
}

/// Returns the part of a variable's value that is a key, such as the password in a URL.
///
/// This is a guess that errs towards keys: a setting that is taken for one only stays in a rollback, and the plan says
/// so. A key that is missed would come back after it was revoked.
pub fn key_in<'a>(name: &str, value: &'a str) -> Option<&'a str> {
    let line = format!("{name}={value}");
    let name = name.to_lowercase();
    let words = || name.split(['_', '-', '.']);
    let names_release = words().next_back().is_some_and(|word| RELEASE_WORDS.contains(&word));
    if let Some(password) = secret_in_variable(&line).filter(|_| !names_release) {
        let start = password.as_ptr().addr() - line.as_ptr().addr() - (line.len() - value.len());
        return value.get(start..start + password.len());
    }
    let is_random = |run: &str| {
        run.len() >= RANDOM_BYTES
            && run.contains(|letter: char| letter.is_ascii_digit())
            && run.contains(|letter: char| letter.is_ascii_alphabetic())
    };
    let has_random_run = value.split(|letter: char| !letter.is_ascii_alphanumeric()).any(is_random);
    let has_key_name = words().next_back().is_some_and(|word| KEY_WORDS.iter().any(|end| word.ends_with(end)));
    let is_key = has_random_run || (has_key_name && value.len() >= MIN_CREDENTIAL_BYTES && !value.starts_with('/'));
    (is_key && !names_release && !value.contains("@sha256:")).then_some(value)
}

/// Returns the name and the key of a line `NAME=value`, if it has one.
pub fn key_in_line(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    Some((name, key_in(name, value)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_found_by_their_names_or_their_looks_and_releases_are_none() {
        let hash = "3fa91c2d77e04b1a9c05e6f8a2b34c5d6e7f8091";
        for (name, value, expected) in [
            ("DB_PASSWORD", "honey", Some("honey")),
            ("DATABASE_URL", "postgres://app:honey@db/app", Some("honey")),
            ("MAILER", hash, Some(hash)),
            (
                "ALERTS",
                "https://chat.test/T01/B02/a8Xk2LmQ9vRt5YwZ",
                Some("https://chat.test/T01/B02/a8Xk2LmQ9vRt5YwZ"),
            ),
            ("SMTP_AUTH", "ada:honeycomb", Some("ada:honeycomb")),
            ("SMTP_AUTH", "plain", None),
            ("AUTH_URL", "https://login.test/realms/shop", None),
            ("GIT_SHA", hash, None),
            ("TAG", "Release2027January08Final", None),
            ("WORKERS", "16", None),
        ] {
            assert_eq!(key_in(name, value), expected, "{name}={value}");
        }
    }
}
