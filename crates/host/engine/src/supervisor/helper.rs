//! A short-lived child process of the supervisor. It makes one call to libcontainer, the container runtime library,
//! sends the result to the supervisor as one packet, and ends.
//!
//! The call needs its own process, because libcontainer changes the working directory, makes the process undumpable,
//! writes its OOM score and may panic. libcontainer clones with `CLONE_PARENT`, so the container's init becomes a child
//! of the *supervisor*.

use std::io::Read;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;

use libcontainer::container::Container;
use libcontainer::container::builder::ContainerBuilder;
use libcontainer::syscall::syscall::SyscallType;
use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};
use skep_model::error::sentence;

use super::causes::Causes;
use super::executor::{ExecFailure, SkepExecutor};
use super::packet;
use super::protocol::{Launch, UserNamespace};

/// The child's ends of its stdio.
#[derive(Debug, Default)]
pub(crate) struct ChildStdio {
    pub(crate) stdin: Option<OwnedFd>,
    pub(crate) stdout: Option<OwnedFd>,
    pub(crate) stderr: Option<OwnedFd>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    /// Sent together with the pty master if a tty was requested.
    Started {
        pid: i32,
    },
    Failed(ExecFailure),
}

/// Sends the outcome. Afterwards the caller must end the process.
pub(crate) fn run(launch: &Launch, stdio: ChildStdio, result: OwnedFd) {
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    let work = std::panic::AssertUnwindSafe(|| perform(launch, stdio));
    let (outcome, pty) = match std::panic::catch_unwind(work) {
        Ok(Ok((pid, pty))) => (Outcome::Started { pid }, pty),
        Ok(Err(failure)) => (Outcome::Failed(failure), None),
        Err(_) => (
            Outcome::Failed(ExecFailure { message: "the container runtime panicked".to_owned(), exit_code: 128 }),
            None,
        ),
    };
    if let Ok(text) = serde_json::to_vec(&outcome) {
        let fds: Vec<_> = pty.iter().map(AsFd::as_fd).collect();
        let _ = packet::send(&result, &text, &fds);
    }
}

type Started = (i32, Option<OwnedFd>);

fn perform(launch: &Launch, stdio: ChildStdio) -> Result<Started, ExecFailure> {
    let filter = match launch.security.seccomp.as_str() {
        "" => Vec::new(),
        path => std::fs::read(path).map_err(|e| failure(format!("failed to read the seccomp filter {path}: {e}")))?,
    };
    let more_variables = match launch.more_variables.as_str() {
        "" => String::new(),
        path => std::fs::read_to_string(path).map_err(|e| failure(format!("failed to read {path}: {e}")))?,
    };
    let user_namespace = launch.user_namespace.map(|wanted| match wanted {
        UserNamespace::New { first_id } => crate::user_namespace::create(first_id),
        UserNamespace::Of { pid } => std::fs::File::open(format!("/proc/{pid}/ns/user")).map(OwnedFd::from),
    });
    let user_namespace = user_namespace.transpose().map_err(|e| failure(format!("user namespace: {e}")))?;
    let (report_read, report_write) =
        rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC).map_err(|e| failure(e.to_string()))?;
    let spec_path = Path::new(&launch.bundle).join("config.json");
    let spec_file = rustix::fs::open(&spec_path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
        .map_err(|e| failure(format!("failed to open {}: {e}", spec_path.display())))?;
    let executor = SkepExecutor {
        spec_file: Arc::new(spec_file),
        security: launch.security.clone(),
        filter: Arc::new(filter),
        user_namespace: user_namespace.map(Arc::new),
        more_variables: Arc::new(more_variables),
        report: Arc::new(std::fs::File::from(report_write)),
    };
    let console =
        launch.tty.then(|| Console::listen(launch)).transpose().map_err(|e| failure(format!("console: {e}")))?;
    let root = Path::new(&launch.state_root);
    let null = || std::fs::OpenOptions::new().read(true).write(true).open("/dev/null").map(OwnedFd::from);
    let or_null = |fd: Option<OwnedFd>| fd.map_or_else(null, Ok).map_err(|e| failure(format!("/dev/null: {e}")));
    let mut builder = ContainerBuilder::new(launch.id.clone(), SyscallType::default())
        .with_root_path(root)
        .map_err(|e| failure(sentence(&e)))?
        .with_executor(executor.clone())
        .with_console_socket(console.as_ref().map(|c| c.path.clone()));
    if !launch.tty {
        builder = builder
            .with_stdin(or_null(stdio.stdin)?)
            .with_stdout(or_null(stdio.stdout)?)
            .with_stderr(or_null(stdio.stderr)?);
    }
    let (built, causes) = Causes::of(|| match launch.exec.as_str() {
        "" => start_init(builder, launch),
        _ => start_exec(builder, launch),
    })
    .map_err(|e| failure(format!("failed to create a memory file for the runtime's log: {e}")))?;
    drop(executor);
    let report = read_report(report_read);
    // The executor's own report is more precise than libcontainer's about a child that has ended.
    if let Some(failed) = report {
        return Err(failed);
    }
    let pid = built.map_err(|message| failure(causes.explain(&message)))?;
    let pty = console.map(Console::receive).transpose().map_err(|e| failure(format!("console: {e}")))?;
    Ok((pid, pty))
}

