//! Restart policies: whether an ended container starts again, and after what delay.

use std::sync::Arc;
use std::time::Duration;

use super::Engine;
use crate::container::*;
use crate::handle::Container;

/// First and longest delay, as in moby's `restartmanager`. Each delay is twice the one before.
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const LONGEST_BACKOFF: Duration = Duration::from_secs(60);
/// A run of this length resets the delay.
pub(super) const GOOD_RUN: Duration = Duration::from_secs(10);

impl Engine {
    pub(super) fn restart_after(&self, container: &Arc<Container>, wait: Duration) {
        let token = container.renew_token();
        let engine = self.clone();
        let container = Arc::clone(container);
        self.inner.tasks.spawn(async move {
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                () = token.cancelled() => return,
                () = engine.inner.closing.cancelled() => return,
            }
            let _operation = container.operation.lock().await;
            if container.record().state.status != Status::Restarting || engine.ends_with_host() {
                return;
            }
            if let Err(error) = engine.start_locked(&container).await {
                tracing::warn!(container.id = %container.id, %error, "could not restart a container");
            }
        });
    }
}

pub(super) fn backoff(restart_count: u32) -> Duration {
    FIRST_BACKOFF.saturating_mul(1 << restart_count.min(20)).min(LONGEST_BACKOFF)
}

/// Returns whether a failed start is repeated. After a boot, something that a container needs may come later than the
/// daemon. A user's own first start is not repeated, since the user sees the error; nor is a command that the image
/// does not have.
pub(super) fn retries_failed_start(record: &ContainerRecord, exit_code: i32) -> bool {
    record.state.status == Status::Restarting
        && !matches!(exit_code, 126 | 127)
        && wants_restart(record, exit_code, false)
}

/// Returns whether a container that is stopped because its host goes down is recorded as running. The next daemon then
/// starts it again, however it reacted to the signal, or the swarm replaces its task.
pub(super) fn restarts_with_host(record: &ContainerRecord) -> bool {
    record.task.is_some() || (has_policy(record) && !record.manually_stopped)
}

/// Returns whether a container that does not run starts together with the daemon.
pub(super) fn starts_with_daemon(record: &ContainerRecord) -> bool {
    match record.state.status {
        // Its next start was already due.
        Status::Restarting => {
            has_policy(record) && (!record.manually_stopped || record.host_config.restart_policy.name == "always")
        }
        Status::Exited => wants_restart(record, record.state.exit_code, true),
        _ => false,
    }
}

fn has_policy(record: &ContainerRecord) -> bool {
    matches!(record.host_config.restart_policy.name.as_str(), "always" | "unless-stopped" | "on-failure")
}

/// Same as moby's `restartmanager.ShouldRestart`; `at_start` is true at the start of the daemon.
pub(super) fn wants_restart(record: &ContainerRecord, exit_code: i32, at_start: bool) -> bool {
    let policy = &record.host_config.restart_policy;
    match policy.name.as_str() {
        "always" => at_start || !record.manually_stopped,
        "unless-stopped" => !record.manually_stopped,
        "on-failure" => {
            let left = policy.maximum_retry_count == 0 || i64::from(record.restart_count) < policy.maximum_retry_count;
            exit_code != 0 && left && !record.manually_stopped
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(policy: &str, status: Status, exit_code: i32) -> ContainerRecord {
        let mut record = ContainerRecord::named("box");
        record.host_config.restart_policy.name = policy.into();
        record.host_config.restart_policy.maximum_retry_count = 3;
        record.state.status = status;
        record.state.exit_code = exit_code;
        record
    }

    #[test]
    fn failed_starts_are_only_repeated_by_policy() {
        for policy in ["always", "unless-stopped", "on-failure"] {
            assert!(retries_failed_start(&record(policy, Status::Restarting, 0), 128), "{policy}");
            assert!(!retries_failed_start(&record(policy, Status::Created, 0), 128), "{policy}");
        }
        assert!(!retries_failed_start(&record("no", Status::Restarting, 0), 128));
        assert!(!retries_failed_start(&record("always", Status::Restarting, 0), 127));
        let mut often = record("on-failure", Status::Restarting, 0);
        often.restart_count = 3;
        assert!(!retries_failed_start(&often, 128));
    }

    #[test]
    fn waits_between_restarts_double_up_to_a_minute() {
        let waits: Vec<u128> = [0, 1, 5, 9, 10, u32::MAX].iter().map(|n| backoff(*n).as_millis()).collect();
        assert_eq!(waits, [100, 200, 3200, 51_200, 60_000, 60_000]);
    }

    #[test]
    fn the_daemon_starts_containers_by_their_restart_policy() {
        let starts = |policy, status, code| starts_with_daemon(&record(policy, status, code));
        assert!(starts("always", Status::Exited, 0));
        assert!(starts("unless-stopped", Status::Exited, 0));
        assert!(starts("on-failure", Status::Exited, 255));
        assert!(!starts("on-failure", Status::Exited, 0));
        assert!(!starts("no", Status::Exited, 255));
        assert!(!starts("always", Status::Created, 0));
        // The count includes the restart that is due: the third of three.
        let mut last = record("on-failure", Status::Restarting, 1);
        last.restart_count = 3;
        assert!(starts_with_daemon(&last));
        let mut stopped = record("unless-stopped", Status::Restarting, 1);
        stopped.manually_stopped = true;
        assert!(!starts_with_daemon(&stopped));
    }
}
