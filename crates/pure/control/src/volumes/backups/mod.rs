//! The leader's side of backups, restores and the maintenance (upkeep) of backup repositories (ADR 0030). Each such
//! operation is a *run*, which covers one or more volumes.
//!
//! ```text
//!   schedule --makes--> run: Waiting --save, restore, upkeep--> parts on nodes --progress--> Ended --> histories
//!   a user's command ----/
//! ```
//!
//! The module `schedule` or a user's command creates a run, which waits at first. The module `save`, `restore`,
//! `database_tests`, `set_aside` or `upkeep` begins the run, and splits it into *parts*. A part is the job that one
//! node does for one volume. `progress` follows the nodes' reports until the run has ended. `histories` records the
//! results for each volume.
//!
//! A volume is in only one run at a time, and runs begin in the order in which they were created. The sibling module
//! `job_orders` tells each host its parts of a run.

mod database_tests;
mod follow;
mod histories;
mod loaders;
mod progress;
mod recovery;
mod releases;
mod restore;
mod run;
mod save;
mod schedule;
mod set_aside;
mod upkeep;

use std::collections::BTreeSet;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::data::backup::{
    BackupHistory, BackupRun, BackupTarget, IMAGES, Job, MAX_VOLUMES_PER_RUN, Part, SWARM_STATE, Stage, TargetSlot,
    Work,
};
use skep_model::deploys::stack::{Phase, Rollout, Stack};
use skep_model::resource::ONLY;
use skep_store::View;

use self::histories::Histories;
pub(crate) use self::loaders::{WantedLoader, keep_loaders};
use self::run::{CANCELLED, HOST_AWAITED, Run, Scene};
use super::record::Records;
use super::uses::Uses;
use crate::ctx::IdSource;
use crate::plan::Plan;

/// Time for which a client can read the result of a run that it asked for.
const RESULT_KEPT: Duration = Duration::from_mins(10);

/// Plans the runs. The caller writes the records next and the histories last, so that a restore's run and records are
/// in one batch.
pub(super) fn advance(plan: &mut Plan, uses: &Uses, records: &mut Records, ids: &mut dyn IdSource) -> Vec<Histories> {
    let view = plan.view().clone();
    follow::give_usual_schedule(plan);
    let plain = skep_access::plain_copies(&view);
    let mut all_runs = Run::unfinished(&view);
    cancel_overtaken(&view, &mut all_runs);
    let of_targets = TargetSlot::BOTH.map(|slot| {
        let stored = view.backup_target(slot);
        let target_since = stored.as_ref().map_or(Timestamp::ZERO, |stored| stored.meta.created_at);
        let (target, histories) = (stored.map(|stored| stored.spec), Histories::of(&view, slot));
        let mut scene =
            Scene { view: &view, plan, uses, records, plain: &plain, histories, ids, slot, target, target_since };
        let mut runs = Vec::from_iter(all_runs.extract_if(.., |run| run.spec.slot == slot));
        follow::follow_policies(&mut scene);
        for run in runs.iter_mut().filter(|run| run.is_under_way()) {
            progress::advance(&mut scene, run);
        }
        follow::note_replaced_data(&mut scene);
        recovery::advance(&mut scene, &mut runs);
        database_tests::add_due(&mut scene, &mut runs);
        // Upkeep comes first, so that backups which follow each other without a break leave room for it.
        upkeep::add_due(&mut scene, &mut runs);
        set_aside::add_due(&mut scene, &mut runs);
        schedule::add_due(&mut scene, &mut runs);
        begin_waiting(&mut scene, &mut runs, &all_runs);
        all_runs.extend(runs);
        scene.histories
    });
    remove_ended(plan);
    for run in all_runs {
        run.write(plan);
    }
    of_targets.into()
}

/// The stack's volumes that the first target gets by a schedule, or has had on request.
pub(crate) fn protected_volumes(view: &View, stack: &str) -> BTreeSet<String> {
    let is_protected = |name: &str| {
        let is_off = view.protection(name).is_some_and(|policy| policy.off.is_some());
        !is_off
            && view
                .backup_history(TargetSlot::First, name)
                .is_some_and(|it| it.schedule.is_some() || it.last_good.is_some())
    };
    skep_access::written_by_stack(view, stack).into_iter().filter(|name| is_protected(name)).collect()
}

