//! The state machine of one task on its host, from accepted to removed.
//!
//! ```text
//!  observe -> accepted -> preparing(pull, create) -> ready -> starting -> running -> complete | failed
//!                 \____________ rejected                 \________ failed
//!  ready -> starting: when the leader wants it, and the task need not wait for another task on this host
//!  the leader wants the task shut down:
//!      wait until no host sends it new connections, stop it, kill it after the grace period -> shutdown
//!  the task is no longer assigned to this host:
//!      stop it without that wait, kill it after the grace period, remove its container -> forget the task
//! ```
//!
//! The machine decides one step at a time, and returns effects such as pulling an image. The caller carries out the
//! effects in order, and returns their results as events. After a restart of the daemon each machine is new and first
//! observes what exists, so there is no separate code for adopting containers.

mod machine;
#[cfg(test)]
mod tests;

use std::time::Duration;

use skep_model::Timestamp;
use skep_model::services::task::{Task, TaskStatus};

use crate::drain::Drain;
pub use machine::TaskMachine;
use skep_model::services::check::FailedCheck;

pub(crate) use crate::observation::RETRY_DELAY;
pub use crate::observation::{ContainerFacts, Exit, Health, Observation, Started, ports_awaited};
use crate::pod::{Order, PodEvent};

/// An event of a task. Errors are texts for the user, in Docker's words (`No such image: x:latest`).
#[derive(Clone, Debug, PartialEq)]
pub enum TaskEvent {
    /// The manager assigned the task, or raised its desired state.
    Assigned(Box<Task>),
    /// The task is no longer among the assignments: it must leave the host.
    Withdrawn,
    /// No host sends the task new connections any more.
    Left,
    /// A readiness gate of its pod has closed, or the last one has opened.
    Gated(bool),
    /// Nothing else on this host keeps the task from starting.
    Cleared,
    /// The task must end within `grace`, whatever the leader wants, because another task gets its storage.
    Evicted {
        grace: Duration,
        reason: &'static str,
    },
    /// Other hosts may reach one of the container's volumes. Comes before `Observed` or `Created`.
    HasSharedVolume,
    Observed(Observation),
    Pulled(Result<(), String>),
    /// The container's id.
    Created(Result<String, String>),
    Started(Result<Started, String>),
    Exited(Exit),
    HealthChanged(Health),
    /// The reason why a container is not healthy, or `None` if all are. Comes before the change of health.
    Checked(Option<FailedCheck>),
    /// A Stop or Kill returned, but the container has not ended. The exit itself is `Exited`.
    StopFailed(String),
    Removed(Result<(), String>),
    Pod(PodEvent),
    /// The time in [`TaskMachine::wake_at`] has come.
    Due,
}

/// An effect to carry out. The order matters.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Look for the task's container (by its `com.docker.swarm.task.id` label). Result: `Observed`.
    Observe,
    /// Pull the image if it is not on this host. Result: `Pulled`.
    Pull,
    /// Create the container from [`crate::spec`]. Result: `Created`.
    Create,
    /// Start the container and watch it. Results: `Started`, once it listens on one of [`ports_awaited`] or after
    /// [`LISTEN_TIMEOUT`], and `Exited` and `HealthChanged` when they happen.
    Start,
    /// Watch a container that was found running. Results: `Exited` and `HealthChanged` when they happen, or at once if
    /// they already have.
    Wait,
    /// Let open requests end, as `drain` says. Then send the stop signal, and SIGKILL after the grace
    /// period. Result: `Exited`.
    Stop { drain: Drain, grace: Duration },
    /// SIGKILL.
    Kill,
    /// Remove the container with everything that belongs to it, whether it runs or not. A missing container is no
    /// error. Result: `Removed`.
    Remove,
    /// Remove the container of a task that has no machine. Result: `Removed`.
    RemoveStray,
    /// Act on one container of a pod. For a pod, `Start` only creates its namespaces, and the results of watching it
    /// are [`PodEvent::Facts`].
    Pod(Order),
    /// Report this status to the manager.
    Report(TaskStatus),
    /// Nothing of the task is left on this host. The machine can be dropped.
    Forget,
}

/// Time limit for all hosts to confirm that they send the task no new connections. Within this time a silent host is
/// declared down, even if the leader changes meanwhile, and is no longer waited for.
pub(crate) const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Without a health check, a task that publishes ports counts as running when it listens on one of them, or after this
/// time. Earlier connections would be refused.
pub const LISTEN_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after the grace period until we kill a container that has not ended.
pub(crate) const KILL_MARGIN: Duration = Duration::from_secs(5);

/// Returns the earlier of two times; `None` means never.
pub(crate) fn earlier(a: Option<Timestamp>, b: Option<Timestamp>) -> Option<Timestamp> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    }
}
