//! The process with pid 1 on each host of a test cluster. It sets up the mount namespace, starts the daemon, restarts
//! the daemon after a crash or on request, and reaps orphans.
//!
//! The host ends when this process ends. The process has one thread, and runs as the hidden command `skep lab-host`.

use std::fs::OpenOptions;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, sethostname, setsid};
use serde::{Deserialize, Serialize};
use skep_os::file::Durability;

use crate::{LabError, Result, file, sys};

/// Parameters of the host process, passed as JSON in its only argument.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HostSpec {
    pub hostname: String,
    pub netns: PathBuf,
    /// Mounted at `/run`.
    pub run: PathBuf,
    /// Mounted at `/etc/hostname`, `/etc/hosts` and `/etc/resolv.conf`.
    pub hostname_file: PathBuf,
    pub hosts_file: PathBuf,
    pub resolv_conf: PathBuf,
    pub pid_file: PathBuf,
    pub log_file: PathBuf,
    /// If this file exists when the host is woken, it stops the daemon, starts it again, and removes the file.
    pub restart_request: PathBuf,
    /// Program and arguments of the daemon.
    pub daemon: Vec<String>,
}

/// Name of a link in a host's `/run`. It leads to [`own_program`].
pub(crate) const PROGRAM_LINK: &str = "skep-lab-program";

/// On a lab host, returns the path at which an upgrade must install the program. Hosts share this machine's files, and
/// until their first upgrade also its program.
pub fn own_program() -> Option<PathBuf> {
    std::fs::read_link(Path::new("/run").join(PROGRAM_LINK)).ok()
}

fn step(what: &str) -> impl FnOnce(Errno) -> LabError + '_ {
    move |e| LabError::Io { what: format!("lab host: {what}"), source: e.into() }
}

/// Creates the host. Returns once its pid 1 runs and is written to the pid file.
pub fn launch(spec: &HostSpec) -> Result<()> {
    setsid().map_err(step("setsid"))?;
    let netns = std::fs::File::open(&spec.netns).map_err(file("cannot open", &spec.netns))?;
    setns(&netns, CloneFlags::CLONE_NEWNET).map_err(step("enter the network namespace"))?;
    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWUTS | CloneFlags::CLONE_NEWPID).map_err(step("unshare"))?;
    let child =
        sys::fork_into(|| run(spec)).map_err(|source| LabError::Io { what: "lab host: fork".into(), source })?;
    skep_os::file::write(&spec.pid_file, child.to_string().as_bytes(), Durability::Renamed)
        .map_err(file("cannot write", &spec.pid_file))
}

fn bind(from: &Path, to: &str) -> Result<()> {
    mount(Some(from), to, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>).map_err(step(to))
}

fn prepare(spec: &HostSpec) -> Result<()> {
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)
        .map_err(step("private mounts"))?;
    sethostname(&spec.hostname).map_err(step("sethostname"))?;
    bind(&spec.run, "/run")?;
    bind(&spec.hostname_file, "/etc/hostname")?;
    bind(&spec.hosts_file, "/etc/hosts")?;
    create_linked_file_in_run(Path::new("/etc/resolv.conf"))?;
    bind(&spec.resolv_conf, "/etc/resolv.conf")?;
    hide_daemon_settings(spec)?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("proc"), "/proc", Some("proc"), flags, None::<&str>).map_err(step("/proc"))?;
    // /sys shows the network devices of the namespace in which it was mounted, so it is mounted again. The cgroup trees
    // move to the new one.
    let cgroups = spec.run.join(".cgroup");
    std::fs::create_dir_all(&cgroups).map_err(file("cannot create", &cgroups))?;
    bind(Path::new("/sys/fs/cgroup"), &cgroups.to_string_lossy())?;
    let has_apparmor = Path::new("/sys/kernel/security/apparmor").exists();
    mount(Some("sysfs"), "/sys", Some("sysfs"), flags, None::<&str>).map_err(step("/sys"))?;
    if has_apparmor {
        mount(Some("securityfs"), "/sys/kernel/security", Some("securityfs"), flags, None::<&str>)
            .map_err(step("/sys/kernel/security"))?;
    }
    mount(Some(&cgroups), "/sys/fs/cgroup", None::<&str>, MsFlags::MS_MOVE, None::<&str>)
        .map_err(step("/sys/fs/cgroup"))?;
    let _ = std::fs::remove_dir(&cgroups);
    Ok(())
}

/// With systemd-resolved or NetworkManager, `/etc/resolv.conf` is a link into `/run`, and the host's own `/run` is
/// empty.
fn create_linked_file_in_run(link: &Path) -> Result<()> {
    const MAX_LINKS: usize = 8;
    let follow = |path: &PathBuf| Some(path.with_file_name(std::fs::read_link(path).ok()?));
    let target = std::iter::successors(Some(link.to_owned()), follow).take(MAX_LINKS).last().unwrap_or_default();
    let is_in_run =
        target.ancestors().find_map(|path| path.canonicalize().ok()).is_some_and(|it| it.starts_with("/run"));
    let Some(folder) = target.parent().filter(|_| is_in_run && !target.exists()) else { return Ok(()) };
    std::fs::create_dir_all(folder).and_then(|()| std::fs::write(&target, "")).map_err(file("cannot create", &target))
}

