//! Manages one run of a container, from the start of its process to the clean-up after its exit.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use skep_model::Timestamp;
use skep_os::try_blocking;
use skep_os::{clock, locked};
use tokio::io::Interest;

use super::Engine;
use super::restart::{self, wants_restart};
use crate::container::*;
use crate::error::{EngineError, Result};
use crate::handle::{Container, RunIo};
use crate::logs::{LogWriter, Remote, Spool};
use crate::supervisor::client::{Connection, Launched, ProcessStdio};
use crate::supervisor::protocol::Exit;

/// Time to wait for more output after the process has ended, and for clients to take it. A process outside the
/// container may hold it open for ever.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// That time is given so often while output still comes, as it does on a busy host.
const DRAIN_ROUNDS: usize = 15;

/// State of a container whose run begins.
pub(super) fn running(record: &ContainerRecord, pid: i32, started_at: Timestamp) -> ContainerState {
    ContainerState {
        status: Status::Running,
        pid,
        started_at,
        finished_at: record.state.finished_at,
        health: super::health::initial(&record.config),
        runs: record.state.runs.saturating_add(1),
        previous_started_at: record.state.started_at,
        ..ContainerState::default()
    }
}

impl Engine {
    pub(super) async fn begin_run(&self, container: &Arc<Container>, launched: Launched) -> Result<()> {
        let now = clock::now();
        let record = container.update_or_warn(|r| r.state = running(r, launched.pid, now));
        self.attach_run(container, launched.stdio);
        container.update_run_state(|run_state| {
            run_state.alive = true;
            run_state.restarting = false;
            run_state.error.clear();
        });
        self.emit_for_networks(&record, "connect");
        self.emit(&record, "start", &[]);
        self.watch_run(container)
    }

    /// Waits for the end of the run in a background task, and starts the health checks.
    pub(super) fn watch_run(&self, container: &Arc<Container>) -> Result<()> {
        let connection = self.connection()?;
        let token = container.renew_token();
        self.spawn_health(container, token);
        let engine = self.clone();
        let container = Arc::clone(container);
        self.inner.tasks.spawn(async move {
            tokio::select! {
                exit = connection.exited(container.id.as_str(), "") => {
                    // An error means a lost connection. The next connection tells how the run went on.
                    if let Ok(exit) = exit {
                        engine.end_run(&container, &connection, exit).await;
                    }
                }
                () = engine.inner.closing.cancelled() => {}
            }
        });
        Ok(())
    }

    /// Starts to read the output of a run.
    pub(super) fn attach_run(&self, container: &Arc<Container>, stdio: ProcessStdio) {
        let mut run = RunIo::default();
        if let Some(pty) = stdio.pty {
            let reading = pty.try_clone().and_then(|fd| asynchronous(fd, Interest::READABLE));
            let writing = pty.try_clone().and_then(|fd| asynchronous(fd, Interest::WRITABLE));
            if let Ok(pipe) = reading {
                // A terminal cannot be spliced into a file.
                run.pumps.push(self.spawn_pump(container, pipe, StdStream::Stdout, None));
            }
            match writing {
                Ok(pipe) if container.record().config.open_stdin => {
                    container.stdin.set(StdinState::Open(Arc::new(pipe)))
                }
                _ => container.stdin.set(StdinState::Closed),
            }
            set_first_size(&pty, container.record().host_config.console_size);
            run.pty = Some(Arc::new(pty));
        } else {
            for (fd, stream) in [(stdio.stdout, StdStream::Stdout), (stdio.stderr, StdStream::Stderr)] {
                if let Some(Ok(pipe)) = fd.map(|fd| asynchronous(fd, Interest::READABLE)) {
                    let spool = self.open_spool(container, stream);
                    run.pumps.push(self.spawn_pump(container, pipe, stream, spool));
                }
            }
            match stdio.stdin.map(|fd| asynchronous(fd, Interest::WRITABLE)) {
                Some(Ok(pipe)) => container.stdin.set(StdinState::Open(Arc::new(pipe))),
                _ => container.stdin.set(StdinState::Closed),
            }
        }
        *locked(&container.run) = run;
    }

    /// Opens the container's log. With `dial`, a remote log must be reachable now; otherwise it is dialled for the
    /// first line.
    pub(super) async fn open_log(&self, record: &ContainerRecord, dial: bool) -> Result<Option<LogWriter>> {
        let Some(settings) = crate::logs::settings(record)? else { return Ok(None) };
        let remote = match settings.remote {
            None => None,
            Some(target) => {
                let failed = |why| EngineError::Internal(format!("failed to initialize logging driver: {why}"));
                let wire =
                    if dial && !target.delivery.lazy { Some(target.dial().await.map_err(failed)?) } else { None };
                Some(Remote::start(target, wire, &self.inner.tasks, self.inner.closing.clone()))
            }
        };
        let path = &record.log_path;
        let log = match settings.rotation {
            Some(rotation) => LogWriter::open(path, rotation).map_err(EngineError::file("failed to open", path))?,
            None => LogWriter::without_file(path),
        };
        Ok(Some(log.with_attributes(settings.attributes).with_remote(remote)))
    }

