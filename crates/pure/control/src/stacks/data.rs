//! The steps of a deploy that concern volumes (ADR 0043).
//!
//! A deploy that can change the data in volumes first makes a backup, or local snapshots if the swarm has no target
//! (ADR 0064). A rollback that is asked to bring back the old data runs a restore.

use std::collections::{BTreeMap, BTreeSet};

use skep_access::LocalSnapshots;
use skep_model::data::backup::{BackupRun, JobResult, ReleaseBackup, Restoration, TargetSlot, Work};
use skep_model::data::volume::Volume;
use skep_model::deploys::stack::{DataStep, Failure, Phase, Revision, Rollout, Stack, StackStatus};
use skep_model::id::base36_25;
use skep_model::resource::Resource;
use skep_model::services::task::TaskState;
use skep_store::{Change, Format, View};

use super::lookup::service_of;
use super::{Next, conversion, enter};
use crate::ctx::IdSource;
use crate::held::{is_of_other, returning_to};
use crate::plan::Plan;
use crate::volumes::protected_volumes;

/// Begins the revision's work on the data. Returns `None` if it has none.
pub(super) fn begin(
    plan: &mut Plan,
    view: &View,
    wanted: &Revision,
    rollout: &mut Rollout,
    ids: &mut dyn IdSource,
) -> Option<Next> {
    let (run, phase): (_, fn(String) -> Phase) = match &wanted.data_step {
        DataStep::Skip => return None,
        DataStep::Restore(volumes) => (restore_of(volumes.clone()), Phase::Restoring),
        DataStep::BackUp => (backup_of(view, volumes_at_risk(view, wanted)?), Phase::BackingUp),
        DataStep::Convert(conversions) => {
            if rollout.phase != Phase::Closing {
                *rollout = enter(wanted.number, Phase::Closing, plan.now());
            }
            if let Some(next) = conversion::close(plan, view, wanted, conversions, rollout.since, ids) {
                return Some(next);
            }
            let mut names = volumes_to_save(view, &wanted.stack);
            names.extend(conversions.keys().cloned());
            (backup_of(view, names), Phase::BackingUp)
        }
    };
    start(plan, view, run, phase, rollout, ids)
}

fn has_target(view: &View) -> bool {
    view.backup_target(TargetSlot::First).is_some()
}

fn volumes_to_save(view: &View, stack: &str) -> BTreeSet<String> {
    if has_target(view) { protected_volumes(view, stack) } else { LocalSnapshots::of(view, stack).taken }
}

fn backup_of(view: &View, names: BTreeSet<String>) -> BackupRun {
    let is_local = !has_target(view) && view.format() >= Format::FIFTH;
    BackupRun { is_extra: true, is_local, ..BackupRun::new(Work::Backup(names), true) }
}

fn restore_of(volumes: BTreeMap<String, Restoration>) -> BackupRun {
    let is_local = volumes.values().any(|source| source.kept_on.is_some());
    BackupRun { is_local, ..BackupRun::new(Work::Restore { volumes, node: None }, true) }
}

fn start(
    plan: &mut Plan,
    view: &View,
    run: BackupRun,
    phase: fn(String) -> Phase,
    rollout: &mut Rollout,
    ids: &mut dyn IdSource,
) -> Option<Next> {
    let name = base36_25(ids.next_id());
    plan.push(view.put(Resource::new(&name, run)));
    *rollout = enter(rollout.revision, phase(name), plan.now());
    Some(Next::Wait)
}

fn volumes_at_risk(view: &View, wanted: &Revision) -> Option<BTreeSet<String>> {
    if !view.has_full_backups() || view.is_rehearsal() {
        return None;
    }
    let before_down = |name: &str| Some(&view.last_good(&wanted.stack)?.content.services.get(name)?.spec);
    wanted
        .content
        .data_changer(|name| service_of(view, &wanted.stack, name).map(|live| &live.spec).or(before_down(name)))?;
    Some(volumes_to_save(view, &wanted.stack)).filter(|names| !names.is_empty())
}

