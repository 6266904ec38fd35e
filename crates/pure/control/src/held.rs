//! Keeps tasks from being scheduled while they would start on the wrong data: during a disaster recovery, a recovery
//! drill, or a rollback that restores data.

use skep_model::STACK_LABEL;
use skep_model::data::backup::{BackupRun, LOADER_LABEL, Stage};
use skep_model::data::volume::claims::{Backing, VolumeClaim};
use skep_model::data::volume::mounts;
use skep_model::deploys::stack::{DataStep, Phase, Revision, Rollout, Stack};
use skep_model::networking::network::HOST;
use skep_model::services::storage::{host_path, written_by};
use skep_model::services::task::{Task, TaskState};
use skep_store::View;

/// The reason why the tasks with this one's template get no node now.
pub(crate) fn reason(view: &View, task: &Task) -> Option<String> {
    if view.is_recovering() && !task.service_labels.contains_key(LOADER_LABEL) {
        return Some("the swarm's images and data are being restored".to_owned());
    }
    if view.is_rehearsal()
        && let Some(volume) = shared_volume(view, task).or_else(|| unrestored_folder(view, task))
    {
        return Some(format!(
            "this swarm is a rehearsal, and production may write to {volume} too; `skep backup end-rehearsal` starts \
             the task"
        ));
    }
    if view.is_rehearsal() && task.spec.networks.iter().any(|network| network.target == HOST) {
        return Some(
            "this swarm is a rehearsal, and on the host's network the task could reach production's partners; `skep \
             backup end-rehearsal` starts it"
                .to_owned(),
        );
    }
    let revision = returning_to(view, task.service_labels.get(STACK_LABEL)?)?;
    let mut tasks = view.services_and_runs_of(&revision.stack).flat_map(|service| view.tasks_of_service(&service.id));
    let is_stopping = |other: &Task| {
        other.status.state >= TaskState::Assigned
            && other.may_be_running()
            && !view.is_lost(other)
            && is_of_other(view, revision, other)
    };
    (is_of_other(view, revision, task) || tasks.any(|other| is_stopping(other))).then(|| {
        format!(
            "its stack has the data of another release, and runs only the tasks of revision {} until the next deploy",
            revision.number
        )
    })
}

/// A volume on a file server or of a plugin, to which the task writes.
fn shared_volume(view: &View, task: &Task) -> Option<String> {
    let shared = written_by(&task.spec).find(|storage| storage.is_shared && host_path(storage.mount).is_none());
    let is_share = |name: &String| {
        view.get::<VolumeClaim>(name)
            .is_some_and(|claim| matches!(claim.spec.backing, Backing::Share { is_read_only: false, .. }))
    };
    shared.map(|storage| storage.mount.source.clone()).or_else(|| task.spec.claimed_volumes(task.slot).find(is_share))
}

/// A folder of the host to which the task writes, and which no recovery fills. It may be a mounted share.
fn unrestored_folder(view: &View, task: &Task) -> Option<String> {
    view.recovery()?.state.as_ref()?;
    let service = view.service(&task.service_id)?;
    let restored = Vec::from_iter(mounts::of_task(service, task).into_iter().filter_map(|mount| mount.folder));
    let mut written = mounts::folders_of(service, task).into_iter().filter(|it| it.is_written).map(|it| it.path);
    written.find(|path| !restored.iter().any(|folder| mounts::is_within(path, folder)))
}

/// The revision of a rollback or a conversion whose data is in place or on its way there, until it has succeeded.
pub(crate) fn returning_to<'a>(view: &'a View, stack: &str) -> Option<&'a Revision> {
    // A preview restores only into new volumes.
    let status = view.get::<Stack>(stack).filter(|_| view.as_preview(stack).is_none())?.status;
    let has_swapped = |rollout: &&Rollout| {
        let Phase::Restoring(run) = &rollout.phase else { return false };
        view.get::<BackupRun>(run).is_some_and(|run| {
            run.status.stage != Stage::Waiting && run.status.parts.is_empty() && run.status.failures.is_empty()
        })
    };
    view.revision(stack, status.rollout.as_ref().filter(has_swapped).map(|it| it.revision).or(status.has_data_of)?)
}

/// Whether a task is of another release than the revision's. It must not touch the old data, nor its database.
pub(crate) fn is_of_other(view: &View, revision: &Revision, task: &Task) -> bool {
    // A new major version has the same rows, so only the database's own old tasks are a danger.
    if matches!(revision.data_step, DataStep::Convert(_))
        && revision.data_step.conversion_of(&task.service_name).is_none()
    {
        return false;
    }
    // A later deploy releases each service when its gates have opened, so its migration comes first.
    let rollout = view.get::<Stack>(&revision.stack).and_then(|stack| stack.status.rollout.as_ref());
    if rollout.is_some_and(|it| it.revision > revision.number && it.begun.contains_key(&task.service_name)) {
        return false;
    }
    let Some(entry) = revision.content.services.get(&task.service_name) else { return true };
    let is_current = view.service(&task.service_id).is_some_and(|it| it.spec == entry.spec && it.is_current(task));
    !is_current && *task.spec != entry.spec.task
}
