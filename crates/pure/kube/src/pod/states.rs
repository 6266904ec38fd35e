//! Builds the Kubernetes status of one container of a task: waiting, running or terminated, with the `reason` that
//! Kubernetes would give.

use std::borrow::Cow;

use serde_json::{Value, json};
use skep_model::Timestamp;
use skep_model::services::lifecycle::ContainerRole;
use skep_model::services::pod_status::{ContainerPhase, ContainerReport, RunEnd, WaitReason};
use skep_model::services::task::{Task, TaskState};
use skep_model::services::task_error::{NEVER_PULLED, OOM_KILLED, PULL_FAILED};

use crate::meta;

/// Kubernetes' exit codes for a container that could not be started, and for one whose end nobody saw.
const NOT_STARTED: i64 = 128;
const UNKNOWN_EXIT: i64 = 137;

pub(super) struct Container<'a> {
    pub(super) name: String,
    pub(super) image: &'a str,
    pub(super) role: ContainerRole,
    pub(super) report: Cow<'a, ContainerReport>,
}

impl<'a> Container<'a> {
    /// In the order of `TaskSpec::containers`.
    pub(super) fn all(task: &'a Task) -> Vec<Self> {
        let named = crate::names::container_names(task).into_iter().zip(task.spec.containers());
        let containers = named.enumerate().map(|(index, (name, container))| {
            let role = task.spec.lifecycles().nth(index).map_or(ContainerRole::Main, |lifecycle| lifecycle.role);
            let reported = task.status.pod.as_ref().and_then(|pod| pod.containers.get(index));
            let report = reported.map_or_else(|| Cow::Owned(implied_report(task, role)), Cow::Borrowed);
            Self { name, image: &container.image, role, report }
        });
        containers.collect()
    }

    /// Whether it does not hold back the ordinary containers.
    pub(super) fn is_initialized(&self) -> bool {
        match self.role {
            ContainerRole::Init => self.report.phase == ContainerPhase::Complete,
            ContainerRole::Sidecar => self.report.has_started,
            ContainerRole::Main | ContainerRole::Guest | ContainerRole::Peer => true,
        }
    }

    pub(super) fn is_ordinary(&self) -> bool {
        !matches!(self.role, ContainerRole::Init | ContainerRole::Sidecar)
    }

    pub(super) fn was_tried(&self) -> bool {
        !self.report.started_at.is_zero() || self.report.last_end.is_some()
    }

    pub(super) fn is_ready(&self, task: &Task) -> bool {
        match self.role {
            ContainerRole::Init => self.is_initialized(),
            _ => self.report.phase == ContainerPhase::Ready && !task.status.state.is_terminal(),
        }
    }

    pub(super) fn status(&self, task: &Task) -> Value {
        let report = &*self.report;
        let mut last_end = report.last_end.as_ref().map(terminated);
        let state = match report.phase {
            ContainerPhase::Complete | ContainerPhase::Stopped => last_end.take(),
            ContainerPhase::Waiting | ContainerPhase::Restarting => None,
            _ if task.status.state.is_terminal() => {
                Some(json!({"terminated": {"exitCode": UNKNOWN_EXIT, "reason": "ContainerStatusUnknown"}}))
            }
            _ => Some(json!({"running": {"startedAt": meta::time(report.started_at)}})),
        };
        let mut status = json!({
            "name": self.name,
            "image": self.image,
            "imageID": report.image_id,
            "ready": self.is_ready(task),
            "started": report.has_started,
            "restartCount": report.restarts,
        });
        status["state"] = state.unwrap_or_else(|| match self.wait(task) {
            (reason, "") => json!({"waiting": {"reason": reason}}),
            (reason, message) => json!({"waiting": {"reason": reason, "message": message}}),
        });
        status["lastState"] = last_end.unwrap_or_else(|| json!({}));
        if self.was_tried() {
            status["containerID"] = format!("skep://{}", report.container_id).into();
        }
        status
    }

