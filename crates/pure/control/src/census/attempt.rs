//! How a new task has fared, and how long it is given and watched.

use std::time::Duration;

use skep_model::pod_status::Failures;
use skep_model::proxy::HTTP_LABEL;
use skep_model::service::{DEFAULT_UPDATE_MONITOR, Service, ServiceSpec};
use skep_model::task::{RestartCondition, Task, TaskState};
use skep_model::validate::{DEFAULT_UPDATE_DEADLINE, update_deadline};

/// The state of a task that has to prove itself: a canary, or the new task of an update or a move.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Attempt<'a> {
    Starting,
    Ready,
    /// A container of the pod has failed, and was restarted in place.
    Restarted(&'a Failures),
    /// It has exited, or could not be started.
    Ended,
    /// It was asked to stop, or was given up with its node.
    Stopped,
}

impl<'a> Attempt<'a> {
    pub(crate) fn of(task: &'a Task) -> Self {
        if task.status.state.ended_by_itself() {
            Self::Ended
        } else if !task.is_live() {
            Self::Stopped
        } else if let Some(failures) = task.failures_in_place() {
            Self::Restarted(failures)
        } else if task.is_ready() {
            Self::Ready
        } else {
            Self::Starting
        }
    }
}

/// Time that one task gets to run.
pub(crate) fn patience(spec: &ServiceSpec) -> Duration {
    update_deadline(&spec.labels).ok().flatten().unwrap_or(DEFAULT_UPDATE_DEADLINE)
}

/// Time for which a new task must run before it counts as a success.
pub(crate) fn monitor(spec: &ServiceSpec) -> Duration {
    spec.update.and_then(|update| update.monitor).unwrap_or(DEFAULT_UPDATE_MONITOR)
}

/// Whether the task has exited with 0, and its service is not meant to run for ever.
pub(crate) fn has_ended_well(service: &Service, task: &Task) -> bool {
    task.status.state == TaskState::Complete && (service.spec.mode.is_job() || !is_server(&service.spec))
}

/// Whether the task has ended by itself, and not as its service is meant to.
pub fn has_failed(service: &Service, task: &Task) -> bool {
    task.status.state.ended_by_itself() && !has_ended_well(service, task)
}

/// Whether the task has ended by itself before it had run for the time `monitor`.
pub(crate) fn has_ended_early(task: &Task, monitor: Duration) -> bool {
    task.status.state.ended_by_itself() && task.ran_since.is_none_or(|since| task.status.at.since(since) <= monitor)
}

/// Whether the service is meant to run for ever. Most Compose files have no `restart`, so a port, a route or a health
/// check marks a server, too.
fn is_server(spec: &ServiceSpec) -> bool {
    let has_port = spec.endpoint.iter().any(|endpoint| !endpoint.ports.is_empty());
    let check = spec.task.container.healthcheck.as_ref().and_then(|check| check.test.first());
    let always_restarts = spec.task.restart.unwrap_or_default().condition == RestartCondition::Any;
    let has_probes = spec.task.pod.as_ref().is_some_and(|pod| pod.main.has_probes());
    always_restarts
        || has_port
        || has_probes
        || spec.labels.contains_key(HTTP_LABEL)
        || check.is_some_and(|kind| kind != "NONE")
}
