//! Operations on an existing container: stop, kill, restart, pause, unpause, rename, update and wait, and connecting it
//! to networks.

use std::sync::Arc;
use std::time::Duration;

use skep_model::worker::sandbox::{EndpointInfo, EndpointRequest};
use skep_os::{try_blocking, write_locked};

use super::Engine;
use super::signal::parse_signal;
use crate::boxed;
use crate::container::*;
use crate::error::{EngineError, Result};
use crate::handle::{Container, RunState};
use crate::rules;

/// Time limit after SIGKILL. A process ends at once, unless it is stuck in the kernel.
pub(super) const KILL_WAIT: Duration = Duration::from_secs(10);

impl Engine {
    /// Fails with NotModified if the container does not run.
    #[boxed]
    pub async fn stop(&self, key: &str, options: StopOptions) -> Result<()> {
        let container = self.find(key)?;
        if matches!(container.record().state.status, Status::Running | Status::Paused | Status::Restarting) {
            // Also before taking the lock, because the restart policy may be starting the container.
            self.stop_by_user(&container);
        }
        let _operation = container.operation.lock().await;
        let record = container.record();
        if record.state.status == Status::Restarting {
            self.cancel_restart(&container);
            container.sync_record().await;
            return Ok(());
        }
        if !record.state.status.is_alive() {
            return Err(EngineError::NotModified(format!("container {} is already stopped", record.id)));
        }
        self.stop_locked(&container, &options).await?;
        self.emit(&container.record(), "stop", &[]);
        container.sync_record().await;
        Ok(())
    }

    /// Keeps the restart policy from starting the container again.
    fn stop_by_user(&self, container: &Container) {
        container.update_or_warn(|r| r.manually_stopped = true);
    }

    fn cancel_restart(&self, container: &Container) {
        container.cancel_token();
        container.update_or_warn(|r| r.state.status = Status::Exited);
        container.update_run_state(|run_state| run_state.restarting = false);
    }

    /// The caller holds the operation lock.
    pub(super) async fn stop_locked(&self, container: &Arc<Container>, options: &StopOptions) -> Result<()> {
        // The pass keeps a new freeze from using up the grace period.
        let _pass = self.interrupt_freezes(container, "stopped");
        let record = container.record();
        if record.state.status == Status::Paused {
            self.set_paused(container, false).await?;
        }
        let signal = match options.signal.as_deref().filter(|s| !s.is_empty()) {
            Some(text) => parse_signal(text)?,
            None if record.config.stop_signal.is_empty() => libc::SIGTERM,
            None => parse_signal(&record.config.stop_signal)?,
        };
        let timeout = self.run_pre_stop(container, stop_timeout(&record, options.timeout_secs)).await;
        self.signal(container, signal).await?;
        if self.wait_dead(container, timeout).await {
            return Ok(());
        }
        self.signal(container, libc::SIGKILL).await?;
        if self.wait_dead(container, Some(KILL_WAIT)).await {
            return Ok(());
        }
        Err(EngineError::Internal(format!(
            "cannot stop container: {}: tried to kill container, but did not receive an exit event",
            record.id
        )))
    }

    /// Kills the container once the host has been up for `until` (see [`skep_os::clock::since_boot`]), unless a later
    /// lease replaces this one. Works without a daemon, too, and before the container has started.
    #[boxed]
    pub async fn lease(&self, key: &str, until: Duration) -> Result<()> {
        let container = self.find(key)?;
        self.connection()?.lease(container.id.as_str(), until).await
    }

    async fn signal(&self, container: &Container, signal: i32) -> Result<bool> {
        let sent = self.connection()?.signal(container.id.as_str(), "", signal).await?;
        let record = container.record();
        self.emit(&record, "kill", &[("signal", signal.to_string())]);
        Ok(sent)
    }

    pub(super) async fn wait_dead(&self, container: &Container, timeout: Option<Duration>) -> bool {
        let mut run_state = container.run_state.subscribe();
        let dead = run_state.wait_for(|l| !l.alive || l.removed);
        match timeout {
            Some(timeout) => tokio::time::timeout(timeout, dead).await.is_ok_and(|r| r.is_ok()),
            None => dead.await.is_ok(),
        }
    }

