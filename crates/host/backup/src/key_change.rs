//! Changes the *recovery key*, the password of the swarm's backups, in all restic repositories of one backup storage
//! (ADR 0056).
//!
//! Each step can be repeated, and either the old or the new key opens every repository at any moment.

use std::sync::Arc;

use rustic_core::FileType;
use rustic_core::repofile::KeyFile;
use skep_model::data::backup::{RecoveryKey, SWARM_STATE};

use crate::cipher::{Cipher, KEY_OWNER, derived_master, key_file, opens};
use crate::error::{Error, ErrorKind, Result};
use crate::job::{Outcome, Repository};
use crate::repository::Session;
use crate::store::{Store, repositories};
use crate::watch::Watch;

/// Adds a key file for `new` to each repository. With `ends_old`, it then removes skep's other key files.
pub(crate) fn change(
    store: &Arc<dyn Store>,
    [old, new]: [&RecoveryKey; 2],
    ends_old: bool,
    watch: &Watch,
) -> Result<Outcome> {
    // Also proves that the target is the swarm's, and not an empty mount point.
    open(store, SWARM_STATE, &[new.clone(), old.clone()], watch)?;
    let former = [vec![old.clone()], former_keys(&**store, old)?].concat();
    let text = serde_json::to_vec(&former).map_err(Error::internal)?;
    store.write(&list_path(new), &[list_cipher(new)?.seal(&text)?.into()])?;

    let keys = [vec![new.clone()], former].concat();
    let mut problems = Vec::new();
    for name in repositories(&**store)? {
        watch.step()?;
        match open(store, &name, &keys, watch) {
            Ok(session) => problems.extend(change_one(&session, &Repository::new(new, &name), ends_old)?),
            Err(error) if error.kind == ErrorKind::WrongKey => {
                problems.push(format!("The repository {name} has a key that this swarm never had, and keeps it."));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(Outcome::KeyChanged { problems })
}

fn open(store: &Arc<dyn Store>, name: &str, keys: &[RecoveryKey], watch: &Watch) -> Result<Session> {
    let attempts = keys.iter().map(|key| Session::open(store.clone(), &Repository::new(key, name), watch));
    let mut outcome = Err(Error::internal("there is no key"));
    for attempt in attempts {
        outcome = attempt;
        if !outcome.as_ref().is_err_and(|error| error.kind == ErrorKind::WrongKey) {
            break;
        }
    }
    outcome
}

/// Returns a sentence if somebody has added a key with restic.
fn change_one(session: &Session, Repository { name, password }: &Repository, ends_old: bool) -> Result<Option<String>> {
    let (mut has_new, mut old, mut foreign) = (false, Vec::new(), 0);
    for (id, _) in session.backend.ids(FileType::Key)? {
        match serde_json::from_slice::<KeyFile>(&session.backend.get(FileType::Key, &id, None)?) {
            Ok(file) if file.username.as_deref() != Some(KEY_OWNER) => foreign += 1,
            Ok(file) if opens(&file, password.expose())? => has_new = true,
            Ok(_) => old.push(id),
            Err(_) => foreign += 1,
        }
    }
    if !has_new {
        session.backend.add(FileType::Key, key_file(session.master(), password.expose())?)?;
    }
    if ends_old {
        old.iter().try_for_each(|id| session.backend.delete(FileType::Key, id))?;
    }
    Ok((foreign > 0)
        .then(|| format!("The repository {name} has {foreign} more keys, which stay: see `restic key list`.")))
}

/// Returns the keys that `key` has replaced, the newest first. The states that were saved under them need them.
pub(crate) fn former_keys(store: &dyn Store, key: &RecoveryKey) -> Result<Vec<RecoveryKey>> {
    let Some(sealed) = store.read(&list_path(key), None)? else { return Ok(Vec::new()) };
    let list = list_cipher(key)?.open(&sealed).and_then(|text| serde_json::from_slice(&text).ok());
    list.ok_or_else(|| Error::damaged(format!("{} cannot be decrypted", list_path(key))))
}

/// restic ignores this folder.
fn list_path(key: &RecoveryKey) -> String {
    format!("{SWARM_STATE}/former-keys/{}", key.fingerprint())
}

/// The repository's master key will not do, because the old key leads to it.
fn list_cipher(key: &RecoveryKey) -> Result<Cipher> {
    Cipher::of(&derived_master(key.restic_password("former-keys/").expose()))
}
