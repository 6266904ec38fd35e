//! Admits two commands for a swarm that is being recovered from a backup. The first command retries the recovery's
//! failed steps.
//!
//! The second command applies to a *rehearsal*, which is a recovery that was started only as a test. The command ends
//! the rehearsal, and declares the recovered swarm to be the production swarm.

use std::sync::Arc;

use skep_model::Timestamp;
use skep_model::data::backup::{BackupTarget, Recovery, RecoveryStep, StepState, Target};
use skep_model::data::volume::Volume;
use skep_model::resource::{ONLY, Resource};
use skep_model::services::task::{Task, TaskState};
use skep_store::Change;

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::facts::FactRequest;
use crate::kinds::storage::earlier_states::{Choice, name_newer};
use crate::request::Request;
use crate::target_address::is_same_place;

/// The request must be that of the recovery under way. After a real loss, the old data of a rehearsal must not pass for
/// the last backup.
pub(crate) fn resume(request: &Request<'_>, target: &Target, snapshot: &str, is_production: bool) -> Result<Admitted> {
    let view = request.view;
    let mut recovery = view.recovery().cloned().unwrap_or_default();
    // The recovery may have gone on in the other target, whose backups were newer.
    let is_same_target = view.all::<BackupTarget>().any(|it| is_same_place(&it.spec.target, target));
    let is_same = is_same_target && is_production != recovery.is_rehearsal;
    let Some(state) = recovery.state.as_ref().filter(|state| is_same && state.id.starts_with(snapshot)) else {
        return Err(Denied::BadRequest(
            "this host has a swarm from another restore, whose data may be older: --give-up swarm replaces it, and `skep \
             backup end-rehearsal` makes a rehearsal production as it is"
                .to_owned(),
        ));
    };
    let sentence = format!(
        "This continues the recovery of the state from {}. With --give-up swarm it begins anew, from the last backup.",
        state.moment.whole_seconds()
    );
    for step in recovery.steps.iter_mut().filter(|step| matches!(step.state, StepState::Failed(_))) {
        *step = RecoveryStep::new(step.work.clone());
    }
    Ok(request.admit_as("recovery.resume", "swarm", vec![view.put(Resource::new(ONLY, recovery))]).warning([sentence]))
}

pub(crate) fn end(request: &Request<'_>) -> Result<Admitted> {
    let Some(recovery) = request.view.recovery().filter(|recovery| recovery.is_rehearsal) else {
        return Err(Denied::BadRequest("this swarm is no rehearsal: it is production already".to_owned()));
    };
    let change = request.view.put(Resource::new(ONLY, Recovery { is_rehearsal: false, ..recovery.clone() }));
    // A container stays sealed for its life. A job is left to finish, because its successor would repeat the work.
    let sealed =
        request.view.tasks().filter(|task| task.is_live() && task.node_id.is_some() && task.job_iteration.is_none());
    let stop =
        |task: &Arc<Task>| Change::SetTaskDesired { task_id: task.id.clone(), desired_state: TaskState::Shutdown };
    let changes = [change].into_iter().chain(sealed.map(stop)).collect();
    let consequences = [
        "This swarm becomes production: it makes backups, runs schedules, follows branches, sends alerts and orders \
         certificates.",
        "Its tasks restart, and can then reach the internet.",
        "Make sure that the original swarm is off, or both will do so.",
        "If it was restored with read-only credentials, give it others with `skep backup target set`.",
    ];
    let newer = newer_backups(request, recovery)?;
    Ok(request
        .admit_as("recovery.end-rehearsal", "swarm", changes)
        .warning(consequences.map(str::to_owned))
        .warning(newer))
}

/// Returns a sentence for each volume of which the original swarm has made a backup since the rehearsal began.
fn newer_backups(request: &Request<'_>, recovery: &Recovery) -> Result<Vec<String>> {
    let (view, slot) = (request.view, recovery.slot);
    if view.backup_target(slot).is_none() {
        return Ok(Vec::new());
    }
    let listings = request.facts.listings.as_deref().ok_or(Denied::Lacks(FactRequest::TryToListSnapshots(slot)))?;
    let problems = listings.iter().filter_map(|listing| listing.problem.as_ref());
    let mut sentences =
        Vec::from_iter(problems.map(|problem| format!("The target may have newer backups: {problem}.")));
    for volume in view.all::<Volume>().filter(|volume| volume.status.home.node().is_some()) {
        let restored = view.backup_history(slot, volume.name).and_then(|history| history.last_good.as_ref());
        let moment = restored.map_or(Timestamp::ZERO, |snapshot| snapshot.moment);
        let choice = Choice { volume: volume.name, id: "", moment, is_named: true };
        sentences
            .extend(name_newer(view, &choice, Some((slot, listings)), request.facts.now).map_err(Denied::BadRequest)?);
    }
    Ok(sentences)
}