    /// `signal` is a name with or without `SIG`, or a number. Empty means KILL.
    #[boxed]
    pub async fn kill(&self, key: &str, signal: &str) -> Result<()> {
        let container = self.find(key)?;
        let signal = if signal.is_empty() { libc::SIGKILL } else { parse_signal(signal)? };
        let record = container.record();
        if !record.state.status.is_alive() {
            let message = format!("cannot kill container: {key}: container {} is not running", record.id);
            return Err(EngineError::Conflict(message));
        }
        let stop_signal = parse_signal(&record.config.stop_signal).unwrap_or(libc::SIGTERM);
        let is_meant_to_end = signal == libc::SIGKILL || signal == stop_signal;
        if is_meant_to_end {
            self.stop_by_user(&container);
        }
        // A frozen process gets any other signal after the thaw.
        let _pass = is_meant_to_end.then(|| self.interrupt_freezes(&container, "killed"));
        if signal == libc::SIGKILL && record.state.status == Status::Paused {
            self.set_paused(&container, false).await?;
        }
        if !self.signal(&container, signal).await? {
            let message = format!("cannot kill container: {key}: container {} is not running", record.id);
            return Err(EngineError::Conflict(message));
        }
        if signal == libc::SIGKILL {
            // As in moby, so that a remove right afterwards finds it dead.
            self.wait_dead(&container, Some(KILL_WAIT)).await;
        }
        // An operation that is under way, such as a stop, syncs at its end.
        if let Ok(_operation) = container.operation.try_lock()
            && container.record().manually_stopped
        {
            container.sync_record().await;
        }
        Ok(())
    }

    #[boxed]
    pub async fn restart(&self, key: &str, options: StopOptions) -> Result<()> {
        let container = self.find(key)?;
        let _operation = container.operation.lock().await;
        if container.record().state.status.is_alive() {
            // Keeps its restart policy from starting it in between.
            self.stop_by_user(&container);
            self.stop_locked(&container, &options).await?;
        }
        container.update_or_warn(|r| {
            r.manually_stopped = false;
            r.restart_count = 0;
        });
        self.start_locked(&container).await?;
        self.emit(&container.record(), "restart", &[]);
        container.sync_record().await;
        Ok(())
    }

    #[boxed]
    pub async fn pause(&self, key: &str) -> Result<()> {
        let container = self.find(key)?;
        // The first wait is without the lock, which a stop needs.
        drop(self.wait_for_thaw(&container).await);
        let _operation = container.operation.lock().await;
        let _pass = self.wait_for_thaw(&container).await;
        let record = container.record();
        match record.state.status {
            Status::Running => {}
            Status::Paused => return Err(EngineError::Conflict(format!("container {} is already paused", record.id))),
            Status::Restarting => {
                return Err(EngineError::Conflict(format!(
                    "container {} is restarting, wait until the container is running",
                    record.id
                )));
            }
            _ => return Err(EngineError::NotRunning(record.id.to_string())),
        }
        self.set_paused(&container, true).await?;
        self.emit(&container.record(), "pause", &[]);
        Ok(())
    }

    #[boxed]
    pub async fn unpause(&self, key: &str) -> Result<()> {
        let container = self.find(key)?;
        let _operation = container.operation.lock().await;
        if container.record().state.status != Status::Paused {
            return Err(EngineError::Conflict(format!("container {} is not paused", container.id)));
        }
        let _pass = self.interrupt_freezes(&container, "unpaused");
        self.set_paused(&container, false).await?;
        self.emit(&container.record(), "unpause", &[]);
        Ok(())
    }

    async fn set_paused(&self, container: &Container, frozen: bool) -> Result<()> {
        let cgroup = self.cgroup(&container.record());
        let verb = if frozen { "pause" } else { "unpause" };
        try_blocking(move || {
            cgroup.freeze(frozen).map_err(|e| EngineError::Internal(format!("cannot {verb} container: {e}")))
        })
        .await?;
        // The process may have ended in the meantime.
        let record = container.update_or_warn(|r| match r.state.status {
            Status::Running | Status::Paused => r.state.status = if frozen { Status::Paused } else { Status::Running },
            _ => {}
        });
        if record.state.status.is_alive() { Ok(()) } else { Err(EngineError::NotRunning(record.id.to_string())) }
    }

