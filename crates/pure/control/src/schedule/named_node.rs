//! Handles Kubernetes pods that name their node with `nodeName`. As in Kubernetes, such a pod bypasses the scheduler,
//! and fails if its host port is taken.

use skep_model::Timestamp;
use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::kubernetes::scheduling::NODE_NAME_KEY;
use skep_model::services::task::{Task, TaskState, TaskStatus};
use skep_store::{Change, View};

use crate::fit::{NodeLoads, Refusal, Requirements};

/// Fails such a pod if its workload makes another. A user's own pod and a Job's wait, so that they lose no run.
pub(super) fn rejection(view: &View, nodes: &NodeLoads, task: &Task, now: Timestamp) -> Option<Change> {
    let is_own_pod = matches!(task.identity()?.naming, PodNaming::Fixed(_));
    let is_replica = !is_own_pod && task.slot.is_some() && task.desired_state == TaskState::Running;
    let choice = &task.spec.pod.as_ref()?.scheduling.as_ref()?.nodes;
    let names_node = choice.0.iter().flat_map(|term| &term.0).any(|requirement| requirement.key == NODE_NAME_KEY);
    if !is_replica || !names_node {
        return None;
    }
    let allowed = Vec::from_iter(nodes.loads().iter().filter(|load| choice.allows(&load.node)));
    let [load] = allowed[..] else { return None };
    if Requirements::of_task(view, task).ok()?.refusal(load, 0) != Some(Refusal::HostPort) {
        return None;
    }
    let error = format!("its host port is in use on {}: free it, or remove the nodeName", load.node.kubernetes_name());
    let status =
        TaskStatus { state: TaskState::Rejected, at: now, message: "rejected".into(), error, ..TaskStatus::default() };
    Some(Change::SetTaskState { task_id: task.id.clone(), status })
}
