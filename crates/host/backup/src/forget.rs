//! Removes expired snapshots, and then the data that no snapshot uses.

use rustic_core::{FileType, LimitOption, PruneOptions};
use skep_model::backup::Retention;

use crate::error::{Error, ErrorKind, Result};
use crate::job::{Listing, Outcome, Phase};
use crate::lock::{Access, Lock};
use crate::repository::Session;

pub(crate) fn forget(session: &Session, retention: &Retention, owner: &str, keep: &[String]) -> Result<Outcome> {
    // An exclusive lock that cannot be removed would stop the next backup.
    for folder in ["locks", "snapshots"] {
        match session.backend.store.remove(&format!("{}/{folder}/probe", session.backend.name)) {
            Err(error) if error.kind == ErrorKind::Denied => return Ok(Outcome::AppendOnly),
            other => other?,
        }
    }
    let lock = Lock::take(session, Access::Exclusive)?;
    let Listing { mut snapshots, damaged } = session.snapshots()?;
    if let Some(id) = damaged.first() {
        return Err(Error::damaged(format!("snapshot {id} cannot be decrypted")));
    }
    let expired = retention.expired(&snapshots, owner, keep, skep_os::clock::now());
    let removed: Vec<String> = expired.into_iter().map(|snapshot| snapshot.id.clone()).collect();

    session.backend.watch.update(|progress| progress.phase = Phase::Pruning);
    let mut options = PruneOptions::default();
    // rustic_core would delay the removal, in place of a lock and with marks that restic does not know.
    options.instant_delete = true;
    options.max_repack = LimitOption::Unlimited;
    // Blobs are copied as they are, without being decrypted.
    options.fast_repack = true;
    options.ignore_snaps = session.checked(removed.iter().map(|id| id.parse()).collect())?;
    // The plan fails if a snapshot that stays lacks a pack, so it is made before anything is removed.
    let rustic = session.rustic()?;
    let plan = session.checked(rustic.prune_plan(&options))?;
    lock.confirm()?;
    for id in &options.ignore_snaps {
        session.backend.delete(FileType::Snapshot, id)?;
    }
    session.backend.remove_drafts()?;
    session.checked(rustic.prune(&options, plan))?;

    snapshots.retain(|snapshot| !removed.contains(&snapshot.id));
    Ok(Outcome::Forgotten { removed, kept: snapshots })
}
