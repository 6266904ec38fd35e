//! Removes expired snapshots from the repositories of a volume, and then prunes the data that no remaining snapshot
//! uses. The retention applies to all these repositories together, and an earlier one goes with its last snapshot.
//!
//! If the storage left a snapshot out of a listing, the prune would delete that snapshot's data. So the job checks one
//! listing of the snapshots for completeness, and uses only that listing from then on.

use rustic_core::repofile::SnapshotId;
use rustic_core::{FileType, Id, LimitOption, PruneOptions, PrunePlan};
use skep_model::data::backup::{IMAGES, SWARM_STATE, Snapshot};

use crate::backend::Backend;
use crate::error::{Error, ErrorKind, Result};
use crate::job::{Expiry, Listing, Outcome, Phase};
use crate::lock::{Access, Lock};
use crate::losses;
use crate::repository::Session;
use crate::series::Series;
use crate::store::DRAFTS;

pub(crate) fn forget(series: &Series, name: &str, expiry: &Expiry) -> Result<Outcome> {
    let Expiry { retention, owner, keep, gives_up_broken } = expiry;
    let mut drafts = Vec::new();
    for session in series.sessions() {
        // Locks and keys are written without a lock, so only a draft that outlasts this job's preparation is abandoned.
        drafts.push(session.backend.drafts()?);
        losses::check_is_readable(session)?;
        // An exclusive lock that cannot be removed would stop the next backup.
        if is_denied(try_to_delete(session))? {
            return Ok(Outcome::AppendOnly);
        }
    }
    let held = series.sessions().zip(drafts).map(|(session, drafts)| Held::take(session, drafts));
    let held = held.collect::<Result<Vec<_>>>()?;
    let mut all = Listing { snapshots: held.iter().flat_map(|it| it.snapshots.clone()).collect(), damaged: Vec::new() };
    all.sort();
    let unlisted = Vec::from_iter(keep.iter().filter(|id| all.snapshots.iter().all(|it| it.id != **id)));
    held.iter().try_for_each(|it| it.settle_listing(&unlisted))?;
    let expired = retention.expired(&all.snapshots, owner, keep, skep_os::clock::now());
    let mut removed: Vec<String> = expired.into_iter().map(|snapshot| snapshot.id.clone()).collect();
    removed.extend(check_losses(&held, name, &removed, *gives_up_broken)?);

    // A plan fails if a snapshot that stays lacks data, so all are made before anything is removed.
    let mut plans = Vec::new();
    for repository in &held {
        let is_replaced = series.current.as_ref().is_some_and(|it| !std::ptr::eq(it, repository.session));
        let is_spent = is_replaced && repository.staying(&removed).is_empty();
        plans.push(if is_spent { None } else { Some(repository.plan(&removed)?) });
    }
    for (repository, plan) in held.into_iter().zip(plans) {
        if is_denied(repository.remove_snapshots(&removed))? {
            return Ok(Outcome::AppendOnly);
        }
        repository.prune(plan)?;
    }
    all.snapshots.retain(|snapshot| !removed.contains(&snapshot.id));
    remove_damaged(series, name, *gives_up_broken)?;
    Ok(Outcome::Forgotten { removed, kept: all.snapshots })
}

fn is_denied(result: Result<()>) -> Result<bool> {
    match result {
        Err(error) if error.kind == ErrorKind::Denied => Ok(true),
        other => other.map(|()| false),
    }
}

/// Keys may lack the right to delete in some folders, and a bucket's lock guards only the objects that exist.
fn try_to_delete(session: &Session) -> Result<()> {
    let probe = |folder: &str| format!("{}/{folder}/probe", session.backend.folder);
    let store = &session.backend.store;
    ["locks", "snapshots"].into_iter().try_for_each(|folder| store.remove(&probe(folder)))?;
    store.write(&probe(DRAFTS), &["probe".into()])?;
    store.remove(&probe(DRAFTS))
}

/// A repository under the job's exclusive lock.
struct Held<'a> {
    session: &'a Session,
    lock: Lock,
    snapshots: Vec<Snapshot>,
    drafts: Vec<String>,
}

impl<'a> Held<'a> {
    fn take(session: &'a Session, drafts: Vec<String>) -> Result<Self> {
        let lock = Lock::take(session, Access::Exclusive)?;
        let Listing { snapshots, damaged } = session.snapshots()?;
        match damaged.first() {
            Some(id) => Err(Error::damaged(format!("snapshot {id} cannot be decrypted"))),
            None => Ok(Self { session, lock, snapshots, drafts }),
        }
    }

