//! Manages this machine's copy of the *recovery key*, the password that encrypts the swarm's backups. `skep setup`
//! makes the copy.
//!
//! When a new key is stored, the earlier key is kept too. The user is warned when the copy is out of date.

use std::io;
use std::path::{Path, PathBuf};

use skep_model::data::backup::RecoveryKey;
use skep_model::monitoring::overview::TargetRow;

use crate::api::Api;
use crate::context::USED_SWARM;
use crate::credentials::read_recovery_key;
use crate::{known_swarms, system};

const CHANGE: &str = "`skep backup target change-key` makes a new one, and needs no old one";

pub(crate) fn path(swarm: &str) -> PathBuf {
    known_swarms::folder(swarm).join("recovery.key")
}

/// Keeps an earlier key beside the new one, because it may open older backups.
pub(crate) fn store(file: &Path, key: &RecoveryKey) -> anyhow::Result<()> {
    if file.exists() && read_recovery_key(file).ok().as_ref() != Some(key) {
        let earlier = file.with_added_extension(format!("until-{}", jiff::Timestamp::now().as_second()));
        std::fs::rename(file, &earlier)?;
        eprintln!("The earlier key is now in {}.", earlier.display());
    }
    known_swarms::store(file, format!("{}\n", key.printable().expose()).as_bytes())
}

fn offered_path(file: &Path) -> PathBuf {
    file.with_added_extension("next")
}

/// Stores a key that the swarm is about to be asked to take, if this machine has a copy of the present one.
pub(crate) fn offer(key: &RecoveryKey) -> anyhow::Result<()> {
    let Some(file) = USED_SWARM.get().map(|swarm| path(swarm)).filter(|file| file.exists()) else { return Ok(()) };
    store(&offered_path(&file), key)
}

/// Removes the file of [`offer`], once the swarm has taken or refused that key. A file that stays does no harm.
pub(crate) fn end_offer(key: &RecoveryKey) {
    let file = USED_SWARM.get().map(|swarm| offered_path(&path(swarm)));
    if let Some(file) = file.filter(|file| read_recovery_key(file).is_ok_and(|offered| offered == *key)) {
        let _ = std::fs::remove_file(file);
    }
}

/// Stores the swarm's new key, if this machine has a copy of its old one.
pub(crate) fn update(key: &RecoveryKey) -> anyhow::Result<()> {
    let Some(file) = USED_SWARM.get().map(|swarm| path(swarm)).filter(|file| file.exists()) else { return Ok(()) };
    if read_recovery_key(&file).ok().as_ref() != Some(key) {
        store(&file, key)?;
        eprintln!("{} has the new key. Replace your other copies now.", file.display());
    }
    end_offer(key);
    Ok(())
}

/// Another admin, or the dashboard, may have changed the key.
pub(crate) async fn warn_if_outdated(api: &Api) {
    let Some(file) = USED_SWARM.get().map(|swarm| path(swarm)).filter(|file| file.exists()) else { return };
    let Ok(TargetRow { key_fingerprint, .. }) = api.get("/skep/backup-target").await else { return };
    // A change that has lost its client may have ended since.
    if let Some(taken) = read_recovery_key(&offered_path(&file)).ok().filter(|key| key.fingerprint() == key_fingerprint)
        && let Err(error) = update(&taken)
    {
        eprintln!("WARNING: cannot move the swarm's key from {}: {error}", offered_path(&file).display());
    }
    let is_present = read_recovery_key(&file).is_ok_and(|key| key.fingerprint() == key_fingerprint);
    // An older release does not say.
    if !is_present && !key_fingerprint.is_empty() {
        eprintln!(
            "WARNING: {} does not open the backups. Get the key from whoever changed it, or {CHANGE}.",
            file.display()
        );
    }
}

/// The shell empties the file of `>recovery.key` before the command runs, also if that has no key to print.
pub(crate) fn warn_if_output_was_emptied(reason: &str) {
    let output = system::unbuffered(io::stdout()).and_then(|file| file.metadata());
    if output.is_ok_and(|output| output.is_file() && output.len() == 0) {
        eprintln!("WARNING: {reason}, so the output's file is empty. If it had your recovery key, {CHANGE}.");
    }
}
