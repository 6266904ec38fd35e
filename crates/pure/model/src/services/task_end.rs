//! Decides whether a task's end counts as a failure. Even the exit code 0 is a failure if the service is meant to run
//! for ever.

use crate::routing::proxy::HTTP_LABEL;
use crate::services::service::{Service, ServiceSpec};
use crate::services::task::{RestartCondition, Task, TaskState};

/// Exit code of a container that ended with its host, as the engine reports it.
pub const LOST_WITH_HOST: i64 = 255;

/// Whether the task has exited with 0, and its service is not meant to run for ever.
pub fn has_ended_well(service: &Service, task: &Task) -> bool {
    task.status.state == TaskState::Complete && (service.spec.mode.is_job() || !is_server(&service.spec))
}

/// Whether the task has ended by itself, and not as its service is meant to.
pub fn has_failed(service: &Service, task: &Task) -> bool {
    task.status.state.ended_by_itself() && !has_ended_well(service, task)
}

/// Whether the service is meant to run for ever. Most Compose files have no `restart`, so a port, a route or a health
/// check marks a server, too.
pub fn is_server(spec: &ServiceSpec) -> bool {
    let has_port = spec.endpoint.iter().any(|endpoint| !endpoint.ports.is_empty());
    let check = spec.task.container.healthcheck.as_ref().and_then(|check| check.test.first());
    let always_restarts = spec.task.restart.unwrap_or_default().condition == RestartCondition::Any;
    let has_probes = spec.task.pod.as_ref().is_some_and(|pod| pod.main.has_probes());
    always_restarts
        || has_port
        || has_probes
        || spec.labels.contains_key(HTTP_LABEL)
        || spec.labels.keys().any(|key| key.starts_with("traefik.http.routers."))
        || check.is_some_and(|kind| kind != "NONE")
}
