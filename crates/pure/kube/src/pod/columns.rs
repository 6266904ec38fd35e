//! The columns of `kubectl get pods`.

use serde_json::Value;
use skep_model::Timestamp;

use super::gates;
use crate::json::Json;
use crate::kind::Column;
use crate::meta;

const NONE: &str = "<none>";

pub(crate) const COLUMNS: &[Column] = &[
    Column { name: "Ready", is_wide: false, cell: |pod, _| ready(pod).into() },
    Column { name: "Status", is_wide: false, cell: |pod, _| summary(pod).into() },
    Column { name: "Restarts", is_wide: false, cell: |pod, now| restarts(pod, now).into() },
    Column { name: "IP", is_wide: true, cell: |pod, _| pod["status"]["podIP"].as_str().unwrap_or(NONE).into() },
    Column { name: "Node", is_wide: true, cell: |pod, _| pod["spec"]["nodeName"].as_str().unwrap_or(NONE).into() },
    Column { name: "Nominated Node", is_wide: true, cell: |_, _| NONE.into() },
    Column { name: "Readiness Gates", is_wide: true, cell: |pod, _| open_gates(pod).into() },
];

/// The statuses of the sidecars and ordinary containers. They are null while the pod has no node.
fn staying(pod: &Value) -> impl Iterator<Item = &Value> {
    let sidecars = pod["spec"]["initContainers"].items().iter().enumerate().filter(|(_, given)| is_sidecar(given));
    let ordinary = (0..pod["spec"]["containers"].items().len()).map(|index| &pod["status"]["containerStatuses"][index]);
    sidecars.map(|(index, _)| &pod["status"]["initContainerStatuses"][index]).chain(ordinary)
}

fn is_sidecar(given: &Value) -> bool {
    given["restartPolicy"] == "Always"
}

fn is_initializing(pod: &Value) -> bool {
    pod["status"]["conditions"].items().iter().any(|entry| entry["type"] == "Initialized" && entry["status"] == "False")
}

fn ready(pod: &Value) -> String {
    format!("{}/{}", staying(pod).filter(|status| status["ready"].is_true()).count(), staying(pod).count())
}

fn open_gates(pod: &Value) -> String {
    match gates::of(&pod["spec"]).count() {
        0 => NONE.to_owned(),
        all => format!("{}/{all}", gates::open(&pod["spec"], &pod["status"]).len()),
    }
}

fn reason_of(status: &Value) -> Option<&str> {
    status["state"]["waiting"]["reason"].as_str().or(status["state"]["terminated"]["reason"].as_str())
}

fn summary(pod: &Value) -> String {
    let status = &pod["status"];
    let phase = status["phase"].text();
    if meta::is_terminating(pod) && !matches!(phase, "Succeeded" | "Failed") {
        return "Terminating".to_owned();
    }
    let reasons = || status["containerStatuses"].items().iter().filter_map(reason_of);
    // All images are pulled before the first init container starts, so an ordinary container can be the obstacle.
    let trouble = reasons().find(|reason| !matches!(*reason, "Completed" | "PodInitializing" | "ContainerCreating"));
    if let Some(reason) = status["reason"].as_str().or(trouble) {
        return reason.to_owned();
    }
    if is_initializing(pod) {
        return init_summary(pod);
    }
    match reasons().next() {
        Some("Completed") if phase == "Running" => "NotReady",
        reason => reason.unwrap_or(phase),
    }
    .to_owned()
}

fn init_summary(pod: &Value) -> String {
    let given = pod["spec"]["initContainers"].items();
    let statuses = pod["status"]["initContainerStatuses"].items();
    let is_done =
        |(given, status): &(&Value, &Value)| status[if is_sidecar(given) { "started" } else { "ready" }].is_true();
    let done = given.iter().zip(statuses).take_while(is_done).count();
    match statuses.iter().skip(done).filter_map(reason_of).find(|reason| *reason != "PodInitializing") {
        Some(reason) => format!("Init:{reason}"),
        None => format!("Init:{done}/{}", given.len()),
    }
}

fn restarts(pod: &Value, now: Timestamp) -> String {
    let counted: Vec<&Value> = if is_initializing(pod) {
        pod["status"]["initContainerStatuses"].items().iter().collect()
    } else {
        staying(pod).collect()
    };
    let count: u64 = counted.iter().filter_map(|status| status["restartCount"].as_u64()).sum();
    let ends = counted.iter().filter_map(|status| meta::parse_time(&status["lastState"]["terminated"]["finishedAt"]));
    match ends.max().filter(|_| count > 0) {
        Some(end) => format!("{count} ({} ago)", meta::duration(now.since(end))),
        None => count.to_string(),
    }
}
