//! Autolock: a manager's keys on disk are useless without the swarm's unlock key, which is never on disk unencrypted.
//!
//! The node's TLS key and the key of the Raft log are encrypted with a random secret. `swarm-lock.json` holds that
//! secret, encrypted with the unlock key. A new unlock key therefore rewrites only this small file, atomically.
//!
//! The keys stay readable after a crash at any point, for two reasons. First, `swarm-lock.json` is written before the
//! first key is encrypted, and removed after the last key is decrypted. Second, each stored key says whether it is
//! encrypted.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use serde::{Deserialize, Serialize};
use skep_model::nodes::cluster::UnlockKey;
use zeroize::Zeroizing;

use super::disk::{read_if_there, remove_if_there, write_durable};
use super::seal;
use crate::error::{NodeError, Result};

/// swarmkit's `humanReadablePrefix`.
const PREFIX: &str = "SWMKEY-1-";
/// Length in swarmkit's `GenerateSecretKey`.
const KEY_BYTES: usize = 32;

pub(super) type Secret = Zeroizing<Vec<u8>>;

pub fn new_unlock_key() -> UnlockKey {
    let bytes = Zeroizing::new(rand::random::<[u8; KEY_BYTES]>());
    UnlockKey(format!("{PREFIX}{}", STANDARD_NO_PAD.encode(bytes.as_slice())))
}

/// Checks only the form (swarmkit's `ParseHumanReadableKey`). A wrong key fails when it is used.
pub fn parse_unlock_key(text: &str) -> Result<Secret> {
    text.strip_prefix(PREFIX)
        .and_then(|digits| STANDARD_NO_PAD.decode(digits).ok())
        .map(Zeroizing::new)
        .ok_or_else(|| NodeError::BadRequest("invalid key string".into()))
}

/// `swarm-lock.json`.
#[derive(Clone, Default, Serialize, Deserialize)]
struct LockFile {
    /// Version of the cluster object that this follows. Older ones, seen while the log is replayed, are ignored.
    version: u64,
    /// The lock secret sealed with the unlock key, in base64; absent while managers are not locked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sealed: Option<String>,
}

#[derive(Default)]
pub(super) struct Held {
    /// The secret that seals the keys, once it is known.
    secret: Option<Secret>,
    /// The unlock key (or none) that is known to apply to every key on disk. Unknown after a start, because a crash may
    /// have preceded it.
    settled: Option<Option<Secret>>,
    version: u64,
}

impl Held {
    pub(super) fn secret(&self) -> Option<&[u8]> {
        self.secret.as_ref().map(|secret| secret.as_slice())
    }

    /// Returns true if following `key` as of `version` would change anything.
    pub(super) fn differs(&self, key: Option<&Secret>, version: u64) -> bool {
        version >= self.version && self.settled.as_ref().map(Option::as_ref) != Some(key)
    }

    /// Records that every key is sealed and opens with this unlock key.
    pub(super) fn settle(&mut self, key: Secret, version: u64) {
        (self.settled, self.version) = (Some(Some(key)), version);
    }
}

/// The lock of one member; clones share it.
#[derive(Clone)]
pub(super) struct Lock {
    path: PathBuf,
    held: Arc<Mutex<Held>>,
}

impl std::fmt::Debug for Lock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Lock").field("path", &self.path).finish_non_exhaustive()
    }
}

fn purpose(version: u64) -> String {
    format!("skep: lock secret of version {version}")
}

impl Lock {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, held: Arc::default() }
    }

    /// Locks the state. Keys are read and written only while it is held.
    pub(super) fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read(&self) -> Result<LockFile> {
        let Some(bytes) = read_if_there(&self.path)? else { return Ok(LockFile::default()) };
        serde_json::from_slice(&bytes)
            .map_err(|e| NodeError::Internal(format!("{} is damaged: {e}", self.path.display())))
    }

    fn write(&self, file: &LockFile) -> Result<()> {
        let json = serde_json::to_vec(file).map_err(|e| NodeError::Internal(e.to_string()))?;
        write_durable(&self.path, &json)
    }

    /// Reads the version that this lock follows from disk.
    pub(super) fn recall(&self, held: &mut Held) -> Result<()> {
        if held.secret.is_none() {
            held.version = self.read()?.version;
        }
        Ok(())
    }

    /// Makes the keys readable with the right unlock key. A wrong key changes nothing.
    pub(super) fn open(&self, held: &mut Held, key: &Secret) -> Result<()> {
        let file = self.read()?;
        let sealed = file.sealed.and_then(|text| STANDARD.decode(text).ok()).unwrap_or_default();
        let secret = seal::open(key, &purpose(file.version), &sealed).ok_or(NodeError::InvalidUnlockKey)?;
        *held = Held { secret: Some(Zeroizing::new(secret)), settled: None, version: file.version };
        Ok(())
    }

    /// Writes the lock secret, sealed with `key`. That is the first half of locking, and all of a change of the unlock
    /// key.
    pub(super) fn close(&self, held: &mut Held, key: &Secret, version: u64) -> Result<()> {
        let fresh = || Zeroizing::new(rand::random::<[u8; KEY_BYTES]>().to_vec());
        let secret = held.secret.clone().unwrap_or_else(fresh);
        let sealed = Some(STANDARD.encode(seal::seal(key, &purpose(version), &secret)));
        self.write(&LockFile { version, sealed })?;
        held.secret = Some(secret);
        Ok(())
    }

    /// Removes the lock, as if there had never been one.
    pub(super) fn remove(&self, held: &mut Held) -> Result<()> {
        remove_if_there(&self.path)?;
        *held = Held::default();
        Ok(())
    }

    /// Discards the lock secret after the last key was unsealed: the second half of unlocking for good.
    pub(super) fn discard(&self, held: &mut Held, version: u64) -> Result<()> {
        if self.path.exists() {
            self.write(&LockFile { version, sealed: None })?;
        }
        *held = Held { secret: None, settled: Some(None), version };
        Ok(())
    }
}
