//! A stack's *keys* are its secrets and the passwords in its variables. The stack remembers the keys that a person has
//! replaced, so that an old copy of the project does not bring them back (ADR 0051).

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Limit of the keys in a record. Beyond it, the oldest are forgotten.
const MAX_KEYS: usize = 1000;

/// The resource has the name of its stack, which owns it. No route shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedKeys {
    /// Results of [`digest`], the oldest first.
    pub digests: Vec<String>,
}

impl ReplacedKeys {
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
