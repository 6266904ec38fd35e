//! `docker exec`: additional processes in a running container.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::{join, join_all};
use futures_util::{FutureExt, StreamExt};
use skep_model::ContainerId;
use skep_os::{locked, try_blocking};
use tokio::io::Interest;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

use super::Engine;
use crate::boxed;
use crate::container::*;
use crate::error::{EngineError, Result};
use crate::handle::Container;
use crate::rootfs::RootDir;
use crate::spec;
use crate::supervisor::client::Launched;
use crate::supervisor::protocol::{Launch, UserNamespace};

/// Time that a finished exec can still be asked for its exit code (moby removes them every five minutes).
const ENDED_EXEC_LIFETIME: Duration = Duration::from_secs(300);
/// Time to go on reading after the process has ended, because its children may hold the output open.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Chunks queued for a slow client.
const QUEUE: usize = 64;

#[derive(Debug)]
pub(super) struct Exec {
    pub(super) id: String,
    pub(super) container_id: ContainerId,
    config: ExecConfig,
    /// Height and width with which the terminal starts.
    console_size: Mutex<[u16; 2]>,
    progress: watch::Sender<Progress>,
    pty: Mutex<Option<Arc<std::os::fd::OwnedFd>>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Progress {
    started: bool,
    pid: i32,
    exit_code: Option<i32>,
}

impl Exec {
    pub(super) fn pid(&self) -> i32 {
        self.progress.borrow().pid
    }

    /// Kills the process if it still runs, with the others of its pipeline. It has a session of its own.
    fn kill_group(&self) {
        if let Some(pid) = rustix::process::Pid::from_raw(self.pid()).filter(|_| self.is_running()) {
            let _ = rustix::process::kill_process_group(pid, rustix::process::Signal::KILL);
        }
    }

    pub(super) fn is_running(&self) -> bool {
        let progress = self.progress.borrow();
        progress.started && progress.exit_code.is_none()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.progress.borrow().exit_code.is_some()
    }

    /// Waits for the end of the process.
    pub(super) async fn exit_code(&self) -> i32 {
        let mut changes = self.progress.subscribe();
        loop {
            if let Some(code) = changes.borrow_and_update().exit_code {
                return code;
            }
            let _ = changes.changed().await;
        }
    }
}

impl Engine {
    #[boxed]
    pub async fn exec_create(&self, key: &str, config: ExecConfig) -> Result<String> {
        crate::rules::exec(&config)?;
        let container = self.find(key)?;
        // A task names its container while that starts.
        if container.record().state.status == Status::Created {
            drop(container.operation.lock().await);
        }
        check_running(&container.record())?;
        // Checked here, because a client that starts an exec can no longer read a status.
        if !config.user.is_empty() {
            let root = format!("/proc/{}/root", container.record().state.pid);
            let user = config.user.clone();
            try_blocking(move || {
                let root = RootDir::open(Path::new(&root)).map_err(EngineError::file("failed to open", &root))?;
                super::start::resolve_user(&root, &user, &[])
            })
            .await?;
        }
        let bits = rand::random();
        let id = skep_model::id::hex_64(bits);
        let shown = config.cmd.join(" ");
        let exec = Exec {
            id: id.clone(),
            container_id: container.id.clone(),
            console_size: Mutex::new(config.console_size.unwrap_or_default()),
            config,
            progress: watch::channel(Progress::default()).0,
            pty: Mutex::default(),
        };
        locked(&self.inner.execs).insert(id.clone(), Arc::new(exec));
        self.emit(&container.record(), format!("exec_create: {shown}"), &[("execID", id.clone())]);
        Ok(id)
    }

    pub(super) fn exec(&self, id: &str) -> Result<Arc<Exec>> {
        locked(&self.inner.execs).get(id).cloned().ok_or_else(|| EngineError::NoSuchExec(id.to_owned()))
    }