    fn open_spool(&self, container: &Container, stream: StdStream) -> Option<Spool> {
        let name = if stream == StdStream::Stderr { "stderr.spool" } else { "stdout.spool" };
        let path = self.oci_bundle(&container.id).join(name);
        let mut log = locked(&container.log);
        let opened = Spool::open(&path, stream, log.as_mut()?, clock::now());
        opened
            .inspect_err(|error| tracing::warn!(container.id = %container.id, %error, "copying container output through memory: splice is not available"))
            .ok()
    }

    fn spawn_pump(
        &self,
        container: &Arc<Container>,
        pipe: tokio::io::unix::AsyncFd<OwnedFd>,
        stream: StdStream,
        mut spool: Option<Spool>,
    ) -> tokio::task::JoinHandle<()> {
        let container = Arc::clone(container);
        let closing = self.inner.closing.clone();
        self.inner.tasks.spawn(async move {
            let backlog = locked(&container.log).as_ref().and_then(LogWriter::backlog);
            let pump = async {
                let mut spare_chunks = LAST_CHUNKS;
                while let Some(copy) = take_output(&pipe, |fd| log_output(&container, stream, spool.as_mut(), fd)).await
                {
                    if let Some(data) = copy {
                        container.hub.publish(stream, data).await;
                    }
                    let Some(backlog) = &backlog else { continue };
                    // A log server that stalls must not keep the last output from the clients.
                    if spare_chunks == 0 {
                        backlog.wait_for_room().await;
                    } else if container.hub.exited().run_until_cancelled(backlog.wait_for_room()).await.is_none() {
                        spare_chunks -= 1;
                    }
                }
                if let Some(log) = &mut *locked(&container.log) {
                    let _ = log.finish(stream, clock::now());
                }
                container.log_grown.send_modify(|n| *n += 1);
            };
            tokio::select! {
                () = pump => {}
                () = closing.cancelled() => {}
            }
        })
    }

    /// Handles the end of a container's process.
    pub(super) async fn end_run(&self, container: &Arc<Container>, connection: &Connection, exit: Exit) {
        container.cancel_token();
        container.stdin.set(StdinState::Closed);
        // Without a PID namespace of its own, its other processes outlive the first.
        if !matches!(container.record().host_config.pid_mode.as_str(), "" | "private") {
            let cgroup = self.cgroup(&container.record());
            kill_all(cgroup).await;
        }
        drain_output(container).await;
        *locked(&container.run) = RunIo::default();
        *locked(&container.log) = None;
        let oom = self.cgroup(&container.record()).oom_kills() > 0;
        if oom {
            self.emit(&container.record(), "oom", &[]);
        }
        // Clients such as `docker compose up` stop reading at the event `die`.
        let read = tokio::time::timeout(DRAIN_TIMEOUT, container.hub.finish());
        let ((), _) = tokio::join!(self.clean_up(container), read);
        self.end_execs(&container.id);
        let message = self.termination_message(container.record(), exit.code != 0).await;
        let lost_supervisor = container.record().state.error == skep_model::services::task_error::SUPERVISOR_DIED;
        let again = self.record_end(container, exit, oom, message);
        // This comes last: if the daemon is killed before it, the next one learns of the end again.
        let _ = connection.forget(container.id.as_str(), "").await;
        container.stdin.set(StdinState::Waiting);
        container.hub.end();
        container.update_run_state(|run_state| {
            run_state.alive = false;
            run_state.restarting = again.is_some();
            run_state.exits += 1;
            run_state.exit_code = exit.code;
            run_state.lost_supervisor = lost_supervisor;
        });
        match again {
            Some(wait) if self.inner.settled.load(Ordering::Acquire) => self.restart_after(container, wait),
            // The container stays "restarting", and is started once the engine is open.
            Some(_) => {}
            None if container.record().host_config.auto_remove && !self.inner.closing.is_cancelled() => {
                self.remove_later(container);
            }
            None => {}
        }
    }