    #[boxed]
    pub async fn rename(&self, key: &str, name: &str) -> Result<()> {
        if name.is_empty() {
            return Err(EngineError::Invalid("Neither old nor new names may be empty".to_owned()));
        }
        let container = self.find(key)?;
        let _operation = container.operation.lock().await;
        let old = container.name();
        self.change_name(&container, name)?;
        self.emit(&container.record(), "rename", &[("oldName", format!("/{old}"))]);
        container.sync_record().await;
        Ok(())
    }

    /// Changes the restart policy and the limits. A running container gets the new limits at once.
    #[boxed]
    pub async fn update(&self, key: &str, request: UpdateRequest) -> Result<Vec<String>> {
        rules::update::request(&request, &super::validate::processors(&request.host_config))?;
        let container = self.find(key)?;
        let _operation = container.operation.lock().await;
        let mut host = rules::update::apply(container.id.as_str(), &container.record().host_config, &request)?;
        let warnings = crate::spec::support::discard(&mut host, &self.inner.features.limits)?;
        if container.record().state.status.is_alive() {
            let cgroup = self.cgroup(&container.record());
            let limits = host.clone();
            let features = self.inner.features.clone();
            let before = container.record();
            try_blocking(move || {
                crate::throttle::apply(&cgroup, Some(&before.host_config), &limits)?;
                crate::spec::limits::apply(
                    &|controller, file, value| cgroup.write(controller, file, value),
                    &limits,
                    &features,
                )
            })
            .await?;
        }
        container.update(|r| r.host_config = host)?;
        self.emit(&container.record(), "update", &[]);
        container.sync_record().await;
        Ok(warnings)
    }

    #[boxed]
    pub async fn wait(&self, key: &str, condition: WaitCondition) -> Result<WaitOutcome> {
        let container = self.find(key)?;
        let mut run_state = container.run_state.subscribe();
        let before = run_state.borrow().exits;
        let over = |l: &RunState| {
            l.removed
                || match condition {
                    // The end of a run counts, also if the restart policy starts the next one.
                    WaitCondition::NotRunning => l.exits > before || (!l.alive && !l.restarting),
                    WaitCondition::NextExit => l.exits > before || (!l.alive && !l.error.is_empty()),
                    WaitCondition::Removed => false,
                }
        };
        let outcome = match run_state.wait_for(over).await {
            Ok(run_state) => WaitOutcome {
                exit_code: run_state.exit_code,
                error: run_state.error.clone(),
                lost_supervisor: run_state.lost_supervisor,
            },
            Err(_) => WaitOutcome::default(),
        };
        Ok(outcome)
    }

    /// Connects a container to a network: at once if it runs, otherwise when it starts.
    #[boxed]
    pub async fn connect(&self, key: &str, request: EndpointRequest) -> Result<()> {
        let container = self.find(key)?;
        let _operation = container.operation.lock().await;
        let record = container.record();
        if NetworkChoice::of(&record.host_config).shares_namespace() || record.network_of_mode() == Some("none") {
            let mode = &record.host_config.network_mode;
            return Err(EngineError::Forbidden(format!(
                "container sharing network namespace with another container or host cannot be connected to any other network (network mode {mode})"
            )));
        }
        let info = if record.state.status.is_alive() {
            let connecting = self.inner.sandboxes.connect(&record.id, &request);
            let info = self.inner.metrics.network_action("connect", connecting).await?;
            add_names(&record, &info);
            Some(info)
        } else {
            None
        };
        container.update(|r| {
            if let Some(name) = r.network_of_mode().map(str::to_owned) {
                r.endpoints.push(EndpointRequest { network: name, ..EndpointRequest::default() });
            }
            r.disconnected = false;
            r.endpoints.retain(|e| e.network != request.network);
            r.endpoints.push(request);
            if let (Some(sandbox), Some(info)) = (&mut r.sandbox, info) {
                sandbox.endpoints.push(info);
            }
        })?;
        container.sync_record().await;
        Ok(())
    }

