//! Computes the Kubernetes Events of pods from the state of their tasks.

use serde_json::Value;
use skep_control::volumes::obstacle;
use skep_model::kubernetes::ObjectName;
use skep_model::nodes::node::NodeState;
use skep_model::services::pod_status::{ContainerPhase, WaitReason};
use skep_model::services::task::{Task, TaskState};
use skep_store::View;

use super::subject::Subject;
use crate::kind::Scope;
use crate::{meta, names};

pub(super) fn all(view: &View, scope: Scope<'_>) -> Vec<Value> {
    let mut events = Vec::new();
    let tasks = match scope.namespace.zip(scope.name) {
        Some((namespace, name)) => Vec::from_iter(names::find_task(view, namespace, name)),
        None => view.tasks().collect(),
    };
    for task in tasks {
        if let Some((namespace, name)) =
            names::pod_of(view, task).filter(|(namespace, _)| scope.has_namespace(namespace))
        {
            let object = ObjectName::new("pods", &namespace, &name);
            let pod = Subject { object, uid: names::pod_uid(view, task), index: task.meta.version };
            of_task(view, &pod, task, &mut events);
            of_containers(&pod, task, &mut events);
        }
    }
    events
}

fn of_task(view: &View, pod: &Subject, task: &Task, events: &mut Vec<Value>) {
    let (status, changed_at) = (&task.status, task.meta.updated_at);
    let is_assigned = status.state >= TaskState::Assigned;
    if !status.error.is_empty() && task.container_reports().all(|(_, report)| report.wait_reason.is_none()) {
        events.push(pod.warning(if is_assigned { "Failed" } else { "FailedScheduling" }, changed_at, &status.error));
    }
    let Some(node) = task.node_id.as_ref().filter(|_| is_assigned).and_then(|id| view.node(id)) else { return };
    let ObjectName { namespace, name, .. } = &pod.object;
    let host = node.kubernetes_name();
    events.push(pod.normal(
        "Scheduled",
        task.meta.created_at,
        &format!("Successfully assigned {namespace}/{name} to {host}"),
    ));
    if status.state.is_terminal() {
        return;
    }

    if node.status.state == NodeState::Down {
        events.push(pod.warning("NodeNotReady", node.status.since, &format!("The node {host} is down")));
    }
    if !task.is_wanted() {
        events.push(pod.normal("Killing", changed_at, "Stopping its containers"));
    } else if let Some(reason) = obstacle(view, task) {
        events.push(pod.warning("FailedMount", changed_at, &reason));
    } else if status.state == TaskState::Preparing {
        events.push(pod.normal("Pulling", status.at, "Getting its images, and creating its containers"));
    }
}

fn of_containers(pod: &Subject, task: &Task, events: &mut Vec<Value>) {
    for (lifecycle, report) in task.container_reports() {
        let (name, at) = (&lifecycle.name, task.meta.updated_at);
        if !report.started_at.is_zero() {
            let mut event = pod.normal("Started", report.started_at, &format!("Started container {name}"));
            event["count"] = report.restarts.saturating_add(1).into();
            events.push(event);
        }
        let message = format!("Container {name}: {}", report.reason);
        events.push(match (&report.wait_reason, report.phase) {
            _ if !task.is_live() => continue,
            (Some(WaitReason::Setting(text)), _) => pod.warning("Failed", at, &format!("Container {name}: {text}")),
            (Some(WaitReason::Files(text)), _) => pod.warning("FailedMount", at, &format!("Container {name}: {text}")),
            _ if report.reason.is_empty() => continue,
            (None, ContainerPhase::Starting | ContainerPhase::Unready) => pod.warning("Unhealthy", at, &message),
            (None, ContainerPhase::Restarting) => pod.warning("BackOff", at, &message),
            (None, _) => pod.normal("Waiting", at, &message),
        });
    }
    let error = &task.status.error;
    if let Some(failures) =
        task.failures_in_place().filter(|failures| error.is_empty() || !failures.last.contains(error))
    {
        let mut event = pod.warning("Failed", failures.first_at, &failures.last);
        event["lastTimestamp"] = meta::time(failures.last_at).into();
        event["count"] = failures.count.into();
        events.push(event);
    }
}