    pub fn exec_inspect(&self, exec_id: &str) -> Result<ExecRecord> {
        let exec = self.exec(exec_id)?;
        let progress = *exec.progress.borrow();
        Ok(ExecRecord {
            id: exec.id.clone(),
            container_id: exec.container_id.clone(),
            config: exec.config.clone(),
            running: progress.started && progress.exit_code.is_none(),
            exit_code: progress.exit_code,
            pid: progress.pid,
        })
    }

    /// Like [`exec_inspect`](Self::exec_inspect), but fails if the container does not run.
    pub fn exec_to_start(&self, exec_id: &str) -> Result<ExecRecord> {
        let record = self.exec_inspect(exec_id)?;
        check_running(&self.find(record.container_id.as_str())?.record())?;
        Ok(record)
    }

    /// Sets the size with which the terminal of an exec starts.
    pub fn exec_set_console_size(&self, exec_id: &str, size: [u16; 2]) -> Result<()> {
        let exec = self.exec(exec_id)?;
        *locked(&exec.console_size) = size;
        Ok(())
    }

    /// The output ends once the exit code is known.
    #[boxed]
    pub async fn exec_start_attached(&self, exec_id: &str) -> Result<Attached> {
        let exec = self.exec(exec_id)?;
        let launched = self.exec_launch(&exec, true).await?;
        self.exec_attach(&exec, launched)
    }

    #[boxed]
    pub async fn exec_start_detached(&self, exec_id: &str) -> Result<()> {
        let exec = self.exec(exec_id)?;
        let launched = self.exec_launch(&exec, false).await?;
        if exec.config.tty {
            // Somebody must read a terminal's output, or its process would block.
            let attached = self.exec_attach(&exec, launched)?;
            self.inner.tasks.spawn(attached.output.for_each(|_| std::future::ready(())));
        }
        Ok(())
    }

    #[boxed]
    pub async fn exec_resize(&self, exec_id: &str, height: u16, width: u16) -> Result<()> {
        let exec = self.exec(exec_id)?;
        check_running(&self.find(exec.container_id.as_str())?.record())?;
        // Clients send the size while the exec is still starting.
        let started = async { exec.progress.subscribe().wait_for(|p| p.started).await.is_ok() };
        if tokio::time::timeout(Duration::from_secs(10), started).await != Ok(true) {
            return Err(EngineError::Conflict(format!("exec {exec_id} is not running")));
        }
        // A terminal that does not exist yet gets the size when it is attached.
        *locked(&exec.console_size) = [height, width];
        if let Some(pty) = locked(&exec.pty).clone() {
            resize(&*pty, height, width).map_err(|e| EngineError::Internal(format!("failed to resize tty: {e}")))?;
        }
        Ok(())
    }

    /// Sends SIGHUP to an exec that still runs, as a terminal does when its window is closed.
    pub fn exec_hang_up(&self, exec_id: &str) {
        let running = self.exec_inspect(exec_id).ok().filter(|exec| exec.running);
        if let Some(pid) = running.and_then(|exec| rustix::process::Pid::from_raw(exec.pid)) {
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::HUP);
        }
    }

