//! Health checks: commands that run in a container at intervals (moby `daemon/health.go`).

use std::sync::Arc;
use std::time::Duration;

use skep_model::containers::container::{ContainerConfig, HealthConfig};
use skep_model::services::check::CHECK_TIMED_OUT;
use skep_os::clock;
use tokio_util::sync::CancellationToken;

use super::Engine;
use crate::container::*;
use crate::handle::Container;

const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_START_INTERVAL: Duration = Duration::from_secs(5);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULT_RETRIES: u32 = 3;
/// Bytes of output kept for a check.
const MAX_OUTPUT: usize = 4096;
/// Number of results kept.
const MAX_LOG: usize = 5;

/// Command of a container's health check, if it has one.
fn command(config: &ContainerConfig) -> Option<Vec<String>> {
    let test = &config.healthcheck.as_ref()?.test;
    match test.first()?.as_str() {
        "CMD" => Some(test[1..].to_vec()),
        "CMD-SHELL" => {
            let mut words = config.shell.clone().unwrap_or_else(|| vec!["/bin/sh".to_owned(), "-c".to_owned()]);
            words.extend(test[1..].iter().cloned());
            Some(words)
        }
        _ => None,
    }
}

/// Health of a container that has just started.
pub(super) fn initial(config: &ContainerConfig) -> Option<Health> {
    command(config).map(|_| Health::default())
}

impl Engine {
    /// Returns a stream with an item after each failed check and each change of the container's health, among others.
    pub fn health_changes(&self, key: &str) -> futures_util::stream::BoxStream<'static, ()> {
        let changes = self.find(key).ok().map(|container| container.run_state.subscribe());
        Box::pin(futures_util::stream::unfold(changes, |mut changes| async move {
            changes.as_mut()?.changed().await.ok()?;
            Some(((), changes))
        }))
    }

    /// Runs the health checks until the run ends.
    pub(super) fn spawn_health(&self, container: &Arc<Container>, token: CancellationToken) {
        let record = container.record();
        let (Some(command), Some(config)) = (command(&record.config), record.config.healthcheck.clone()) else {
            return;
        };
        let engine = self.clone();
        let container = Arc::clone(container);
        let frozen_before = engine.time_held(&container);
        self.inner.tasks.spawn(async move {
            loop {
                // Freezes do not use up the start period.
                let started = record.state.started_at.plus(engine.time_held(&container).saturating_sub(frozen_before));
                let starting =
                    clock::now().since(started.believed(clock::now())) < duration(config.start_period, Duration::ZERO);
                let unproved =
                    container.record().state.health.as_ref().is_none_or(|h| h.status == HealthStatus::Starting);
                tokio::select! {
                    () = tokio::time::sleep(wait(&config, starting && unproved)) => {}
                    () = token.cancelled() => return,
                    () = engine.inner.closing.cancelled() => return,
                }
                if container.record().state.status != Status::Running || engine.has_stalled_device(&record) {
                    continue;
                }
                tokio::select! {
                    () = engine.probe_health(&container, &command, &config, started) => {}
                    () = token.cancelled() => return,
                    () = engine.inner.closing.cancelled() => return,
                }
            }
        });
    }

    async fn probe_health(
        &self,
        container: &Arc<Container>,
        command: &[String],
        config: &HealthConfig,
        started: skep_model::Timestamp,
    ) {
        let timeout = duration(config.timeout, DEFAULT_TIMEOUT);
        let start = clock::now();
        let exec = ExecConfig { cmd: command.to_vec(), ..ExecConfig::default() };
        let outcome = self.probe(container, exec, timeout, MAX_OUTPUT).await;
        let (exit_code, output) = match outcome {
            Ok(outcome) => match outcome.exit_code {
                Some(code) if code != 0 && outcome.was_mostly_frozen => return,
                Some(code) => (code, outcome.output),
                None => (-1, timed_out(timeout, &outcome.output)),
            },
            Err(error) => (-1, error.to_string()),
        };
        if exit_code != 0 && self.has_stalled_device(&container.record()) {
            return;
        }
        let probe = HealthProbe { start, end: clock::now(), exit_code, output };
        let in_start_period =
            probe.end.since(started.believed(probe.end)) < duration(config.start_period, Duration::ZERO);
        let retries = u32::try_from(config.retries).ok().filter(|n| *n > 0).unwrap_or(DEFAULT_RETRIES);
        self.inner.metrics.health_check(probe.exit_code != 0);
        let mut changed = None;
        let updated = container.update(|record| {
            let health = record.state.health.get_or_insert_with(Health::default);
            let before = health.status;
            add_result(health, probe, in_start_period, retries);
            changed = (health.status != before).then_some(health.status);
        });
        if let (Some(status), Ok(record)) = (changed, updated) {
            self.emit(&record, format!("health_status: {}", status.as_str()), &[]);
        }
        if changed.is_some() || exit_code != 0 {
            container.update_run_state(|_| {});
        }
    }
}