/// Returns `None` once every volume has its result. The deploy does not wait for the swarm's state and images.
pub(super) fn follow(
    plan: &mut Plan,
    view: &View,
    wanted: &Revision,
    run: &str,
    rollout: &mut Rollout,
    ids: &mut dyn IdSource,
) -> Option<Next> {
    let fail = |reason: String| Some(Next::Fail(Failure { service: String::new(), task: None, reason }));
    let Some(run) = view.get::<BackupRun>(run) else {
        return fail("the work on the stack's volumes was interrupted; try again".to_owned());
    };
    let names = run.spec.work.volumes();
    if let Some((name, reason)) = run.status.failures.iter().find(|(name, _)| names.contains(name.as_str())) {
        return fail(match run.spec.work.is_restore() {
            true => {
                let reasons = BTreeSet::from_iter(run.status.failures.values().map(String::as_str));
                format!("the restore of its volumes failed: {}", Vec::from_iter(reasons).join("; "))
            }
            false if matches!(wanted.data_step, DataStep::Convert(_)) => {
                format!("the backup of {name} for the new major version failed: {reason}")
            }
            false => format!(
                "the backup of {name} before the deploy failed: {reason}. `skep deploy --no-backup` does without it"
            ),
        });
    }
    if !names.iter().all(|name| run.status.results.contains_key(*name)) {
        return Some(Next::Wait);
    }
    let snapshots = BTreeMap::from_iter(names.into_iter().filter_map(|name| match &run.status.results[name] {
        JobResult::Saved { snapshot, .. } => Some((name.to_owned(), snapshot.clone())),
        _ => None,
    }));
    if snapshots.is_empty() {
        return None;
    }
    let key = Revision::key(&wanted.stack, wanted.number);
    let home = |name: &String| Some((name.clone(), view.get::<Volume>(name)?.status.home.node()?.clone()));
    let nodes = if run.spec.is_local { snapshots.keys().filter_map(home).collect() } else { BTreeMap::new() };
    let release = ReleaseBackup { target_since: run.status.target_since, snapshots, nodes };
    plan.push(view.put_release_backup(&key, release.clone()));
    drop_old_snapshots(plan, view, wanted);
    let DataStep::Convert(conversions) = &wanted.data_step else { return None };
    match conversion::restorations(view, conversions, &release) {
        Ok(volumes) => start(plan, view, restore_of(volumes), Phase::Restoring, rollout, ids),
        Err(reason) => fail(reason),
    }
}

/// Gives up the stack's local snapshots, except those of the two newest backups, and those that lead back to the last
/// good revision. An empty record stays, because it shows that its deploy got past the backup.
fn drop_old_snapshots(plan: &mut Plan, view: &View, newest: &Revision) {
    let way_back = view.last_good(&newest.stack).and_then(|good| skep_access::revision_with_backup_of(view, good));
    let earlier = view.revisions(&newest.stack).into_iter().rev().filter(|it| it.number < newest.number);
    let backups =
        earlier.filter_map(|it| Some((it.number, view.get::<ReleaseBackup>(&Revision::key(&it.stack, it.number))?)));
    for (number, backup) in backups.skip(1) {
        if backup.spec.is_local() && Some(number) != way_back {
            plan.push(view.put_release_backup(backup.name, ReleaseBackup::default()));
        }
    }
}

/// Records that a rollback has put its data in place. The newer release's migrations go at once, so that the next
/// deploy runs them again even if the rollback fails.
pub(super) fn note_swap(plan: &mut Plan, view: &View, stack: &str, status: &mut StackStatus) {
    let Some(revision) = returning_to(view, stack).filter(|it| status.has_data_of != Some(it.number)) else { return };
    status.has_data_of = Some(revision.number);
    let jobs = view.services_of(stack).filter(|service| service.spec.mode.is_job());
    for job in jobs.filter(|job| !revision.content.services.contains_key(&job.spec.name)) {
        plan.remove_if_possible(Change::RemoveService { service_id: job.id.clone() });
    }
}

/// Returns sentences on the data that a failed rollback has replaced. The newer release must not return to that.
pub(super) fn replaced(revision: &Revision) -> Vec<String> {
    if let DataStep::Convert(volumes) = &revision.data_step {
        let way_back = format!("`skep rollback {} --with-data` returns to the old one", revision.stack);
        return volumes
            .keys()
            .map(|name| format!("{name} has the files of the new major version: {way_back}."))
            .collect();
    }
    let DataStep::Restore(volumes) = &revision.data_step else { return Vec::new() };
    let describe = |name| format!("{name} has its old data: `skep volume undo {name}` brings the newer back.");
    let waiting = "The tasks of the newer release wait for the next deploy or rollback.".to_owned();
    volumes.keys().map(describe).chain([waiting]).collect()
}

/// Stops the tasks of the newer release, in the decision that puts the old data in place.
pub(crate) fn stop_other_releases(plan: &mut Plan) {
    if plan.view().all::<BackupRun>().next().is_none() {
        return;
    }
    let view = plan.view().clone();
    for revision in view.all::<Stack>().filter_map(|stack| returning_to(&view, stack.name)) {
        let tasks = view.services_and_runs_of(&revision.stack).flat_map(|service| view.tasks_of_service(&service.id));
        for task in tasks.filter(|task| {
            task.is_live() && task.status.state >= TaskState::Assigned && is_of_other(&view, revision, task)
        }) {
            plan.push(Change::SetTaskDesired { task_id: task.id.clone(), desired_state: TaskState::Shutdown });
        }
    }
}