    pub(super) async fn exec_launch(&self, exec: &Arc<Exec>, attached: bool) -> Result<Launched> {
        let container = self.find(exec.container_id.as_str())?;
        let _pass = self.wait_for_thaw(&container).await;
        let record = container.record();
        check_running(&record)?;
        let fresh = exec.progress.send_if_modified(|p| !std::mem::replace(&mut p.started, true));
        if !fresh {
            return Err(EngineError::Conflict(format!("exec command {} has already run", exec.id)));
        }
        let connection = self.connection()?;
        let engine = self.clone();
        let job = Arc::clone(exec);
        let failed = |exit_code: i32| {
            exec.progress.send_modify(|p| p.exit_code = Some(exit_code));
            self.forget_later(&exec.id);
        };
        let prepared = try_blocking(move || engine.exec_prepare(&job, &record)).await;
        let mut launch = prepared.inspect_err(|error| {
            failed(match error {
                EngineError::StartFailed { exit_code, .. } => *exit_code,
                _ => 126,
            })
        })?;
        launch.output = attached && !exec.config.tty;
        launch.stdin = attached && exec.config.attach_stdin && !exec.config.tty;
        let process_file = launch.process.clone();
        let answer = connection.launch(launch).await;
        let _ = std::fs::remove_file(process_file);
        let record = container.record();
        let shown = exec.config.cmd.join(" ");
        let launched = match answer {
            Ok(Ok(launched)) => launched,
            Ok(Err(failure)) => {
                failed(failure.exit_code);
                return Err(start_failed(&failure.message, failure.exit_code));
            }
            Err(error) => {
                failed(128);
                return Err(error);
            }
        };
        exec.progress.send_modify(|p| p.pid = launched.pid);
        self.emit(&record, format!("exec_start: {shown}"), &[("execID", exec.id.clone())]);
        let engine = self.clone();
        let job = Arc::clone(exec);
        self.inner.tasks.spawn(async move {
            tokio::select! {
                exit = connection.exited(job.container_id.as_str(), &job.id) => {
                    engine.exec_ended(&job, exit.map_or(255, |e| e.code));
                }
                () = engine.inner.closing.cancelled() => {}
            }
        });
        Ok(launched)
    }

    fn exec_ended(&self, exec: &Arc<Exec>, exit_code: i32) {
        let first = exec.progress.send_if_modified(|p| p.exit_code.replace(exit_code).is_none());
        if !first {
            return;
        }
        if let Ok(container) = self.find(exec.container_id.as_str()) {
            let extra = [("execID", exec.id.clone()), ("exitCode", exit_code.to_string())];
            self.emit(&container.record(), "exec_die", &extra);
        }
        self.forget_later(&exec.id);
    }

    fn forget_later(&self, id: &str) {
        let (engine, id) = (self.clone(), id.to_owned());
        self.inner.tasks.spawn(async move {
            tokio::select! {
                () = tokio::time::sleep(ENDED_EXEC_LIFETIME) => {}
                () = engine.inner.closing.cancelled() => {}
            }
            locked(&engine.inner.execs).remove(&id);
        });
    }

    /// Ends all execs of a container that has ended.
    pub(super) fn end_execs(&self, container: &ContainerId) {
        let execs: Vec<_> =
            locked(&self.inner.execs).values().filter(|e| &e.container_id == container).cloned().collect();
        for exec in execs {
            if exec.progress.borrow().started {
                self.exec_ended(&exec, 137);
            }
        }
    }