/// Time until the next check. A container that may still be starting is checked more often, by default every 5 seconds,
/// because updates and dependent containers wait for it.
fn wait(config: &HealthConfig, starting: bool) -> Duration {
    let interval = duration(config.interval, DEFAULT_INTERVAL);
    if starting { duration(config.start_interval, DEFAULT_START_INTERVAL.min(interval)) } else { interval }
}

/// Adds a result. One success makes a container healthy; failures count, except while the container may still be
/// starting.
fn add_result(health: &mut Health, probe: HealthProbe, in_start_period: bool, retries: u32) {
    if probe.exit_code == 0 {
        health.failing_streak = 0;
        health.status = HealthStatus::Healthy;
    } else if !(in_start_period && health.status == HealthStatus::Starting) {
        health.failing_streak += 1;
        if health.failing_streak >= retries {
            health.status = HealthStatus::Unhealthy;
        }
    }
    health.log.push(probe);
    if health.log.len() > MAX_LOG {
        health.log.remove(0);
    }
}

fn duration(nanos: i64, default: Duration) -> Duration {
    u64::try_from(nanos).ok().filter(|n| *n > 0).map_or(default, Duration::from_nanos)
}

fn timed_out(timeout: Duration, output: &str) -> String {
    let separator = if output.is_empty() { "" } else { ": " };
    format!("{CHECK_TIMED_OUT} ({}){separator}{output}", seconds(timeout))
}

/// Formats a duration as Go does, for whole and fractional seconds.
fn seconds(duration: Duration) -> String {
    if duration < Duration::from_secs(1) {
        return format!("{}ms", duration.as_millis());
    }
    format!("{}s", duration.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_starting_container_is_probed_every_five_seconds_by_default() {
        let seconds = |n: i64| n * 1_000_000_000;
        let mut config = HealthConfig { interval: seconds(30), ..HealthConfig::default() };
        assert_eq!((wait(&config, true).as_secs(), wait(&config, false).as_secs()), (5, 30));
        config.start_interval = seconds(2);
        assert_eq!(wait(&config, true).as_secs(), 2);
        config = HealthConfig { interval: seconds(1), ..HealthConfig::default() };
        assert_eq!(wait(&config, true).as_secs(), 1, "never less often than later");
    }

    #[test]
    fn a_check_that_times_out_keeps_its_output() {
        assert_eq!(timed_out(Duration::from_secs(2), "waiting"), "Health check exceeded timeout (2s): waiting");
        assert_eq!(timed_out(Duration::from_secs(2), ""), "Health check exceeded timeout (2s)");
    }

    #[test]
    fn three_failures_make_unhealthy_and_one_success_healthy() {
        let mut health = Health::default();
        let probe = |exit_code| HealthProbe { exit_code, ..HealthProbe::default() };
        add_result(&mut health, probe(1), true, 3);
        assert_eq!((health.status, health.failing_streak), (HealthStatus::Starting, 0), "still starting");
        for _ in 0..2 {
            add_result(&mut health, probe(1), false, 3);
        }
        assert_eq!(health.status, HealthStatus::Starting);
        add_result(&mut health, probe(1), false, 3);
        assert_eq!(health.status, HealthStatus::Unhealthy);
        add_result(&mut health, probe(0), false, 3);
        assert_eq!((health.status, health.failing_streak), (HealthStatus::Healthy, 0));
        add_result(&mut health, probe(1), true, 3);
        assert_eq!((health.failing_streak, health.log.len()), (1, 5));
    }
}
