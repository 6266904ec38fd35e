//! Backups, restores and the upkeep of repositories (ADR 0030).
//!
//! ```text
//!   schedule --makes--> run: Waiting --save, restore, upkeep--> parts on nodes --progress--> Ended --> histories
//!   a user's command ----/
//! ```
//!
//! A volume is in one run at a time, and runs begin in the order in which they were made. `job_orders`, beside this
//! module, tells the hosts.

mod follow;
mod histories;
mod progress;
mod restore;
mod run;
mod save;
mod schedule;
mod upkeep;

use std::collections::BTreeSet;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::backup::{BackupHistory, BackupRun, BackupTarget, Job, SWARM_STATE, Stage, Work};
use skep_model::resource::ONLY;
use skep_store::View;

use self::histories::Histories;
use self::run::{HOST_AWAITED, Run, Scene};
use super::record::Records;
use super::uses::Uses;
use crate::ctx::IdSource;
use crate::plan::Plan;

/// Time for which a client can read the result of a run that it asked for.
const RESULT_KEPT: Duration = Duration::from_mins(10);

/// Plans the runs. The caller writes the records next and the histories last, so that a restore's run and records are
/// in one batch.
pub(super) fn advance(plan: &mut Plan, uses: &Uses, records: &mut Records, ids: &mut dyn IdSource) -> Histories {
    let view = plan.view().clone();
    let stored = view.get::<BackupTarget>(ONLY);
    let target_since = stored.as_ref().map_or(Timestamp::ZERO, |stored| stored.meta.created_at);
    let (target, histories) = (stored.map(|stored| stored.spec), Histories::of(&view));
    let mut scene = Scene { view: &view, plan, uses, records, histories, ids, target, target_since };
    let mut runs = Run::unfinished(&view);
    follow::follow_policies(&mut scene);
    for run in runs.iter_mut().filter(|run| run.is_under_way()) {
        progress::advance(&mut scene, run);
    }
    // Upkeep comes first, so that backups which follow each other without a break leave room for it.
    upkeep::add_due(&mut scene, &mut runs);
    schedule::add_due(&mut scene, &mut runs);
    begin_waiting(&mut scene, &mut runs);

    remove_ended(scene.plan);
    for run in runs {
        run.write(scene.plan);
    }
    scene.histories
}

fn begin_waiting(scene: &mut Scene<'_>, runs: &mut [Run]) {
    let parts = || runs.iter().flat_map(|run| &run.status.parts);
    let mut is_saving_state = parts().any(|(_, part)| matches!(part.job, Job::SaveState { .. }));
    let names = parts().flat_map(|(name, part)| [name.as_str(), part.job.repository(name)]);
    let mut taken: BTreeSet<String> = names.map(str::to_owned).collect();
    for run in runs.iter_mut().filter(|run| run.status.stage == Stage::Waiting) {
        let needed = needed_by(scene, &run.spec.work);
        // A backup of volumes saves the state too, unless another is doing so.
        let awaits_state = matches!(run.spec.work, Work::Backup(_)) && !is_saving_state && taken.contains(SWARM_STATE);
        if run.spec.is_cancelled {
            progress::fail_all(scene, run, progress::CANCELLED);
        } else if scene.target.is_none() {
            progress::fail_all(scene, run, "the swarm has no backup target; set one with `skep backup-target set`");
        } else if needed.is_disjoint(&taken) && !awaits_state && !must_wait(scene, run, &needed) {
            begin(scene, run, &needed, is_saving_state);
        }
        if !run.status.stage.has_ended() {
            is_saving_state |= run.status.parts.values().any(|part| matches!(part.job, Job::SaveState { .. }));
            taken.extend(needed.into_iter().chain(run.status.parts.keys().cloned()));
        }
    }
}

/// Names of the volumes and repositories that no other run may use meanwhile.
fn needed_by(scene: &Scene<'_>, work: &Work) -> BTreeSet<String> {
    match work {
        Work::Backup(names) => save::with_group_members(scene, names),
        Work::Restore { volumes, .. } => {
            volumes.iter().flat_map(|(name, source)| [name, &source.from]).cloned().collect()
        }
        Work::Upkeep(name) => BTreeSet::from([name.clone()]),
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