    fn exec_prepare(&self, exec: &Exec, record: &ContainerRecord) -> Result<Launch> {
        let config = &exec.config;
        let host = &record.host_config;
        let merged = Path::new("/proc").join(record.state.pid.to_string()).join("root");
        let root = RootDir::open(&merged).map_err(|_| EngineError::NotRunning(record.id.to_string()))?;
        let user_text = if config.user.is_empty() { &record.config.user } else { &config.user };
        let user = super::start::resolve_user(&root, user_text, &host.group_add)?;
        // A linked container may have stopped meanwhile.
        let linked = self.linked(record).unwrap_or_default();
        let mut env = super::start::environment(record, &linked, config.tty);
        self.add_run_variables(record, &mut env)?;
        let name = |variable: &str| variable.split('=').next().unwrap_or_default().to_owned();
        for variable in &config.env {
            env.retain(|e| name(e) != name(variable));
            if variable.contains('=') {
                env.push(variable.clone());
            }
        }
        let asked = if config.working_dir.is_empty() { &record.config.working_dir } else { &config.working_dir };
        root.directory(Path::new(spec::working_dir(asked))).map_err(|error| {
            let why = crate::logs::error_text(&error);
            start_failed(&format!("chdir to cwd ({asked:?}) set in config.json failed: {why}"), 127)
        })?;
        let mut process = spec::process(&spec::Process {
            args: &config.cmd,
            env: &env,
            cwd: spec::working_dir(asked),
            user: &user,
            tty: config.tty,
            console_size: *locked(&exec.console_size),
            oom_score_adj: host.oom_score_adj,
        });
        let confinement = self.confinement(record)?;
        confinement.apply_to_process(&mut process)?;
        let privileged = host.privileged || config.privileged;
        let capabilities = self.run_capabilities(record, privileged)?;
        let bundle = self.oci_bundle(&record.id);
        let path = bundle.join(format!("exec-{}.json", exec.id));
        let text = serde_json::to_vec(&process)
            .map_err(|e| EngineError::Internal(format!("failed to encode the process spec: {e}")))?;
        std::fs::write(&path, text).map_err(EngineError::file("failed to write", &path))?;
        Ok(Launch {
            id: record.id.to_string(),
            exec: exec.id.clone(),
            bundle: bundle.to_string_lossy().into_owned(),
            state_root: crate::supervisor::state_root(&self.inner.config.exec_root).to_string_lossy().into_owned(),
            process: path.to_string_lossy().into_owned(),
            subgroup: self.cgroup(record).subgroup_of(record.state.pid),
            more_variables: self.links_file(record),
            user_namespace: (confinement.first_id != 0).then_some(UserNamespace::Of { pid: record.state.pid }),
            tty: config.tty,
            security: super::security::security(self, host, capabilities, privileged)?,
            ..Launch::default()
        })
    }

    fn exec_attach(&self, exec: &Arc<Exec>, launched: Launched) -> Result<Attached> {
        let failed = |e: std::io::Error| EngineError::Internal(format!("failed to connect the exec's stdio: {e}"));
        let stdio = launched.stdio;
        let tty = exec.config.tty;
        let mut sources = Vec::new();
        let mut stdin = None;
        if let Some(pty) = stdio.pty {
            sources.push((
                asynchronous(pty.try_clone().map_err(failed)?, Interest::READABLE).map_err(failed)?,
                StdStream::Stdout,
            ));
            if exec.config.attach_stdin {
                let pipe = asynchronous(pty.try_clone().map_err(failed)?, Interest::WRITABLE).map_err(failed)?;
                stdin = Some(StdinWriter::own(Arc::new(pipe)));
            }
            // Locked until the terminal is stored, so that no resize falls between the two steps.
            let size = locked(&exec.console_size);
            set_first_size(&pty, *size);
            *locked(&exec.pty) = Some(Arc::new(pty));
        }
        for (fd, stream) in [(stdio.stdout, StdStream::Stdout), (stdio.stderr, StdStream::Stderr)] {
            if let Some(fd) = fd {
                sources.push((asynchronous(fd, Interest::READABLE).map_err(failed)?, stream));
            }
        }
        if let Some(fd) = stdio.stdin {
            let (pipe, reader) = (asynchronous(fd, Interest::WRITABLE).map_err(failed)?, Arc::clone(exec));
            stdin = Some(StdinWriter::own(Arc::new(pipe)).with_on_cut(move || reader.kill_group()));
        }
        let (sender, receiver) = mpsc::channel(QUEUE);
        let mut progress = exec.progress.subscribe();
        let exec = Arc::clone(exec);
        let closing = self.inner.closing.clone();
        self.inner.tasks.spawn(async move {
            let wanted = |stream| match stream {
                StdStream::Stderr => exec.config.attach_stderr,
                StdStream::Stdin | StdStream::Stdout => exec.config.attach_stdout || exec.config.tty,
            };
            let over = async {
                let _ = progress.wait_for(|p| p.exit_code.is_some()).await;
            };
            let over = over.shared();
            let copies = sources
                .iter()
                .map(|(pipe, stream)| copy_output(pipe, *stream, wanted(*stream).then_some(&sender), over.clone()));
            closing.run_until_cancelled(join(join_all(copies), over.clone())).await;
            *locked(&exec.pty) = None;
        });
        Ok(Attached { tty, stdin, output: ReceiverStream::new(receiver).boxed() })
    }
}

