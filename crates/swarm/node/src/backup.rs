//! The file format of a backup of the swarm's whole state. A running manager writes the file, and a restore makes a new
//! swarm with one manager from it.
//!
//! The first line is a [`Header`] in JSON. The state follows in encrypted parts. The encryption also authenticates the
//! header, so a file is rejected if it was truncated, changed or spliced together from two backups.
//!
//! The state contains the root CA's private key and every secret. So the encryption key comes from a passphrase, or
//! else from the swarm's unlock key, or else from the recovery key of its backups. Up to release 0.4.0, a file without
//! the first two had its key in the header.
//!
//! This module only encodes and decodes the file. It must not know where the state comes from or where the file is
//! stored.

use std::num::NonZeroU32;

use aws_lc_rs::pbkdf2;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use skep_cluster::ca::parse_unlock_key;
use skep_cluster::ca::seal::{PartSealer, SALT_BYTES};
use skep_cluster::{NodeError, Result};
use skep_model::Timestamp;
use skep_model::data::backup::{RecoveryKeyChange, TargetSlot};
use skep_model::resource::ONLY;
use skep_store::{Batch, Store, View};
use zeroize::Zeroizing;

const FORMAT: u32 = 1;
const PART_BYTES: usize = 256 * 1024;
/// Length of an AES-GCM tag.
const TAG_BYTES: usize = 16;
const MAX_HEADER_BYTES: usize = 4096;
/// OWASP's recommendation for PBKDF2-HMAC-SHA256.
const ITERATIONS: u32 = 600_000;
const MAX_ITERATIONS: u32 = 10_000_000;

/// Keys for sealing or opening a backup, as far as the caller has them.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BackupKey {
    pub passphrase: String,
    /// `SWMKEY-1-…`
    pub unlock_key: String,
    /// `SKEP1-…`, in its printable form. It serves as a passphrase, so release 0.4.0 can read such a file.
    pub recovery_key: String,
}

impl std::fmt::Debug for BackupKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("BackupKey(..)")
    }
}

#[derive(Clone, Serialize, Deserialize)]
enum SealedWith {
    /// No protection: the key itself, in base64. Only earlier releases have written it.
    Nothing(String),
    UnlockKey,
    Passphrase {
        iterations: u32,
        #[serde(default)]
        is_recovery_key: bool,
    },
}

#[derive(Clone, Serialize, Deserialize)]
struct Header {
    skep_backup: u32,
    cluster_id: String,
    created_at: Timestamp,
    /// Log index of the last change in the backup.
    index: u64,
    sealed_with: SealedWith,
    /// Base64.
    salt: String,
}

fn bad(text: impl Into<String>) -> NodeError {
    NodeError::BadRequest(format!("cannot restore: {}", text.into()))
}

fn derived(passphrase: &str, salt: &[u8], iterations: NonZeroU32) -> Zeroizing<Vec<u8>> {
    let mut key = Zeroizing::new(vec![0; 32]);
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt, passphrase.as_bytes(), &mut key);
    key
}

/// The record of a change has the new key, which the old key must not lead to. Nor may a restored swarm go on with it.
fn without_key_change(view: &View, now: Timestamp) -> Result<View> {
    let Some(removal) = view.delete::<RecoveryKeyChange>(ONLY) else { return Ok(view.clone()) };
    let mut store = Store::from(view.clone());
    store.apply(view.index() + 1, view.term(), &Batch::new(now, vec![removal])).map_err(NodeError::Store)?;
    Ok(store.view())
}

/// Returns the parts of a backup of `view`, in order. A passphrase takes precedence over the unlock key.
pub(crate) fn seal(
    view: &View,
    key: &BackupKey,
    now: Timestamp,
) -> Result<impl Iterator<Item = Vec<u8>> + Send + use<>> {
    let view = &without_key_change(view, now)?;
    let cluster = view.cluster().ok_or(NodeError::NoSwarm)?;
    let salt: [u8; SALT_BYTES] = rand::random();
    let iterations = NonZeroU32::new(ITERATIONS).unwrap_or(NonZeroU32::MAX);
    let with_passphrase = |passphrase: &str, is_recovery_key| {
        (SealedWith::Passphrase { iterations: ITERATIONS, is_recovery_key }, derived(passphrase, &salt, iterations))
    };
    let (sealed_with, secret) = match (&cluster.unlock_key, view.backup_target(TargetSlot::First)) {
        _ if !key.passphrase.is_empty() => with_passphrase(&key.passphrase, false),
        (Some(unlock_key), _) => (SealedWith::UnlockKey, parse_unlock_key(&unlock_key.0)?),
        (None, Some(target)) => with_passphrase(target.spec.key.printable().expose(), true),
        (None, None) => {
            return Err(NodeError::BadRequest(
                "the swarm's state has all its secrets, so its file must be encrypted: add --passphrase-file FILE. With \
                 a backup target, its recovery key would do"
                    .to_owned(),
            ));
        }
    };
    let header = Header {
        skep_backup: FORMAT,
        cluster_id: cluster.id.to_string(),
        created_at: now,
        index: view.index(),
        sealed_with,
        salt: STANDARD.encode(salt),
    };
    let mut line = serde_json::to_string(&header).map_err(|e| NodeError::Internal(e.to_string()))?;
    let sealer = PartSealer::new(&secret, &line, &salt);
    line.push('\n');
    let state = view.encode().map_err(|e| NodeError::Internal(e.to_string()))?;
    let count = state.len().div_ceil(PART_BYTES).max(1);
    let parts = (0..count).map(move |number| {
        let part = &state[number * PART_BYTES..state.len().min((number + 1) * PART_BYTES)];
        let sealed = sealer.seal(number as u64, number + 1 == count, part.to_vec());
        let mut framed = u32::try_from(sealed.len()).unwrap_or(u32::MAX).to_be_bytes().to_vec();
        framed.extend(sealed);
        framed
    });
    Ok(std::iter::once(line.into_bytes()).chain(parts))
}

