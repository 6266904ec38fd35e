//! Maintains a backup repository after each successful backup: runs a test restore when one is due, and removes old
//! snapshots by the retention policy.

use skep_model::NodeId;
use skep_model::data::backup::{BackupRun, Job, Part, ReleaseBackup, Retention, SWARM_STATE, Snapshot, Work};
use skep_store::View;

use super::database_tests;
use super::run::{CANCELLED, Run, Scene};
use crate::volumes::policies;

pub(super) fn add_due(scene: &mut Scene<'_>, runs: &mut Vec<Run>) {
    let unfinished = || runs.iter().filter(|run| !run.status.stage.has_ended());
    let is_in_a_run = |name: &str| {
        unfinished().any(|run| run.status.results.contains_key(name) || run.spec.work == Work::Upkeep(name.to_owned()))
    };
    let needy = scene.histories.iter().filter(|(name, history)| history.needs_upkeep && !is_in_a_run(name));
    // A database's test is a test restore, too, so its result is awaited.
    let ready = needy.filter(|(name, _)| !database_tests::is_under_way(runs, name) && node_for(scene, name).is_some());
    let due =
        Vec::from_iter(ready.filter(|_| scene.may_write()).map(|(name, history)| {
            (name.clone(), history.upkeep_failure.as_ref().and_then(|failure| failure.retry_at))
        }));
    for (name, retry_at) in due {
        if retry_at.is_none_or(|at| scene.plan.has_come(at)) {
            runs.push(Run::new(scene, Work::Upkeep(name)));
        }
    }
}

/// The node that has had the repository's password before.
fn node_for(scene: &Scene<'_>, name: &str) -> Option<NodeId> {
    if name == SWARM_STATE {
        return scene.manager();
    }
    scene.holder(name).cloned()
}

/// After a failure the test restore is repeated, so that nothing old is removed while new snapshots cannot be restored.
pub(super) fn begin(scene: &mut Scene<'_>, run: &mut Run, name: &str) {
    let Some(node) = node_for(scene, name) else {
        // The history still asks for it, so a new run is made when there is a node.
        run.status.failures.insert(name.to_owned(), CANCELLED.to_owned());
        return;
    };
    let (now, retention) = (scene.plan.now(), retention(scene, name).unwrap_or(Retention::EVERYTHING));
    let owner = scene.view.lineage().owner;
    let history = scene.histories.edit(name);
    history.needs_upkeep = false;
    let gives_up_broken = std::mem::take(&mut history.gives_up_broken);
    let Some(last_good) = history.last_good.as_ref().filter(|last| last.details.swarm == owner) else {
        run.status.failures.insert(name.to_owned(), CANCELLED.to_owned());
        return;
    };
    let recent_trial = history.trial.as_ref().filter(|trial| trial.is_recent(now));
    let proven = recent_trial.filter(|_| history.upkeep_failure.is_none()).map(|trial| trial.snapshot.clone());
    let trial = proven.is_none().then(|| last_good.id.clone());
    let opened = history.database_tests.opened.as_ref().map(|opened| opened.snapshot.clone());
    let keep =
        proven.into_iter().chain(opened).chain([last_good.id.clone()]).chain(awaited(scene.view, name)).collect();
    let job = Job::Upkeep { trial, retention, keep, owner: last_good.details.owner(), gives_up_broken };
    run.status.parts.insert(name.to_owned(), Part { node, job, has_begun: false });
}

/// Ids of the repository's snapshots that restores are waiting for, or that a rollback could return to.
fn awaited(view: &View, name: &str) -> Vec<String> {
    let unfinished = view.all::<BackupRun>().filter(|run| !run.status.stage.has_ended());
    let restorations = unfinished.filter_map(|run| run.spec.work.restorations()).flat_map(|volumes| volumes.values());
    let of_restores = restorations.filter(|source| source.from == name).map(|source| &source.snapshot);
    let of_releases = view.all::<ReleaseBackup>().filter_map(|release| release.spec.snapshots.get(name));
    of_restores.chain(of_releases).map(|snapshot| snapshot.id.clone()).collect()
}

/// Returns `None` if nothing may be removed. The label with the retention may have gone before it could be stored.
fn retention(scene: &Scene<'_>, name: &str) -> Option<Retention> {
    let of_target = scene.settings().map(|target| target.retention);
    if name == SWARM_STATE {
        return of_target;
    }
    let policy = scene.protection(name)?;
    policy.retention.or(of_target).filter(|_| !has_partner_behind(scene, name))
}

/// Whether a group member lacks the volume's last moment, or the backups of a scheduled volume of its stack fail. The
/// last moment that all of them have must stay.
fn has_partner_behind(scene: &Scene<'_>, name: &str) -> bool {
    let last_good = |name: &str| scene.histories.get(name)?.last_good.as_ref();
    let Some(Snapshot { moment, details, .. }) = last_good(name) else { return false };
    let is_behind = |other: &String| last_good(other).is_none_or(|snapshot| snapshot.moment != *moment);
    let stack = |other: &str| policies::stack_of(scene.uses, scene.records.get(other)?);
    let mut failing = scene.histories.iter().filter(|(_, other)| other.failure.is_some() && other.schedule.is_some());
    details.companions.iter().any(is_behind)
        || (details.stack.is_some() && failing.any(|(other, _)| stack(other) == details.stack))
}
