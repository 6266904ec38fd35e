//! Restarts the daemon from another process, during an upgrade.
//!
//! If the daemon is the main process of a systemd unit, systemd restarts it. Otherwise the daemon gets a signal, and
//! then executes the installed binary under the same pid.

use std::ffi::OsString;
use std::os::unix::process::{CommandExt, parent_id};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use skep_os::file::text_or_empty;

use crate::error::{Error, Result, cannot};
use crate::tool;

/// Time in which a service manager other than systemd may start a daemon that has died. Then the guard does.
const RESPAWN_TIME: Duration = Duration::from_secs(8);

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Daemon {
    pid: u32,
    pid_file: PathBuf,
    pub(crate) unit: Option<String>,
    name: OsString,
    arguments: Vec<OsString>,
    open_files: u64,
}

impl Daemon {
    /// Describes this process. Fails if it cannot be restarted safely.
    pub(crate) async fn own(pid_file: &Path, open_files: u64) -> Result<Self> {
        let pid = std::process::id();
        let unit = own_unit().await;
        if pid == 1 {
            return Err(Error::Unfit("the daemon is a container's first process: replace its image".to_owned()));
        }
        if unit.is_none() && std::env::var("LISTEN_PID") == Ok(pid.to_string()) {
            let reason = "the daemon has its sockets from another service manager than systemd: upgrade it by hand";
            return Err(Error::Unfit(reason.to_owned()));
        }
        let mut words = std::env::args_os();
        let name = words.next().unwrap_or_default();
        Ok(Self { pid, pid_file: pid_file.to_owned(), unit, name, arguments: words.collect(), open_files })
    }

    /// Polls until `look` returns a value. Asking systemd takes a process, so it is asked less often.
    pub(crate) fn wait<T>(&self, limit: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
        let period = Duration::from_millis(if self.unit.is_some() { 500 } else { 20 });
        let began = Instant::now();
        loop {
            match look() {
                None if began.elapsed() < limit => std::thread::sleep(period),
                seen => return seen,
            }
        }
    }

    /// Begins an orderly restart, unless a package's script has restarted the daemon.
    pub(crate) fn restart(&self) -> Result<()> {
        match &self.unit {
            _ if program_of(self.pid).is_none() => Ok(()),
            Some(unit) => systemctl(&["restart", "--no-block", unit]).map(drop),
            None => signal(self.pid, Signal::SIGUSR2),
        }
    }

    /// Whether the new daemon has ended.
    pub(crate) fn has_died(&self) -> bool {
        match &self.unit {
            Some(unit) => systemctl(&["show", "--property=SubState", "--value", unit])
                .is_ok_and(|state| matches!(state.as_str(), "auto-restart" | "failed")),
            None => parent_id() != self.pid,
        }
    }

    /// Ends the new daemon, which may hang. It may also have ended already, so errors do not count.
    pub(crate) fn kill(&self) {
        if let Some(unit) = &self.unit {
            // This cancels the job for which a package's script waits.
            let _ = systemctl(&["stop", "--no-block", unit]);
            let _ = systemctl(&["kill", "--kill-who=main", "--signal=KILL", unit]);
            let _ = systemctl(&["reset-failed", unit]);
        } else if !self.has_died() {
            let _ = signal(self.pid, Signal::SIGKILL);
        }
    }

    /// Replaces the new daemon with one that runs `program`.
    pub(crate) fn revive(&self, program: &Path) -> Result<()> {
        self.kill();
        if let Some(unit) = &self.unit {
            return systemctl(&["restart", "--no-block", unit]).map(drop);
        }
        let replaced = PathBuf::from(format!("{} (deleted)", program.display()));
        let respawned = self.wait(RESPAWN_TIME, || {
            let pid = text_or_empty(&self.pid_file).trim().parse().ok()?;
            let running = program_of(pid)?;
            if running == replaced {
                let _ = signal(pid, Signal::SIGKILL);
            }
            (running == program).then_some(())
        });
        if respawned.is_some() { Ok(()) } else { self.start(program).map_err(cannot("start", program)) }
    }

    /// The guard has the old daemon's environment, working directory and output, and passes them on.
    fn start(&self, program: &Path) -> std::io::Result<()> {
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, self.open_files, hard)?;
        Command::new(program).arg0(&self.name).args(&self.arguments).process_group(0).spawn().map(drop)
    }
}

/// Returns `None` if the process has ended.
fn program_of(pid: u32) -> Option<PathBuf> {
    std::fs::read_link(format!("/proc/{pid}/exe")).ok()
}

fn signal(pid: u32, signal: Signal) -> Result<()> {
    kill(Pid::from_raw(pid.cast_signed()), signal)
        .map_err(|error| Error::Failed(format!("cannot send {signal} to the daemon: {error}")))
}

fn systemctl(arguments: &[&str]) -> Result<String> {
    let output = Command::new("systemctl").args(arguments).output().map_err(cannot("run", Path::new("systemctl")))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
        false => Err(Error::Failed(format!("systemctl failed: {}", String::from_utf8_lossy(&output.stderr).trim()))),
    }
}

/// A daemon that was started by hand may be in the cgroup of another unit, such as `ssh.service`.
async fn own_unit() -> Option<String> {
    // sd_booted(3)
    if !Path::new("/run/systemd/system").is_dir() {
        return None;
    }
    let groups = text_or_empty("/proc/self/cgroup");
    let unit = groups.rsplit(['/', '\n']).find(|segment| segment.ends_with(".service"))?;
    let mut show = tokio::process::Command::new("systemctl");
    let main_pid = tool::text(show.args(["show", "--property=MainPID", "--value", unit])).await.ok()?;
    (main_pid.parse() == Ok(std::process::id())).then(|| unit.to_owned())
}