/// Verifies and decrypts a backup.
pub(crate) fn open(file: &[u8], key: &BackupKey) -> Result<View> {
    let end = file.iter().take(MAX_HEADER_BYTES).position(|byte| *byte == b'\n');
    let (line, mut rest) = match end {
        Some(at) => (std::str::from_utf8(&file[..at]).unwrap_or_default(), &file[at + 1..]),
        None => return Err(bad("this is not a backup of a swarm made by `skep backup state export`")),
    };
    let header = header(line)?;
    let salt = STANDARD.decode(&header.salt).ok().and_then(|salt| <[u8; SALT_BYTES]>::try_from(salt).ok());
    let salt = salt.ok_or_else(|| bad("the backup's first line is damaged"))?;
    let (secret, whose) = secret(&header, &salt, key)?;
    let sealer = PartSealer::new(&secret, line, &salt);
    let mut state = Vec::new();
    for number in 0u64.. {
        let cut = || bad("the backup is truncated: its end is missing");
        let (length, body) = rest.split_first_chunk::<4>().ok_or_else(cut)?;
        let length = u32::from_be_bytes(*length) as usize;
        if length > PART_BYTES + TAG_BYTES {
            return Err(bad("the backup was altered or damaged"));
        }
        let (sealed, behind) = body.split_at_checked(length).ok_or_else(cut)?;
        if let Some(part) = sealer.open(number, false, sealed.to_vec()) {
            state.extend(part);
            rest = behind;
            continue;
        }
        let part = sealer.open(number, true, sealed.to_vec());
        state.extend(part.ok_or_else(|| match (number, whose) {
            (0, Some(key)) => bad(format!("the {key} is not the one it was sealed with, or the backup was altered")),
            _ => bad("the backup was altered or damaged"),
        })?);
        if !behind.is_empty() {
            return Err(bad("the backup was altered: something follows its end"));
        }
        break;
    }
    let store = Store::decode(&state).map_err(|error| bad(error.to_string()))?;
    match store.read().cluster() {
        Some(_) => Ok(store.view()),
        None => Err(bad("there is no swarm in the backup")),
    }
}

fn header(line: &str) -> Result<Header> {
    #[derive(Deserialize)]
    struct Format {
        skep_backup: u32,
    }
    let Ok(Format { skep_backup: format }) = serde_json::from_str(line) else {
        return Err(bad("this is not a backup of a swarm made by `skep backup state export`"));
    };
    if format > FORMAT {
        return Err(bad(format!(
            "the backup has format {format}, and this version of skep reads up to {FORMAT}; use the version that made it, or a newer one"
        )));
    }
    serde_json::from_str(line).map_err(|_| bad("the backup's first line is damaged"))
}

/// Returns the secret, and its name for the error message if it may be the wrong one.
fn secret(
    header: &Header,
    salt: &[u8; SALT_BYTES],
    key: &BackupKey,
) -> Result<(Zeroizing<Vec<u8>>, Option<&'static str>)> {
    match &header.sealed_with {
        SealedWith::Nothing(secret) => {
            let secret = STANDARD.decode(secret).map_err(|_| bad("the backup's first line is damaged"))?;
            Ok((Zeroizing::new(secret), None))
        }
        SealedWith::UnlockKey if key.unlock_key.is_empty() => Err(bad(
            "the backup is sealed with the unlock key its swarm had (SWMKEY-1-…); give it with --unlock-key-file",
        )),
        SealedWith::UnlockKey => Ok((parse_unlock_key(key.unlock_key.trim())?, Some("unlock key"))),
        SealedWith::Passphrase { iterations, is_recovery_key } => {
            let (passphrase, name, flag) = match is_recovery_key {
                true if key.passphrase.is_empty() => (&key.recovery_key, "recovery key", "--recovery-key-file"),
                _ => (&key.passphrase, "passphrase", "--passphrase-file"),
            };
            if passphrase.is_empty() {
                return Err(bad(format!("the backup is sealed with a {name}; give it with {flag}")));
            }
            let iterations = NonZeroU32::new((*iterations).min(MAX_ITERATIONS));
            let iterations = iterations.ok_or_else(|| bad("the backup's first line is damaged"))?;
            Ok((derived(passphrase, salt, iterations), Some(name)))
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_model::ClusterId;
    use skep_model::data::backup::RecoveryKey;
    use skep_model::nodes::cluster::Cluster;
    use skep_model::resource::Resource;
    use skep_store::Change;

    use super::*;

    #[test]
    fn a_state_that_is_saved_during_a_change_of_the_key_lacks_the_new_key() {
        let (new, now) = (RecoveryKey::new([7; 32]), Timestamp::ZERO);
        let record = RecoveryKeyChange { new, author: String::new(), requested_at: now, targets: Vec::new() };
        let mut store = Store::new();
        let start = vec![Change::CreateCluster(Box::new(Cluster::new(ClusterId::from_bits(1)))), Change::Migrate];
        store.apply(1, 1, &Batch::new(now, start)).unwrap();
        store.apply(2, 1, &Batch::new(now, vec![store.view().put(Resource::new(ONLY, record))])).unwrap();
        let has_key = |view: &View| view.encode().unwrap().windows(32).any(|bytes| bytes == [7; 32]);
        assert!(has_key(&store.view()));

        let key = BackupKey { passphrase: "old".to_owned(), ..BackupKey::default() };
        let file = Vec::from_iter(seal(&store.view(), &key, now).unwrap().flatten());
        assert!(!has_key(&open(&file, &key).unwrap()));
    }
}
