//! Removes expired snapshots from a backup repository, and then prunes the data that no remaining snapshot uses.
//!
//! If the storage left a snapshot out of a listing, the prune would delete that snapshot's data. So the job checks one
//! listing of the snapshots for completeness, and uses only that listing from then on.

use rustic_core::repofile::SnapshotId;
use rustic_core::{FileType, Id, LimitOption, PruneOptions};
use skep_model::data::backup::{IMAGES, SWARM_STATE};

use crate::error::{Error, ErrorKind, Result};
use crate::job::{Expiry, Listing, Outcome, Phase};
use crate::lock::{Access, Lock};
use crate::losses;
use crate::repository::Session;
use crate::store::DRAFTS;

pub(crate) fn forget(session: &Session, expiry: &Expiry) -> Result<Outcome> {
    let Expiry { retention, owner, keep, gives_up_broken } = expiry;
    // Locks and keys are written without a lock, so only a draft that outlasts this job's preparation is abandoned.
    let drafts = session.backend.drafts()?;
    losses::check_is_readable(session)?;
    // An exclusive lock that cannot be removed would stop the next backup.
    match try_to_delete(session) {
        Err(error) if error.kind == ErrorKind::Denied => return Ok(Outcome::AppendOnly),
        other => other?,
    }
    let lock = Lock::take(session, Access::Exclusive)?;
    let Listing { mut snapshots, damaged } = session.snapshots()?;
    if let Some(id) = damaged.first() {
        return Err(Error::damaged(format!("snapshot {id} cannot be decrypted")));
    }
    let listed = snapshots.iter().map(|snapshot| snapshot.id.parse()).collect();
    settle_listing(session, session.checked(listed)?, keep)?;
    let expired = retention.expired(&snapshots, owner, keep, skep_os::clock::now());
    let mut removed: Vec<String> = expired.into_iter().map(|snapshot| snapshot.id.clone()).collect();
    let unexpired = snapshots.iter().map(|snapshot| &snapshot.id).filter(|id| !removed.contains(id));
    removed.extend(check_losses(session, &Vec::from_iter(unexpired.cloned()), *gives_up_broken)?);

    session.backend.watch.update(|progress| progress.phase = Phase::Pruning);
    let mut options = PruneOptions::default();
    // rustic_core would delay the removal, in place of a lock and with marks that restic does not know.
    options.instant_delete = true;
    options.max_repack = LimitOption::Unlimited;
    // Blobs are copied as they are, without being decrypted.
    options.fast_repack = true;
    options.ignore_snaps = session.checked(removed.iter().map(|id| id.parse::<SnapshotId>()).collect())?;
    snapshots.retain(|snapshot| !removed.contains(&snapshot.id));
    // The plan fails if a snapshot that stays lacks data, so it is made before anything is removed.
    let plan = session.checked(session.rustic()?.prune_plan(&options))?;
    lock.confirm()?;
    for id in &options.ignore_snaps {
        match session.backend.delete(FileType::Snapshot, id) {
            Err(error) if error.kind == ErrorKind::Denied => return Ok(Outcome::AppendOnly),
            other => other?,
        }
    }
    drafts.iter().try_for_each(|draft| session.backend.store.remove(draft))?;
    session.checked(session.rustic()?.prune(&options, plan))?;
    Ok(Outcome::Forgotten { removed, kept: snapshots })
}

/// Keys may lack the right to delete in some folders, and a bucket's lock guards only the objects that exist.
fn try_to_delete(session: &Session) -> Result<()> {
    let probe = |folder: &str| format!("{}/{folder}/probe", session.backend.name);
    let store = &session.backend.store;
    ["locks", "snapshots"].into_iter().try_for_each(|folder| store.remove(&probe(folder)))?;
    store.write(&probe(DRAFTS), &["probe".into()])?;
    store.remove(&probe(DRAFTS))
}

/// Makes `listed` the job's only listing of the snapshots, unless the target shows that it lacks one. The daemon
/// repeats a job that fails with `Locked`.
fn settle_listing(session: &Session, listed: Vec<Id>, known: &[String]) -> Result<()> {
    let backend = &session.backend;
    let again = backend.ids(FileType::Snapshot)?.into_iter().map(|(id, _)| id);
    for id in again.chain(known.iter().filter_map(|id| id.parse().ok())).filter(|id| !listed.contains(id)) {
        if backend.store.read(&backend.path(FileType::Snapshot, &id), None)?.is_some() {
            let reason = format!("the target has the snapshot {id}, but did not list it, so nothing was removed");
            return Err(Error::new(ErrorKind::Locked, reason));
        }
    }
    backend.settle_snapshots(listed);
    Ok(())
}

/// Returns the snapshots that lack data, if the user has given them up. They may have the only copy of other files.
fn check_losses(session: &Session, unexpired: &[String], gives_up_broken: bool) -> Result<Vec<String>> {
    let may_lack_data = losses::hide(session)?;
    let Some(pack) = session.backend.lost_pack().filter(|_| may_lack_data) else { return Ok(Vec::new()) };
    let broken = losses::broken(session, unexpired)?;
    if let Some(first) = broken.first().filter(|_| !gives_up_broken || broken.len() == unexpired.len()) {
        return Err(Error::damaged(format!(
            "{pack} is missing, so {} of {} snapshots lack data, such as {first:.8}. Each later backup is whole. \
             Nothing is pruned until those have expired, or `skep backup now --give-up {}` has removed them",
            broken.len(),
            unexpired.len(),
            if session.backend.name == IMAGES { SWARM_STATE } else { &session.backend.name }
        )));
    }
    session.backend.store_mended_indexes().map(|()| broken)
}