/// Cancels the restore of a rollback that a user's next change of the stack ends in this decision.
fn cancel_overtaken(view: &View, runs: &mut [Run]) {
    for stack in view.all::<Stack>() {
        let Some(Rollout { revision, phase: Phase::Restoring(name), .. }) = &stack.status.rollout else { continue };
        if stack.spec.is_edited || stack.spec.is_removed || *revision != stack.spec.wanted {
            runs.iter_mut().filter(|run| run.name == *name).for_each(|run| run.spec.is_cancelled = true);
        }
    }
}

/// Whether a run of the other target has one of these volumes, or has waited longer for it. A chore has only its
/// own target's repository.
fn yields_to(run: &Run, needed: &BTreeSet<String>, other: &Run) -> bool {
    let touches_data = |run: &Run| !run.spec.work.is_chore();
    let is_ahead = other.status.stage == Stage::Waiting && other.created_at < run.created_at;
    let awaited = other.spec.work.volumes().into_iter().filter(|_| is_ahead);
    let mut names = other.status.parts.keys().map(String::as_str).chain(awaited);
    touches_data(run) && touches_data(other) && names.any(|name| name != SWARM_STATE && needed.contains(name))
}

fn begin_waiting(scene: &mut Scene<'_>, runs: &mut [Run], of_other_target: &[Run]) {
    let parts = || runs.iter().flat_map(|run| &run.status.parts);
    let mut is_saving_state = parts().any(|(_, part)| matches!(part.job, Job::SaveState { .. }));
    let view = scene.view;
    let names = parts().flat_map(|(name, part)| match part.job {
        Job::DatabaseTest(_) => [database_tests::TURN; 2],
        _ => [name.as_str(), restore::lock_of(view, name, part.job.repository(name))],
    });
    let mut taken: BTreeSet<String> = names.map(str::to_owned).collect();
    for run in runs.iter_mut().filter(|run| run.status.stage == Stage::Waiting) {
        // A deploy waits for no volume of another stack.
        let is_for_deploy = run.spec.is_extra && run.spec.is_requested;
        // Local snapshots are of just the named volumes, without the state.
        let is_backup = matches!(run.spec.work, Work::Backup(_)) && !run.spec.is_local;
        let outdated = if is_backup { releases::outdated(scene) } else { BTreeSet::new() };
        let needed = needed_by(scene, &run.spec, Some(&outdated).filter(|_| !is_for_deploy));
        // A backup of volumes saves the state too, unless another is doing so. A user gets that of the request.
        let needs_state = !is_saving_state || run.spec.is_requested;
        let awaits_state = is_backup && needs_state && taken.contains(SWARM_STATE);
        // A deploy does without the state, whose upkeep may be testing every image, or which needs further volumes.
        let skips_state = is_for_deploy && (awaits_state || !outdated.is_subset(&needed));
        let is_free = needed.is_disjoint(&taken) && !of_other_target.iter().any(|other| yields_to(run, &needed, other));
        if run.spec.is_cancelled {
            progress::fail_all(scene, run, CANCELLED);
        } else if scene.target.is_none() && !run.spec.is_local {
            progress::fail_all(scene, run, "the swarm has no backup target; set one with `skep backup target set`");
        } else if scene.view.is_rehearsal() && !run.spec.work.is_restore() {
            progress::fail_all(scene, run, skep_access::REHEARSAL);
        } else if is_free && (skips_state || !awaits_state) && !must_wait(scene, run, &needed) {
            begin(scene, run, &needed, is_saving_state || skips_state || !is_backup);
        }
        if !run.status.stage.has_ended() {
            is_saving_state |= run.status.parts.values().any(|part| matches!(part.job, Job::SaveState { .. }));
            let added = run.status.parts.keys().filter(|_| !run.spec.work.is_chore());
            taken.extend(needed.into_iter().chain(added.cloned()));
        }
    }
}

