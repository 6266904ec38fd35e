//! Drives the recovery of a lost swarm from its backups. The recovery is a list of steps. This module starts a restore
//! for each step, and retries a step that has failed.
//!
//! The progress is stored, so a restart of the daemon repeats only the steps that were under way.

use std::collections::BTreeSet;

use skep_model::data::backup::{BackupRun, RecoveryStep, StepState, Work};
use skep_model::resource::{ONLY, Resource};
use skep_store::View;

use super::run::{Run, Scene};

/// Runs of one step before it waits for the user.
const MAX_ATTEMPTS: u32 = 3;
/// A host works on this many jobs at once.
const MAX_RUNNING: usize = 3;

pub(super) fn has_run(view: &View, run: &str) -> bool {
    let mut steps = view.recovery().into_iter().flat_map(|recovery| &recovery.steps);
    steps.any(|step| matches!(&step.state, StepState::Running(name) if name == run))
}

pub(super) fn advance(scene: &mut Scene<'_>, runs: &mut Vec<Run>) {
    let view = scene.view;
    let Some(stored) = view.recovery().filter(|it| it.slot == scene.slot && (it.is_fetching() || it.holds_tasks))
    else {
        return;
    };
    let mut recovery = stored.clone();
    recovery.steps.iter_mut().for_each(|step| follow_run(view, step));
    let mut running = recovery.steps.iter().filter(|step| matches!(step.state, StepState::Running(_))).count();
    // Folders can overlap, so they go one after the other.
    let mut is_folder_ahead = false;
    for step in &mut recovery.steps {
        if matches!(step.state, StepState::Waiting | StepState::Failed(_)) {
            leave_other_data(view, step);
        }
        let has_folder = step.work.restorations().into_iter().flatten().any(|(_, source)| source.folder.is_some());
        let has_turn = !(has_folder && is_folder_ahead);
        is_folder_ahead |= has_folder && matches!(step.state, StepState::Waiting | StepState::Running(_));
        if step.state == StepState::Waiting && has_turn && running < MAX_RUNNING && scene.manager().is_some() {
            let mut run = Run::new(scene, step.work.clone());
            run.spec.is_requested = true;
            step.state = StepState::Running(run.name.clone());
            step.attempts += 1;
            running += 1;
            runs.push(run);
        }
        // The images come first, because loading a dump may need one.
        if matches!(step.work, Work::RestoreImages(_))
            && matches!(step.state, StepState::Waiting | StepState::Running(_))
        {
            break;
        }
    }
    recovery.holds_tasks &= recovery.is_fetching();
    if recovery != *stored {
        scene.plan.push(view.put(Resource::new(ONLY, recovery)));
    }
}

fn follow_run(view: &View, step: &mut RecoveryStep) {
    let StepState::Running(name) = &step.state else { return };
    step.state = match view.get::<BackupRun>(name) {
        None => StepState::Waiting,
        Some(run) if !run.status.stage.has_ended() => return,
        Some(run) if run.status.failures.is_empty() => StepState::Done,
        Some(run) if step.attempts < MAX_ATTEMPTS && !run.spec.is_cancelled => StepState::Waiting,
        Some(run) => {
            StepState::Failed(Vec::from_iter(BTreeSet::from_iter(run.status.failures.values().cloned())).join("; "))
        }
    };
}

/// Takes the volumes out of a step that have got data, or were given up, since the recovery began.
fn leave_other_data(view: &View, step: &mut RecoveryStep) {
    let Work::Restore { volumes, .. } = &mut step.work else { return };
    volumes.retain(|name, _| view.awaits_recovery(name));
    if volumes.is_empty() {
        step.state = StepState::Done;
    }
}