/// The settings of this machine's own daemon, such as its data root or its log server, are not meant for the lab's.
fn hide_daemon_settings(spec: &HostSpec) -> Result<()> {
    let empty = spec.hosts_file.with_file_name("empty-daemon.json");
    for settings in ["/etc/skep/daemon.json", "/etc/docker/daemon.json"] {
        if Path::new(settings).is_file() {
            std::fs::write(&empty, "{}\n").map_err(file("cannot write", &empty))?;
            bind(&empty, settings)?;
        }
    }
    Ok(())
}

fn start_daemon(spec: &HostSpec) -> Result<Pid> {
    let log = OpenOptions::new()
        .create(true)
        .append(true)
        .open(&spec.log_file)
        .map_err(file("cannot open", &spec.log_file))?;
    let stderr_log = log.try_clone().map_err(file("cannot open", &spec.log_file))?;
    // The program of `--daemon` may be a script with arguments of its own.
    let is_skep = spec.daemon.get(1).is_some_and(|word| word == "daemon");
    let program = own_program().filter(|own| is_skep && own.exists()).unwrap_or_else(|| spec.daemon[0].clone().into());
    // The daemon would inherit a blocked signal.
    let _ = SigSet::from(WAKE).thread_unblock();
    let child = Command::new(&program)
        .args(&spec.daemon[1..])
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(stderr_log)
        .process_group(0)
        .spawn();
    let _ = SigSet::from(WAKE).thread_block();
    let child = child.map_err(file("cannot start", &program))?;
    Ok(Pid::from_raw(child.id().cast_signed()))
}

/// Delay before a daemon that died is restarted, as by systemd's `Restart=always`. One that was stopped (exit code 0)
/// is not.
const RESTART_DELAY: Duration = Duration::from_millis(100);

/// Signal after which the host looks at its children and for a restart request.
pub(crate) const WAKE: Signal = Signal::SIGCHLD;

fn run(spec: &HostSpec) -> ! {
    let fail = |error: LabError| -> ! {
        tracing::error!(%error, "host did not start");
        let _ = std::fs::write(&spec.log_file, format!("{error}\n"));
        std::process::exit(1);
    };
    if let Err(error) = prepare(spec) {
        fail(error);
    }
    match start_daemon(spec) {
        Ok(daemon) => supervise(spec, daemon),
        Err(error) => fail(error),
    }
}

/// Without a daemon the host stays up, as a real one would.
fn supervise(spec: &HostSpec, first: Pid) -> ! {
    let mut daemon = Some(first);
    let mut is_restarting = false;
    loop {
        let ended = reap(daemon);
        if ended.is_some() {
            daemon = None;
        }
        let has_died = ended.is_some_and(|status| !matches!(status, WaitStatus::Exited(_, 0)));
        let is_requested = spec.restart_request.exists();
        match daemon {
            None if is_requested => {
                daemon = start_daemon(spec).ok();
                is_restarting = false;
                let _ = std::fs::remove_file(&spec.restart_request);
            }
            None if has_died => {
                std::thread::sleep(RESTART_DELAY);
                daemon = start_daemon(spec).ok();
            }
            Some(pid) if is_requested && !is_restarting => {
                is_restarting = true;
                let _ = kill(pid, Signal::SIGTERM);
                // It may be paused.
                let _ = kill(pid, Signal::SIGCONT);
            }
            _ => _ = SigSet::from(WAKE).wait(),
        }
    }
}

/// Reaps all children that have ended. Returns the daemon's status if it is among them.
fn reap(daemon: Option<Pid>) -> Option<WaitStatus> {
    let ended = std::iter::from_fn(|| waitpid(None, Some(WaitPidFlag::WNOHANG)).ok().filter(|s| s.pid().is_some()));
    ended.filter(|status| status.pid() == daemon).last()
}

/// Runs a command with this terminal on the host whose pid 1 is `init_pid`, and returns its exit code.
pub(crate) fn exec(init_pid: i32, command: &[String]) -> Result<i32> {
    let kinds = [
        ("net", CloneFlags::CLONE_NEWNET),
        ("uts", CloneFlags::CLONE_NEWUTS),
        ("pid", CloneFlags::CLONE_NEWPID),
        ("mnt", CloneFlags::CLONE_NEWNS),
    ];
    sys::enter(init_pid, &kinds).map_err(|source| LabError::Io { what: "cannot enter the host".into(), source })?;
    // The new PID namespace only applies to children, such as the command.
    let status = Command::new(&command[0])
        .args(&command[1..])
        .env("DOCKER_HOST", "unix:///run/docker.sock")
        .env_remove("DOCKER_CONTEXT")
        .env_remove("DOCKER_TLS_VERIFY")
        .env_remove("SKEP_URL")
        .env_remove("SKEP_TOKEN")
        .status()
        .map_err(file("cannot run", Path::new(&command[0])))?;
    Ok(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0)))
}