/// Gives a client, however slow, all that the process has written. One that disconnects does not stop the process.
async fn copy_output(
    pipe: &AsyncPipe,
    stream: StdStream,
    client: Option<&mpsc::Sender<Result<OutputChunk>>>,
    exited: impl Future<Output = ()>,
) {
    // A chunk has its place in the queue before it is read, so the time limit drops none.
    let reserve = || async move {
        let mut place = match client {
            Some(client) => client.reserve().await.ok(),
            None => None,
        };
        move |data: &[u8]| {
            if let Some(place) = place.take() {
                place.send(Ok(OutputChunk { stream, data: Bytes::copy_from_slice(data) }));
            }
        }
    };
    let copy_all = async { while read_chunk(pipe, reserve().await).await.is_some() {} };
    tokio::select! {
        () = copy_all => return,
        () = exited.then(|()| tokio::time::sleep(DRAIN_TIMEOUT)) => {}
    }
    for _ in 0..LAST_CHUNKS {
        let send = reserve().await;
        if !matches!(read_into(pipe.get_ref(), send), Ok(Some(()))) {
            return;
        }
    }
}

pub(super) fn check_running(record: &ContainerRecord) -> Result<()> {
    match record.state.status {
        Status::Running => Ok(()),
        Status::Paused => {
            Err(EngineError::Conflict(format!("Container {} is paused, unpause the container before exec", record.id)))
        }
        Status::Restarting => Err(EngineError::Conflict(format!(
            "Container {} is restarting, wait until the container is running",
            record.id
        ))),
        _ => Err(EngineError::NotRunning(record.id.to_string())),
    }
}

/// Result of a health check's command.
pub(super) struct ProbeOutcome {
    pub(super) exit_code: Option<i32>,
    pub(super) output: String,
    /// True if the container was frozen for most of the time, so that the command's own time limit may have passed.
    pub(super) was_mostly_frozen: bool,
}

impl Engine {
    /// Runs a command in a container and collects its output. Kills it after `timeout`, not counting the time in
    /// freezes.
    pub(super) async fn probe(
        &self,
        container: &Container,
        config: ExecConfig,
        timeout: Duration,
        max_output: usize,
    ) -> Result<ProbeOutcome> {
        let config = ExecConfig { attach_stdout: true, attach_stderr: true, ..config };
        let id = self.exec_create(container.id.as_str(), config).await?;
        let mut attached = self.exec_start_attached(&id).await?;
        let mut output = Vec::new();
        let began = Instant::now();
        let frozen_before = self.time_held(container);
        let time_frozen = || self.time_held(container).saturating_sub(frozen_before);
        let in_time = loop {
            let Some(left) = timeout.saturating_add(time_frozen()).checked_sub(began.elapsed()) else { break false };
            match tokio::time::timeout(left, attached.output.next()).await {
                Ok(Some(chunk)) => {
                    let data = chunk.map(|c| c.data).unwrap_or_default();
                    output.extend_from_slice(&data[..data.len().min(max_output.saturating_sub(output.len()))]);
                }
                Ok(None) => break true,
                Err(_) => {}
            }
        };
        let was_mostly_frozen = time_frozen() > began.elapsed() / 2;
        if !in_time && let Ok(connection) = self.connection() {
            let _ = connection.signal(container.id.as_str(), &id, libc::SIGKILL).await;
        }
        let exit_code = if in_time { self.exec_inspect(&id)?.exit_code } else { None };
        locked(&self.inner.execs).remove(&id);
        Ok(ProbeOutcome { exit_code, output: String::from_utf8_lossy(&output).into_owned(), was_mostly_frozen })
    }
}

fn start_failed(why: &str, exit_code: i32) -> EngineError {
    let message = format!("exec failed: unable to start container process: {why}");
    EngineError::StartFailed { message, exit_code }
}