    /// Returns the reason and the message of a container that does not run.
    fn wait(&'a self, task: &'a Task) -> (&'static str, &'a str) {
        let error = task.status.error.as_str();
        let is_about_image = |prefix: &str| error.starts_with(&format!("{prefix} {:?}", self.image));
        let has_init = task
            .spec
            .lifecycles()
            .any(|lifecycle| matches!(lifecycle.role, ContainerRole::Init | ContainerRole::Sidecar));
        let preparing = if has_init { "PodInitializing" } else { "ContainerCreating" };
        let is_first_failure = task.failures_in_place().is_none_or(|failures| failures.count <= 1);
        match (&self.report.wait_reason, task.status.state) {
            (Some(WaitReason::Setting(text)), _) => ("CreateContainerConfigError", text),
            (Some(WaitReason::Files(text)), _) => (preparing, text),
            _ if self.report.phase == ContainerPhase::Restarting => ("CrashLoopBackOff", &self.report.reason),
            _ if is_about_image(NEVER_PULLED) => ("ErrImageNeverPull", error),
            _ if is_about_image(PULL_FAILED) && is_first_failure => ("ErrImagePull", error),
            _ if is_about_image(PULL_FAILED) => ("ImagePullBackOff", error),
            (None, TaskState::Rejected) => ("CreateContainerError", error),
            (None, TaskState::Preparing) => (preparing, error),
            (None, _) => (preparing, ""),
        }
    }
}

/// Says why the container at this position has never run. The words follow its name.
pub(crate) fn why_not_started(task: &Task, position: usize) -> String {
    let containers = Container::all(task);
    let Some(container) = containers.get(position) else { return "is waiting to start".to_owned() };
    let failure = container.report.last_end.as_ref().filter(|end| !end.cause.is_empty());
    match (failure, container.wait(task)) {
        (Some(end), _) => format!("failed to start: {}", end.cause),
        (None, (reason, "")) => format!("is waiting to start: {reason}"),
        (None, (reason, message)) => format!("is waiting to start: {reason}: {message}"),
    }
}

/// A plain task has no reports, and a pod has none before it starts. The task's state then tells the container's.
fn implied_report(task: &Task, role: ContainerRole) -> ContainerReport {
    let status = &task.status;
    let started_at = task.ran_since.unwrap_or(status.at);
    let code = status.container.as_ref().map_or(0, |container| container.exit_code);
    let end = RunEnd { started_at, at: status.at, code, cause: status.error.clone(), message: String::new() };
    let (phase, last_end) = match status.state {
        TaskState::Starting if task.spec.pod.is_none() => (ContainerPhase::Starting, None),
        TaskState::Running if role != ContainerRole::Init => (ContainerPhase::Ready, None),
        TaskState::Running | TaskState::Complete => (ContainerPhase::Complete, Some(end)),
        TaskState::Failed if code == 0 => {
            (ContainerPhase::Stopped, Some(RunEnd { started_at: Timestamp::ZERO, code: NOT_STARTED, ..end }))
        }
        TaskState::Failed | TaskState::Shutdown if status.container.is_some() => (ContainerPhase::Stopped, Some(end)),
        _ => return ContainerReport::default(),
    };
    ContainerReport {
        container_id: status.container_ids().next().unwrap_or("").to_owned(),
        phase,
        started_at,
        has_started: phase == ContainerPhase::Ready,
        last_end,
        ..ContainerReport::default()
    }
}

fn terminated(end: &RunEnd) -> Value {
    let reason = match end.code {
        _ if end.started_at.is_zero() => "StartError",
        _ if end.cause.ends_with(OOM_KILLED) => "OOMKilled",
        0 => "Completed",
        _ => "Error",
    };
    let started_at = if end.started_at.is_zero() { end.at } else { end.started_at };
    let mut state = json!({
        "exitCode": end.code,
        "reason": reason,
        "startedAt": meta::time(started_at),
        "finishedAt": meta::time(end.at),
    });
    // Programs parse the container's own message, so nothing is added to it.
    if let Some(message) = [&end.message, &end.cause].into_iter().find(|text| !text.is_empty()) {
        state["message"] = message.as_str().into();
    }
    json!({"terminated": state})
}