    #[boxed]
    pub async fn disconnect(&self, key: &str, network: &str, force: bool) -> Result<()> {
        let container = self.find(key)?;
        let _operation = container.operation.lock().await;
        let record = container.record();
        if !record.is_connected(network) {
            let text = format!("container {} is not connected to the network {network}", container.id);
            return Err(EngineError::NotFound(text));
        }
        if record.state.status.is_alive() && record.network_of_mode() != Some("none") {
            self.inner.sandboxes.disconnect(&container.id, network, force).await?;
        }
        container.update(|r| {
            let mut gone = vec![network.to_owned()];
            if let Some(sandbox) = &mut r.sandbox {
                let (ended, left) = std::mem::take(&mut sandbox.endpoints)
                    .into_iter()
                    .partition(|e| e.network_name == network || e.network_id.as_str() == network);
                sandbox.endpoints = left;
                // The request may have named the network by name or by id.
                let ended: Vec<EndpointInfo> = ended;
                gone.extend(ended.into_iter().flat_map(|e| [e.network_name, e.network_id.to_string()]));
            }
            r.endpoints.retain(|e| !gone.contains(&e.network));
            r.disconnected = r.endpoints.is_empty();
        })?;
        container.sync_record().await;
        Ok(())
    }

    /// Closes the engine. Containers go on running under the supervisor, which ends by itself if there are none.
    #[boxed]
    pub async fn close(&self) {
        self.inner.closing.cancel();
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
        let connection = write_locked(&self.inner.connection).take();
        self.containers().iter().for_each(|container| container.retry_save());
        let idle = !self.containers().iter().any(|c| c.record().state.status.is_alive());
        if let (Some(connection), true) = (connection, idle) {
            connection.quit().await;
            let features = self.inner.features.clone();
            let parent = self.cgroup_parent().to_owned();
            let exec_root = self.inner.config.exec_root.clone();
            let _ = try_blocking(move || {
                crate::supervisor::wait_for_end(&exec_root);
                crate::supervisor::placement::remove(&parent);
                crate::cgroup::remove_parent(&features, &parent);
                Ok::<_, EngineError>(())
            })
            .await;
        }
    }
}

/// Time between the stop signal and SIGKILL: `asked`, otherwise the container's own setting. `None` means for ever.
pub(super) fn stop_timeout(record: &ContainerRecord, asked: Option<i64>) -> Option<Duration> {
    match asked.or(record.config.stop_timeout) {
        Some(negative) if negative < 0 => None,
        Some(seconds) => Some(Duration::from_secs(seconds.unsigned_abs())),
        None => Some(DEFAULT_STOP_TIMEOUT),
    }
}

/// Gives a running container the names of a network that it was just connected to. Writes the files in place, because
/// they are mounted in the container.
fn add_names(record: &ContainerRecord, endpoint: &EndpointInfo) {
    let change = || {
        // The default bridge has no names, and a container that is only there has no resolver.
        if endpoint.network_name != "bridge" {
            let text = std::fs::read_to_string(&record.resolv_conf_path)?;
            std::fs::write(&record.resolv_conf_path, with_resolver(&text))?;
        }
        let hosts = std::fs::read_to_string(&record.hosts_path)?;
        let lines: String = endpoint.addresses().map(|ip| format!("{ip}\t{}\n", record.config.hostname)).collect();
        std::fs::write(&record.hosts_path, hosts + &lines)
    };
    if let Err(error) = change() {
        tracing::warn!(container.id = %record.id, %error, "could not update a container's resolv.conf for its new network");
    }
}

/// Makes a `resolv.conf` ask the container's resolver, which knows the servers that it had.
fn with_resolver(text: &str) -> String {
    const RESOLVER: &str = "nameserver 127.0.0.11";
    if text.contains(RESOLVER) {
        return text.to_owned();
    }
    let others = text.lines().filter(|line| !line.trim_start().starts_with("nameserver"));
    let options = if text.contains("ndots:") { "" } else { "options ndots:0\n" };
    others.map(|line| format!("{line}\n")).collect::<String>() + RESOLVER + "\n" + options
}