fn start_init(builder: ContainerBuilder, launch: &Launch) -> Result<i32, String> {
    let mut container: Container =
        builder.as_init(&launch.bundle).with_systemd(false).as_sibling(true).build().map_err(|e| sentence(&e))?;
    if let Err(error) = complete_cgroup(launch, container.pid().map(|pid| pid.as_raw())) {
        // The process waits for its start, and would do so for ever.
        if let Some(pid) = container.pid() {
            let _ = crate::sys::process::kill(pid.as_raw(), libc::SIGKILL);
        }
        let _ = container.delete(true);
        return Err(error);
    }
    container.start().map_err(|e| sentence(&e))?;
    container.pid().map(|pid| pid.as_raw()).ok_or_else(|| "the container has no process".to_owned())
}

/// Makes the settings that libcontainer leaves out.
fn complete_cgroup(launch: &Launch, init: Option<i32>) -> Result<(), String> {
    if !launch.device_cgroup.is_empty() {
        limit_devices(launch, init)
            .map_err(|error| format!("failed to limit access to devices in {}: {error}", launch.device_cgroup))?;
    }
    if !launch.oom_control.is_empty() {
        std::fs::write(&launch.oom_control, "1")
            .map_err(|error| format!("failed to disable the OOM killer in {}: {error}", launch.oom_control))?;
    }
    Ok(())
}

fn start_exec(builder: ContainerBuilder, launch: &Launch) -> Result<i32, String> {
    builder
        .as_tenant()
        .with_detach(true)
        .with_process(Some(&launch.process))
        .with_sub_cgroup(Some(launch.subgroup.clone()).filter(|group| !group.is_empty()))
        .as_sibling(true)
        .build()
        .map(|pid| pid.as_raw())
        .map_err(|e| sentence(&e))
}

/// On cgroup v2, libcontainer leaves device rules to a C library that skep does not link. At this point the group
/// exists, but the command does not run yet. The attached program also applies to every exec, and goes with the group.
fn limit_devices(launch: &Launch, init: Option<i32>) -> std::io::Result<()> {
    // Not through serde here: the specification's types are large, and their crate has them compiled.
    let spec =
        oci_spec::runtime::Spec::load(Path::new(&launch.bundle).join("config.json")).map_err(std::io::Error::other)?;
    let resources = spec.linux().as_ref().and_then(|linux| linux.resources().as_ref());
    let rules = resources.and_then(|resources| resources.devices().as_deref()).unwrap_or_default();
    // The kernel refuses the program there, and also lets nobody make a device.
    if skep_os::machine::is_in_user_namespace() {
        return Ok(());
    }
    let Some(program) = crate::spec::device_program::assemble(rules) else { return Ok(()) };
    let group = Path::new(&launch.device_cgroup);
    // A program on a group without the container would protect nothing.
    let members = std::fs::read_to_string(group.join("cgroup.procs"))?;
    if !members.lines().any(|line| line.parse().ok() == init && init.is_some()) {
        return Err(std::io::Error::other("the container is not in this control group"));
    }
    // Kernels before 5.11 count programs as locked memory. This changes only the helper's limit, because the container
    // already exists.
    let _ = crate::sys::process::set_rlimit(libc::RLIMIT_MEMLOCK, libc::RLIM_INFINITY, libc::RLIM_INFINITY);
    crate::sys::device_filter::attach(std::fs::File::open(group)?.as_fd(), &program)
}

/// If the pipe ends without data, the command runs.
fn read_report(pipe: OwnedFd) -> Option<ExecFailure> {
    let mut text = Vec::new();
    std::fs::File::from(pipe).read_to_end(&mut text).ok()?;
    if text.is_empty() {
        return None;
    }
    Some(serde_json::from_slice(&text).unwrap_or_else(|_| failure("the command could not be started".to_owned())))
}

fn failure(message: String) -> ExecFailure {
    ExecFailure { message, exit_code: 128 }
}

/// Socket on which libcontainer sends the pty master of a tty.
struct Console {
    listener: UnixListener,
    path: std::path::PathBuf,
}

impl Console {
    fn listen(launch: &Launch) -> std::io::Result<Self> {
        // Next to the state directories and with a short name, because a Unix socket's path has at most 108 bytes.
        let path = Path::new(&launch.state_root).join(format!("tty-{}", std::process::id()));
        let _ = std::fs::remove_file(&path);
        let listener = UnixListener::bind(&path)?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener, path })
    }

    fn receive(self) -> std::io::Result<OwnedFd> {
        let received = self.listener.accept().and_then(|(socket, _)| {
            socket.set_nonblocking(false)?;
            let mut buffer = [0; 4096];
            packet::receive(&socket, &mut buffer)
        });
        let _ = std::fs::remove_file(&self.path);
        received?
            .and_then(|(_, fds)| fds.into_iter().next())
            .ok_or_else(|| std::io::Error::other("no terminal was sent"))
    }
}
