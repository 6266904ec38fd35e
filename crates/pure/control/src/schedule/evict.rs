//! Evicts a task: stops it because of a taint on its node, or to make room for a task of a higher priority.

use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::kubernetes::workload::WorkloadProgress;
use skep_model::services::task::{Task, TaskState};
use skep_store::{Change, Format, View};

/// A pod that a user made is marked first, so that it is deleted and gets no successor.
pub(super) fn changes(view: &View, task: &Task) -> Vec<Change> {
    let mut changes = Vec::new();
    let is_own_pod = task.identity().is_some_and(|identity| matches!(identity.naming, PodNaming::Fixed(_)));
    if is_own_pod
        && view.format() >= Format::THIRD
        && let Some(progress) = view.workload_progress(&task.service_id)
    {
        let marked = WorkloadProgress { is_evicted: true, ..progress.clone() };
        changes.push(view.put_workload_progress(&task.service_id, marked));
    }
    changes.push(Change::SetTaskDesired { task_id: task.id.clone(), desired_state: TaskState::Shutdown });
    changes
}
