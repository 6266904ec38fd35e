//! Runs the commands of lifecycle hooks and probes in the containers of a pod.

use std::time::{Duration, Instant};

use skep_model::services::lifecycle::{Hook, HookAction};
use skep_os::{clock, locked};

use super::Engine;
use crate::boxed;
use crate::container::{ExecConfig, StdStream};
use crate::error::{EngineError, Result};
use crate::handle::Container;

/// Bytes of a command's output that its error quotes.
const QUOTED_OUTPUT: usize = 200;
/// Time limit of each `post_start` hook.
const POST_START_TIMEOUT: Duration = Duration::from_hours(1);
/// Time that a program gets for its stop signal if the hooks have used up its grace period.
const LAST_GRACE: Duration = Duration::from_secs(2);

impl Engine {
    /// Runs a probe's command. An exit code other than 0 is an error.
    #[boxed]
    pub async fn run_probe(&self, key: &str, command: &[String], timeout: Duration) -> Result<()> {
        self.run_command(&*self.find(key)?, &Hook { command: command.to_vec(), ..Hook::default() }, timeout).await
    }

    /// Runs hooks in order, and records their success so that the next daemon does not repeat them.
    #[boxed]
    pub async fn run_post_start(&self, key: &str, hooks: &[Hook]) -> Result<()> {
        let container = self.find(key)?;
        let run = container.record().state.runs;
        for hook in hooks {
            self.run_command(&container, hook, POST_START_TIMEOUT).await?;
        }
        let record = container.update_or_warn(|record| record.state.has_run_hooks |= record.state.runs == run);
        self.emit(&record, "post_start", &[]);
        Ok(())
    }

    /// The time that a container has spent frozen for backups. A probe during which it grows says nothing.
    pub fn time_frozen(&self, key: &str) -> Duration {
        self.find(key).map_or(Duration::ZERO, |container| self.time_held(&container))
    }

    /// Runs the `pre_stop` hooks within the grace period, and returns the rest of it. `None` is for ever. A failure
    /// goes to the container's log, and does not prevent the stop.
    pub(super) async fn run_pre_stop(&self, container: &Container, grace: Option<Duration>) -> Option<Duration> {
        let record = container.record();
        let Some(place) = record.pod() else { return grace };
        let begun = Instant::now();
        let rest = || grace.unwrap_or(Duration::MAX).saturating_sub(begun.elapsed());
        for hook in &place.pre_stop {
            if !rest().is_zero()
                && let Err(error) = self.run_command(container, hook, rest()).await
                && let Some(log) = &mut *locked(&container.log)
            {
                let line = format!("skep: the pre_stop hook failed: {error}\n");
                let _ = log.write(StdStream::Stderr, line.as_bytes(), clock::now());
            }
        }
        grace.map(|grace| rest().max(grace.min(LAST_GRACE)))
    }

    async fn run_command(&self, container: &Container, hook: &Hook, timeout: Duration) -> Result<()> {
        let Hook { command, user, dir, env, is_privileged, action } = hook.clone();
        if let Some(HookAction::Sleep(time)) = action {
            self.wait_dead(container, Some(time.min(timeout))).await;
        }
        // The agent sends a hook's request, because the engine knows no networks.
        if action.is_some() {
            return Ok(());
        }
        let config = ExecConfig {
            cmd: command,
            user,
            working_dir: dir,
            env,
            privileged: is_privileged,
            ..ExecConfig::default()
        };
        let outcome = self.probe(container, config, timeout, QUOTED_OUTPUT).await?;
        let output = skep_model::text::plain(&Vec::from_iter(outcome.output.split_whitespace()).join(" "));
        Err(EngineError::Conflict(match outcome.exit_code {
            Some(0) => return Ok(()),
            Some(code) if output.is_empty() => format!("exit code {code}"),
            Some(code) => format!("exit code {code}: {output}"),
            None => format!("it did not end within {timeout:.1?}"),
        }))
    }
}
