//! Simulated backup targets, which are the places that store backups. A target is a folder with one restic repository
//! for each volume. A snapshot is written whole or not at all.

use std::collections::BTreeMap;

use skep_model::Timestamp;
use skep_model::data::backup::{Credential, JobResult, RecoveryKey, Retention, Snapshot, Target};

use super::disk::Capture;

/// The recovery key of every simulated target.
pub(crate) fn recovery_key() -> RecoveryKey {
    RecoveryKey::new([7; 32])
}

/// Returns the id of the snapshot with this serial number. Ids sort by age.
pub(super) fn snapshot_id(serial: u64) -> String {
    format!("{serial:08x}")
}

#[derive(Clone, Debug)]
pub(crate) struct Saved {
    pub(crate) snapshot: Snapshot,
    /// Name of the run that made it.
    pub(crate) run: String,
    pub(crate) capture: Capture,
}

#[derive(Default)]
pub(crate) struct Targets {
    /// The snapshots, oldest first, by the target's folder and the repository's name.
    repositories: BTreeMap<(String, String), Vec<Saved>>,
    pub(crate) are_down: bool,
}

impl Targets {
    /// Returns the snapshots of a repository, if the target answers and the password is right.
    pub(super) fn open(
        &mut self,
        target: &Target,
        name: &str,
        password: &Credential,
    ) -> Result<&mut Vec<Saved>, String> {
        if self.are_down {
            return Err(format!("{target} does not answer"));
        }
        if *password != recovery_key().restic_password(name) {
            return Err(format!("the password of {name} is wrong"));
        }
        Ok(self.repositories.entry((target.to_string(), name.to_owned())).or_default())
    }

    pub(crate) fn snapshots(&self, target: &Target, name: &str) -> &[Saved] {
        self.repositories.get(&(target.to_string(), name.to_owned())).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn find(&self, target: &Target, name: &str, id: &str) -> Option<&Saved> {
        self.snapshots(target, name).iter().find(|saved| saved.snapshot.id == id)
    }

    pub(crate) fn repositories(&self, target: &Target) -> Vec<String> {
        let folder = target.to_string();
        self.repositories.keys().filter(|(own, _)| *own == folder).map(|(_, name)| name.clone()).collect()
    }

    /// Returns the snapshots of all of a target's repositories.
    pub(crate) fn all(&self, target: &Target) -> impl Iterator<Item = &Saved> + use<'_> {
        let folder = target.to_string();
        self.repositories.iter().filter(move |((own, _), _)| *own == folder).flat_map(|(_, snapshots)| snapshots)
    }
}

/// Removes the snapshots that the real retention names.
pub(super) fn tidy(
    repository: &mut Vec<Saved>,
    retention: &Retention,
    owner: &str,
    keep: &[String],
    now: Timestamp,
) -> JobResult {
    let snapshots: Vec<Snapshot> = repository.iter().map(|saved| saved.snapshot.clone()).collect();
    let expired = retention.expired(&snapshots, owner, keep, now);
    repository.retain(|saved| !expired.contains(&&saved.snapshot));
    JobResult::Tidied { kept: repository.len() as u32, removed: expired.len() as u32, is_append_only: false }
}