    /// Records the end. Returns the delay before the next start if the restart policy wants one.
    fn record_end(&self, container: &Container, exit: Exit, oom: bool, message: String) -> Option<Duration> {
        let before = container.record();
        let ran = skep_model::Timestamp(exit.at).since(before.state.started_at);
        let with_host = self.ends_with_host() && restart::restarts_with_host(&before);
        let again = wants_restart(&before, exit.code, false) && !with_host && !self.inner.closing.is_cancelled();
        let wait = restart::backoff(if ran >= restart::GOOD_RUN { 0 } else { before.restart_count });
        let end = |r: &mut ContainerRecord| {
            r.end_sandbox();
            r.state.status = if again { Status::Restarting } else { Status::Exited };
            r.state.pid = 0;
            r.state.exit_code = exit.code;
            r.state.oom_killed = oom;
            r.state.termination_message = message;
            r.state.finished_at = skep_model::Timestamp(exit.at);
            if again {
                r.restart_count += 1;
            }
        };
        // On disk it stays "running", so that the next daemon treats it as after a power failure.
        let after = if with_host { container.change(end) } else { container.update_or_warn(end) };
        let duration = ran.as_secs().to_string();
        let extra = [("exitCode", exit.code.to_string()), ("execDuration", duration)];
        self.emit_for_networks(&before, "disconnect");
        self.emit(&after, "die", &extra);
        again.then_some(wait)
    }

    /// Removes everything that a run has outside its process. Each step is taken even if another one fails.
    pub(super) async fn clean_up(&self, container: &Arc<Container>) {
        let record = container.record();
        self.inner.volumes.release_occupant(record.id.as_str());
        let named = record.mounts.iter().filter(|mount| mount.kind == "volume");
        let mut volumes: Vec<String> = named.map(|mount| mount.name.clone()).collect();
        volumes.extend(self.devices_by_path(&record).into_iter().map(|(name, _)| name));
        for volume in volumes {
            if let Err(error) = self.inner.volumes.unmount(&volume, record.id.as_str()).await {
                tracing::debug!(%error, volume, "could not unmount a volume");
            }
        }
        let merged = container.dir.join("merged");
        let bundle = self.oci_bundle(&record.id);
        let state = crate::supervisor::state_root(&self.inner.config.exec_root).join(record.id.as_str());
        let cgroup = self.cgroup(&record);
        let local = try_blocking(move || {
            let root = crate::rootfs::detach(&merged);
            super::start::BUNDLE_MOUNTS.iter().for_each(|name| crate::rootfs::unmount(&bundle.join(name)));
            let _ = std::fs::remove_dir_all(bundle);
            let _ = std::fs::remove_dir_all(state);
            cgroup.remove();
            Ok::<_, EngineError>(root)
        });
        self.remove_shared_shm(&record);
        let releasing = async {
            match record.pod() {
                Some(_) => Ok(()),
                None => self.inner.metrics.network_action("release", self.inner.sandboxes.teardown(&record.id)).await,
            }
        };
        let (root, sandbox) = tokio::join!(local, releasing);
        if let Ok(Some(root)) = root {
            *locked(&container.unmounting) = Some(self.inner.tasks.spawn_blocking(move || drop(root)));
        }
        if let Err(error) = sandbox {
            tracing::warn!(container.id = %record.id, %error, "could not remove the network sandbox of a container");
        }
    }
}

/// Waits until the last output of an ended process is in the log, and queued for the clients.
async fn drain_output(container: &Container) {
    container.hub.process_has_exited();
    let pumps = std::mem::take(&mut locked(&container.run).pumps);
    let mut drained = futures_util::future::join_all(pumps);
    let progress = || *container.log_grown.borrow();
    for _ in 0..DRAIN_ROUNDS {
        let before = progress();
        if tokio::time::timeout(DRAIN_TIMEOUT, &mut drained).await.is_ok() || progress() == before {
            return;
        }
    }
}

pub(super) async fn kill_all(cgroup: crate::cgroup::Cgroup) {
    let _ = try_blocking(move || {
        cgroup.kill_all();
        Ok::<_, EngineError>(())
    })
    .await;
}

/// Writes output to the log, and returns a copy if a client is attached. The outer `None` means the end of the output.
fn log_output(
    container: &Container,
    stream: StdStream,
    spool: Option<&mut Spool>,
    fd: &OwnedFd,
) -> std::io::Result<Option<Option<bytes::Bytes>>> {
    let copy = |data: &[u8]| (!container.hub.is_empty()).then(|| bytes::Bytes::copy_from_slice(data));
    let taken = match (&mut *locked(&container.log), spool) {
        (Some(log), Some(spool)) => spool.take(fd, log, clock::now(), copy),
        (Some(log), None) => read_into(fd, |data| {
            if let Err(error) = log.write(stream, data, clock::now()) {
                tracing::warn!(container.id = %container.id, %error, "could not write the log of a container");
            }
            copy(data)
        }),
        (None, _) => read_into(fd, copy),
    };
    if matches!(taken, Ok(Some(_))) {
        container.log_grown.send_modify(|n| *n += 1);
    }
    taken
}
