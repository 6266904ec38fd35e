//! Judges whether a new task has succeeded, in a rolling update, a canary release or a move to another node.
//!
//! The module also sets how long the task may take to start, and how long the task is monitored afterwards.

use std::time::Duration;

use skep_model::deploys::validate::{DEFAULT_UPDATE_DEADLINE, update_deadline};
use skep_model::services::pod_status::Failures;
use skep_model::services::service::{DEFAULT_UPDATE_MONITOR, Service, ServiceSpec};
use skep_model::services::task::{RestartCondition, Task, TaskState};
use skep_model::services::task_end::{LOST_WITH_HOST, has_failed};
use skep_store::View;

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

/// An update gives a task up at its deadline, too, and knows no cause. So every other wait ends before that.
pub(crate) fn longest_start(service: &Service) -> Duration {
    patience(&service.spec).mul_f64(0.8)
}

/// Time for which a new task must run before it counts as a success.
pub(crate) fn monitor(spec: &ServiceSpec) -> Duration {
    spec.update.and_then(|update| update.monitor).unwrap_or(DEFAULT_UPDATE_MONITOR)
}

/// Whether the task has ended by itself before it had run for the time `monitor`.
pub(crate) fn has_ended_early(task: &Task, monitor: Duration) -> bool {
    task.status.state.ended_by_itself() && task.ran_since.is_none_or(|since| task.status.at.since(since) <= monitor)
}

/// Whether the task has ended in a reboot, which is no sign of a crash loop. A program can exit with the same code, so
/// only a task from before its node's last change of state counts.
pub fn has_ended_with_host(view: &View, task: &Task) -> bool {
    let node = task.node_id.as_ref().and_then(|id| view.node(id));
    task.status.container.as_ref().is_some_and(|container| container.exit_code == LOST_WITH_HOST)
        && node.is_some_and(|node| task.meta.created_at < node.status.since)
}

/// Time that a task gets to start although it shows a fault: `usual`, unless its service asks for another.
pub fn start_allowance(spec: &ServiceSpec, usual: Duration) -> Duration {
    let start_period = spec.task.container.healthcheck.as_ref().map_or(0, |check| check.start_period);
    update_deadline(&spec.labels).ok().flatten().unwrap_or(usual).max(Duration::from_nanos(start_period.unsigned_abs()))
}

/// Whether the task's end is news for its owner. Many workers exit with 0 after a round of work, and count on their
/// restart.
pub fn has_crashed(service: &Service, task: &Task) -> bool {
    /// Docker calls a start successful after this time.
    const SHORTEST_ROUND: Duration = Duration::from_secs(10);
    let (spec, restart) = (&service.spec, service.spec.task.restart.unwrap_or_default());
    let has_done_a_round = task.status.state == TaskState::Complete
        && task.ran_since.is_some_and(|since| task.status.at.since(since) >= SHORTEST_ROUND)
        && (restart.condition, restart.max_attempts) == (RestartCondition::Any, 0)
        && spec.endpoint.iter().all(|endpoint| endpoint.ports.is_empty())
        && !skep_routes::selection::may_have_routes(spec);
    has_failed(service, task) && !has_done_a_round
}