/// Names of the volumes and repositories that no other run may use meanwhile.
fn needed_by(scene: &Scene<'_>, run: &BackupRun, outdated: Option<&BTreeSet<String>>) -> BTreeSet<String> {
    let work = &run.work;
    match work {
        Work::Backup(names) if run.is_local => names.clone(),
        Work::Backup(names) => {
            let room = MAX_VOLUMES_PER_RUN.saturating_sub(names.len());
            let wanted = names.iter().chain(outdated.into_iter().flatten().take(room));
            save::with_companions(scene, &wanted.cloned().collect())
        }
        Work::Restore { volumes, .. } => volumes
            .iter()
            .flat_map(|(name, source)| [name, restore::lock_of(scene.view, name, &source.from)])
            .map(str::to_owned)
            .collect(),
        Work::DatabaseTest(_) => [database_tests::TURN.to_owned()].into(),
        Work::Upkeep(_) | Work::SaveSetAside(_) | Work::RestorePath { .. } | Work::RestoreImages(_) => {
            work.volumes().into_iter().map(str::to_owned).collect()
        }
    }
}

/// Whether a volume is moving, or its home is about to report it.
fn must_wait(scene: &mut Scene<'_>, run: &Run, needed: &BTreeSet<String>) -> bool {
    let volumes = || needed.iter().filter_map(|name| scene.records.get(name));
    let is_moving = volumes().any(|volume| volume.status.moving.is_some());
    let lacks_manager = needed.contains(SWARM_STATE) && scene.manager().is_none();
    let is_unsettled = lacks_manager || volumes().any(|volume| volume.awaits_report(scene.view));
    let awaited_until = scene.plan.at_the_latest(run.created_at).plus(HOST_AWAITED);
    is_moving || (is_unsettled && !scene.plan.has_come(awaited_until))
}

fn begin(scene: &mut Scene<'_>, run: &mut Run, needed: &BTreeSet<String>, is_saving_state: bool) {
    (run.status.stage, run.status.started_at) = (Stage::Preparing, scene.plan.now());
    run.status.target_since = scene.target_since;
    match run.spec.work.clone() {
        Work::Backup(_) => save::begin(scene, run, needed, is_saving_state),
        Work::Restore { volumes, node } => {
            if let Err(reason) = restore::begin(scene, run, &volumes, node.as_ref()) {
                progress::fail_all(scene, run, &reason);
            }
        }
        Work::Upkeep(name) => upkeep::begin(scene, run, &name),
        Work::SaveSetAside(name) => set_aside::begin(scene, run, &name),
        Work::DatabaseTest(name) => database_tests::begin(scene, run, &name),
        Work::RestorePath { volume, snapshot, path } => {
            let part = save::home_of(scene, &volume).map(|(node, marker, folder)| Part {
                node,
                job: Job::RestorePath { marker, folder, snapshot, path },
                has_begun: false,
            });
            save::add(scene, run, &volume, part);
        }
        Work::RestoreImages(images) => save::add_on_manager(scene, run, IMAGES, Job::RestoreImages(images)),
    }
    run.end_if_done(scene.plan.now());
}

/// The histories have the results of the leader's own runs, so those go at the next decision.
fn remove_ended(plan: &mut Plan) {
    let view = plan.view().clone();
    for run in view.all::<BackupRun>() {
        let Stage::Ended(at) = run.status.stage else { continue };
        let is_over = !run.spec.is_requested || plan.has_come(plan.at_the_latest(at).plus(RESULT_KEPT));
        if is_over && let Some(removal) = view.delete::<BackupRun>(run.name) {
            plan.push(removal);
        }
    }
}

/// Whether the swarm has a target, a run or a history.
pub(super) fn has_state(view: &View) -> bool {
    let has_records = view.all::<BackupRun>().next().is_some() || view.all::<BackupHistory>().next().is_some();
    has_records || view.get::<BackupTarget>(ONLY).is_some()
}

/// Whether a run that has not ended restores a volume with this name.
pub(super) fn is_being_restored(view: &View, name: &str) -> bool {
    let mut unfinished = view.all::<BackupRun>().filter(|run| !run.status.stage.has_ended());
    unfinished.any(|run| matches!(&run.spec.work, Work::Restore { volumes, .. } if volumes.contains_key(name)))
}
