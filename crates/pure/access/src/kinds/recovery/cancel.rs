//! Cancels work in progress on a volume: a move that a user requested, a backup, a restore, or the maintenance of its
//! backup repository.

use std::collections::BTreeSet;

use skep_model::data::backup::{BackupRun, SWARM_STATE, Stage, Work};
use skep_model::data::volume::replication::labels::COPIES_LABEL;
use skep_model::data::volume::{MoveCause, Volume, VolumeStatus};
use skep_model::resource::{Resource, Stored};
use skep_store::View;

use super::backups::list;
use crate::admitted::Admitted;
use crate::denied::Result;
use crate::kinds::storage::volume_facts::hostname;
use crate::kinds::storage::volumes::{cannot, check_has_homes};
use crate::operator::{Operator, Verdict};
use crate::request::Request;
use crate::selection::Selection;

const SWAPPING: &str = "the restored data is being put in place already. The old data is set aside, and \
                        `skep volume inspect` lists it";

/// The volume needs no record, because a restore may be about to make it.
pub(crate) fn cancel(request: &Request<'_>, name: &str) -> Result<Admitted> {
    let view = request.view;
    request.authorize(|operator| operator.may_select(&Selection::Volumes([name.to_owned()].into())))?;
    check_has_homes(view)?;
    let mut changes = Vec::new();
    let mut consequences = Vec::new();
    let is_open = |run: &Stored<'_, BackupRun>| !run.status.stage.has_ended() && !run.spec.is_cancelled;
    let runs = view.all::<BackupRun>().filter(|run| is_open(run) && volumes_of(run).contains(name));
    let (swapping, cancellable): (Vec<_>, Vec<_>) = runs.partition(is_swapping);
    for run in cancellable {
        request.authorize(|operator| may_cancel(operator, &run))?;
        let spec = BackupRun { is_cancelled: true, ..run.spec.clone() };
        changes.push(view.put(Resource::with_status(run.name, spec, run.status.clone()).owned_by(run.owner.cloned())));
        consequences.push(consequence(&run));
    }
    let volume = view.get::<Volume>(name);
    let obstacle = volume.as_ref().and_then(|volume| move_obstacle(view, volume));
    if let Some(volume) = volume.filter(|_| obstacle.is_none())
        && (volume.spec.move_to.is_some() || volume.status.evicted_from.is_some())
    {
        let spec = Volume { move_to: None, ..volume.spec.clone() };
        let status = VolumeStatus { evicted_from: None, ..volume.status.clone() };
        changes.push(view.put(Resource::with_status(name, spec, status)));
        let to = volume.spec.move_to.as_ref().map(|to| format!(" to {}", hostname(view, to))).unwrap_or_default();
        consequences.push(format!("The move of {name}{to} is cancelled."));
    }
    let obstacle = obstacle.or((!swapping.is_empty()).then(|| SWAPPING.to_owned()));
    if changes.is_empty() {
        let is_converting =
            view.get::<Volume>(name).is_some_and(|volume| volume.status.replication.conversion.is_some());
        let obstacle =
            obstacle.or(is_converting.then(|| format!("its conversion is due to {COPIES_LABEL}; change that label")));
        let reason = obstacle.unwrap_or_else(|| "no requested move, backup or restore of it is under way".to_owned());
        return Err(cannot("cancel work on", name, &reason));
    }
    consequences.extend(obstacle.map(|reason| format!("Not everything is cancelled: {reason}.")));
    Ok(request.admit_as("volume.cancel", name, changes).warning(consequences))
}

/// Whether a restore has fetched all its volumes, and the leader has made them the data.
fn is_swapping(run: &Stored<'_, BackupRun>) -> bool {
    matches!(run.spec.work, Work::Restore { .. }) && run.status.stage != Stage::Waiting && run.status.parts.is_empty()
}

/// With the group members that the leader has added, but not the swarm's state, which is saved in every backup.
fn volumes_of<'a>(run: &Stored<'a, BackupRun>) -> BTreeSet<&'a str> {
    let added = run.status.parts.keys().map(String::as_str).filter(|name| *name != SWARM_STATE);
    run.spec.work.volumes().into_iter().chain(added).collect()
}

fn may_cancel(operator: &Operator<'_>, run: &Stored<'_, BackupRun>) -> Verdict {
    if run.spec.work.is_restore() {
        return Err("cancelling a restore needs the role admin".to_owned());
    }
    let verdict = volumes_of(run).into_iter().try_for_each(|name| operator.owns_volume(name));
    verdict.map_err(|reason| format!("other volumes are backed up with it, and {reason}"))
}

fn consequence(run: &Stored<'_, BackupRun>) -> String {
    let names = list(volumes_of(run));
    match run.spec.work {
        Work::Backup(_) => format!("The backup of {names} is cancelled."),
        Work::SaveSetAside(_) => format!("The backup of the set-aside data of {names} is cancelled."),
        Work::Restore { .. } => format!("The restore of {names} is cancelled, and replaces no data."),
        Work::RestorePath { .. } | Work::RestoreImages(_) => format!("The restore into {names} is cancelled."),
        Work::Upkeep(_) => format!("The test restore and the removal of old snapshots of {names} are cancelled."),
        Work::DatabaseTest(_) => format!("The test of the backup of {names} is cancelled."),
    }
}

/// Returns the reason why the move that is under way cannot be cancelled.
fn move_obstacle(view: &View, volume: &Stored<'_, Volume>) -> Option<String> {
    let moving = volume.status.moving.as_ref()?;
    let reason = match moving.cause {
        _ if moving.is_finishing() => "is in its final copy; wait for its end, and then move it back",
        MoveCause::Request => return None,
        MoveCause::Drain => "is due to a drain; make its home active again",
        MoveCause::Constraint => "is due to a service's constraints; change those",
        MoveCause::Companion => "follows another volume of its services; cancel the move of that",
    };
    Some(format!("its move to {} {reason}", hostname(view, &moving.to)))
}
