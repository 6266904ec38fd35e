//! Builds a Kubernetes pod's `status` from the status of the swarm task that runs the pod.

use serde_json::{Value, json};
use skep_model::Timestamp;
use skep_model::networking::network::HOST;
use skep_model::services::task::{ResourceRequirements, Task, TaskState};
use skep_model::services::task_error::{DEADLINE_EXCEEDED, OVER_DISK_LIMIT};
use skep_store::View;

use super::states::Container;
use crate::json::Json;
use crate::meta;

/// `pod` has its spec, which says under which list each container shows.
pub(crate) fn add_status(view: &View, task: &Task, pod: &mut Value) {
    let containers = Container::all(task);
    let mut status = json!({"phase": phase(task, &containers), "qosClass": quality(task)});
    let error = task.status.error.as_str();
    if task.status.state < TaskState::Assigned || task.node_id.is_none() {
        let refusal =
            (!error.is_empty()).then(|| condition("PodScheduled", task.status.at, Some(("Unschedulable", error))));
        status["conditions"] = Vec::from_iter(refusal).into();
        pod["status"] = status;
        return;
    }

    status["conditions"] = conditions(view, task, &containers).into();
    status["startTime"] = meta::time(task.meta.created_at).into();
    add_addresses(view, task, &mut status);
    for (list, key) in [("initContainers", "initContainerStatuses"), ("containers", "containerStatuses")] {
        let named = |given: &Value| containers.iter().find(|container| given["name"] == container.name);
        let mut listed = Vec::from_iter(pod["spec"][list].items().iter().filter_map(named));
        // A kubelet sorts these by name, and scripts read `containerStatuses[0]`.
        if list == "containers" {
            listed.sort_by_key(|container| &container.name);
        }
        let statuses = Vec::from_iter(listed.iter().map(|container| container.status(task)));
        if !statuses.is_empty() {
            status[key] = statuses.into();
        }
    }
    if task.status.state.is_terminal() && !error.is_empty() {
        status["message"] = error.into();
    }
    match error {
        OVER_DISK_LIMIT => status["reason"] = "Evicted".into(),
        DEADLINE_EXCEEDED => status["reason"] = "DeadlineExceeded".into(),
        _ => {}
    }
    pod["status"] = status;
}

fn phase(task: &Task, containers: &[Container<'_>]) -> &'static str {
    let mut ordinary = containers.iter().filter(|container| container.is_ordinary());
    let has_succeeded = |container: &Container<'_>| container.report.last_end.as_ref().is_some_and(|end| end.code == 0);
    match task.status.state {
        TaskState::Complete => "Succeeded",
        TaskState::Shutdown if task.status.error.is_empty() && ordinary.clone().all(has_succeeded) => "Succeeded",
        state if state.is_terminal() => "Failed",
        _ if ordinary.all(Container::was_tried) => "Running",
        _ => "Pending",
    }
}

fn quality(task: &Task) -> &'static str {
    let is_fixed = |asked: &ResourceRequirements| {
        asked.limits == asked.reservations
            && asked.limits.is_some_and(|limits| limits.nano_cpus > 0 && limits.memory_bytes > 0)
    };
    let amounts = task.spec.requirements().flatten().flat_map(|asked| [asked.limits, asked.reservations]);
    if task.spec.requirements().all(|asked| asked.is_some_and(is_fixed)) {
        "Guaranteed"
    } else if amounts.flatten().any(|amount| amount.nano_cpus > 0 || amount.memory_bytes > 0) {
        "Burstable"
    } else {
        "BestEffort"
    }
}

fn add_addresses(view: &View, task: &Task, status: &mut Value) {
    let of_host = task.node_id.as_ref().and_then(|id| view.node(id)?.status.vtep());
    let is_on_host = task.spec.networks.iter().any(|network| network.target == HOST);
    let own = task.networks.first().map(|network| network.address.addr()).or(of_host.filter(|_| is_on_host));
    for (key, address) in [("hostIP", of_host), ("podIP", own)] {
        if let Some(address) = address {
            status[key] = address.to_string().into();
            status[format!("{key}s")] = json!([{"ip": address}]);
        }
    }
}

fn conditions(view: &View, task: &Task, containers: &[Container<'_>]) -> Vec<Value> {
    let names = |word: &str, is_meant: &dyn Fn(&Container<'_>) -> bool| {
        let names =
            Vec::from_iter(containers.iter().filter(|container| is_meant(container)).map(|container| &*container.name));
        (!names.is_empty()).then(|| format!("containers with {word} status: [{}]", names.join(" ")))
    };
    let has_begun = containers.iter().any(|container| container.is_ordinary() && container.was_tried());
    let incomplete = names("incomplete", &|container| !has_begun && !container.is_initialized());
    let unready = names("unready", &|container| !container.is_ready(task));
    let state = task.status.state;
    let of_containers = match state {
        TaskState::Complete => Some(("PodCompleted", "")),
        _ if state.is_terminal() => Some(("PodFailed", "")),
        _ => unready.as_deref().map(|message| ("ContainersNotReady", message)),
    };
    let gate = view.closed_gate(task).map(|gate| format!("the status of pod readiness gate {gate:?} is not \"True\""));
    let of_gates = gate.as_deref().map(|message| ("ReadinessGatesNotReady", message));
    let has_sandbox = matches!(state, TaskState::Starting | TaskState::Running);
    let created = task.meta.created_at;
    let changed = task.ready_since().unwrap_or(task.meta.updated_at);
    vec![
        condition("PodReadyToStartContainers", created, (!has_sandbox).then_some(("", ""))),
        condition("Initialized", created, incomplete.as_deref().map(|message| ("ContainersNotInitialized", message))),
        condition("Ready", changed, of_containers.or(of_gates).or((!view.is_up(task)).then_some(("", "")))),
        condition("ContainersReady", changed, of_containers),
        condition("PodScheduled", created, None),
    ]
}

/// `obstacle` has the reason and the message of a condition that is false.
fn condition(name: &str, since: Timestamp, obstacle: Option<(&str, &str)>) -> Value {
    let status = if obstacle.is_some() { "False" } else { "True" };
    let mut condition = json!({"type": name, "status": status, "lastTransitionTime": meta::time(since)});
    let texts = obstacle.into_iter().flat_map(|(reason, message)| [("reason", reason), ("message", message)]);
    for (key, text) in texts.filter(|(_, text)| !text.is_empty()) {
        condition[key] = text.into();
    }
    condition
}