    /// Makes its snapshots the job's only listing, unless the target shows that it lacks one. The daemon repeats a job
    /// that fails with `Locked`.
    fn settle_listing(&self, known: &[&String]) -> Result<()> {
        let backend = &self.session.backend;
        let listed: Vec<Id> = self.session.checked(self.snapshots.iter().map(|it| it.id.parse()).collect())?;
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

    fn staying(&self, removed: &[String]) -> Vec<&String> {
        self.snapshots.iter().map(|snapshot| &snapshot.id).filter(|id| !removed.contains(id)).collect()
    }

    fn going(&self, removed: &[String]) -> Result<Vec<SnapshotId>> {
        let own = self.snapshots.iter().filter(|snapshot| removed.contains(&snapshot.id));
        self.session.checked(own.map(|snapshot| snapshot.id.parse()).collect())
    }

    fn plan(&self, removed: &[String]) -> Result<(PruneOptions, PrunePlan)> {
        let session = self.session;
        session.backend.store_mended_indexes()?;
        session.backend.watch.update(|progress| progress.phase = Phase::Pruning);
        let mut options = PruneOptions::default();
        // rustic_core would delay the removal, in place of a lock and with marks that restic does not know.
        options.instant_delete = true;
        options.max_repack = LimitOption::Unlimited;
        // Blobs are copied as they are, without being decrypted.
        options.fast_repack = true;
        options.ignore_snaps = self.going(removed)?;
        let plan = session.checked(session.rustic()?.prune_plan(&options))?;
        Ok((options, plan))
    }

    fn remove_snapshots(&self, removed: &[String]) -> Result<()> {
        self.lock.confirm()?;
        self.going(removed)?.iter().try_for_each(|id| self.session.backend.delete(FileType::Snapshot, id))
    }

    /// Without a plan, the whole repository goes.
    fn prune(self, plan: Option<(PruneOptions, PrunePlan)>) -> Result<()> {
        let Self { session, lock, drafts, .. } = self;
        drafts.iter().try_for_each(|draft| session.backend.store.remove(draft))?;
        match plan {
            Some((options, plan)) => session.checked(session.rustic()?.prune(&options, plan)),
            None => remove_repository(&session.backend, Some(lock)),
        }
    }
}

/// Returns the snapshots that lack data, if the user has given them up. They may have the only copy of other files.
fn check_losses(held: &[Held], name: &str, expired: &[String], gives_up_broken: bool) -> Result<Vec<String>> {
    let (mut broken, mut cause, mut unexpired) = (Vec::new(), None, 0);
    for repository in held {
        let (session, staying) = (repository.session, repository.staying(expired));
        unexpired += staying.len();
        let may_lack_data = losses::hide(session)?;
        let Some(pack) = session.backend.lost_pack().filter(|_| may_lack_data) else { continue };
        let own = losses::broken(session, staying)?;
        cause = cause.or(own.first().map(|first| (pack, first.clone())));
        broken.extend(own);
    }
    match cause {
        Some((pack, first)) if !gives_up_broken || broken.len() == unexpired => Err(Error::damaged(format!(
            "{pack} is missing, so {} of {unexpired} snapshots lack data, such as {first:.8}. Each later backup is \
             whole. Nothing is pruned until those have expired, or {} has removed them",
            broken.len(),
            give_up_command(name)
        ))),
        _ => Ok(broken),
    }
}

/// A repository that does not open is reported until the user gives it up, because it may be mended.
fn remove_damaged(series: &Series, name: &str, is_given_up: bool) -> Result<()> {
    match series.damaged.first() {
        // It may be the one with the newest backups.
        Some((_, error)) if series.current.is_none() => Err(error.clone()),
        Some((backend, error)) if !is_given_up => Err(Error::damaged(format!(
            "the repository {} does not open ({error}). The volume's others do, and {} removes this one",
            backend.folder,
            give_up_command(name)
        ))),
        _ => series.damaged.iter().try_for_each(|(backend, _)| remove_repository(backend, None)),
    }
}

fn give_up_command(name: &str) -> String {
    format!("`skep backup now --give-up {}`", if name == IMAGES { SWARM_STATE } else { name })
}

/// It opens for as long as it has data, so the next job ends a removal that was interrupted. Only restic's own folders
/// are touched, because the later repositories lie inside the first one's.
fn remove_repository(backend: &Backend, lock: Option<Lock>) -> Result<()> {
    for kind in [FileType::Snapshot, FileType::Pack, FileType::Index, FileType::Config, FileType::Key] {
        backend.ids(kind)?.iter().try_for_each(|(id, _)| backend.delete(kind, id))?;
    }
    drop(lock);
    let Backend { store, folder, .. } = backend;
    let of_packs = store.folders(&format!("{folder}/data"))?.into_iter().map(|part| format!("data/{part}"));
    for part in of_packs.chain(["data", "index", "snapshots", "keys", "locks", DRAFTS].map(str::to_owned)) {
        store.remove_if_empty(&format!("{folder}/{part}"));
    }
    store.remove_if_empty(folder);
    Ok(())
}
