//! The upgrade guard: a process of the old binary that installs the new binary, and rolls back if the new daemon does
//! not come up.
//!
//! The guard outlives the daemon's restart, and needs no manager and no client. So a host gets its old binary back even
//! when nobody can reach it.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skep_os::file::{Durability, text_or_empty};
use tokio::process::Command;

use crate::daemon::Daemon;
use crate::error::{Error, Result, cannot};
use crate::files::{self, Files, RUNNING};
use crate::package::Manager;
use crate::tool;

/// Time limit for a package manager to replace the program.
const UNPACK_LIMIT: Duration = Duration::from_mins(5);
/// Time limit for the guard to take its lock.
const START_LIMIT: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) files: Files,
    pub(crate) daemon: Daemon,
    /// Without one, only the program's file is replaced.
    pub(crate) manager: Option<Manager>,
    /// Digest of the new program.
    pub(crate) digest: String,
    /// Time that the new daemon has to come up.
    pub(crate) timeout: Duration,
}

/// Starts a guard from the daemon, and returns once it has taken over.
pub(crate) async fn start(job: &Job) -> Result<()> {
    let files = &job.files;
    files::remove([files.confirmation(), files.failure()]);
    let old_program = files.old_program();
    skep_os::blocking(move || files::copy_program(Path::new(RUNNING), &old_program)).await?;
    let text = serde_json::to_vec(job).map_err(std::io::Error::from);
    text.and_then(|text| skep_os::file::write_private(&files.job(), &text, Durability::Renamed))
        .map_err(cannot("write", &files.job()))?;
    let started = if job.daemon.unit.is_some() {
        // A restart of the daemon's unit may kill all processes in it.
        let mut command = Command::new("systemd-run");
        command.args(["--quiet", "--collect", "--description=skep upgrade"]).arg(files.old_program());
        tool::text(command.arg("upgrade-guard").arg(files.job())).await.map(drop)
    } else {
        let mut command = Command::new(files.old_program());
        command.arg("upgrade-guard").arg(files.job()).stdin(std::process::Stdio::null());
        tool::spawn(&mut command).await.map(drop)
    };
    started.map_err(cannot("start", &files.old_program()))?;
    let taken_over = tokio::time::timeout(START_LIMIT, async {
        while !files.is_guarded() && files.job().exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    taken_over.await.map_err(|_| {
        files::remove([files.job(), files.old_program()]);
        Error::Failed("the process that installs the program did not start: see the host's log".to_owned())
    })
}

/// The body of `skep upgrade-guard`.
pub fn run(job_file: &Path) -> Result<()> {
    // The daemon's terminal may close when the daemon dies.
    let _ = nix::unistd::setsid();
    let read = fs::read(job_file).and_then(|text| Ok(serde_json::from_slice(&text)?));
    let job: Job = read.map_err(cannot("read", job_file))?;
    let files = &job.files;
    let lock = File::create(files.lock()).map_err(cannot("create", &files.lock()))?;
    lock.lock().map_err(cannot("lock", &files.lock()))?;
    let old_inode = files.program_inode();
    let outcome = match job.upgrade() {
        Ok(()) => {
            job.keep_old_program();
            Ok(())
        }
        Err(error) if files.program_inode() == old_inode => {
            files::remove([files.old_program()]);
            Err(format!("{error}; the program was not replaced"))
        }
        Err(error) => Err(format!("{error}; {}", job.go_back())),
    };
    files.discard_staged();
    if let Err(reason) = &outcome {
        // The reason also reaches the log, as this process's error.
        let _ = fs::write(files.failure(), reason);
    }
    files::remove([files.job()]);
    outcome.map_err(|reason| Error::Failed(format!("the upgrade failed: {reason}")))
}

impl Job {
    fn upgrade(&self) -> Result<()> {
        match self.manager {
            Some(manager) => self.install_package(manager)?,
            None => self.files.put_in_place(&self.files.new_program())?,
        }
        self.daemon.restart()?;
        let verdict = self.daemon.wait(self.timeout, || match self.is_confirmed() {
            true => Some(Ok(())),
            false => self.daemon.has_died().then(|| Err(Error::Failed("the new daemon exited".to_owned()))),
        });
        verdict.unwrap_or_else(|| Err(self.timed_out()))
    }

    fn is_confirmed(&self) -> bool {
        text_or_empty(self.files.confirmation()) == self.digest
    }

    fn timed_out(&self) -> Error {
        Error::Failed(format!("the new daemon was not back in the swarm after {} s", self.timeout.as_secs()))
    }

    fn install_package(&self, manager: Manager) -> Result<()> {
        let log_path = self.files.package_log();
        let old_inode = self.files.program_inode();
        let spawned = File::create(&log_path)
            .and_then(|log| manager.install(&self.files.upload()).stdout(log.try_clone()?).stderr(log).spawn());
        let mut child = spawned.map_err(cannot("run", Path::new(manager.name())))?;
        let mut status = || child.try_wait().ok().flatten();
        let is_replaced = || self.files.program_inode() != old_inode;
        self.daemon.wait(UNPACK_LIMIT, || (status().is_some() || is_replaced()).then_some(()));
        if self.daemon.wait(self.timeout, &mut status).is_none() {
            // The package's script waits for a daemon that hangs. It must end, or the package stays half configured.
            if is_replaced() && !self.is_confirmed() {
                self.daemon.kill();
                self.daemon.wait(self.timeout, &mut status);
                return Err(self.timed_out());
            }
            self.daemon.wait(UNPACK_LIMIT, &mut status);
        }
        // A daemon that has come up stays: it may have converted the swarm's state.
        if status().is_some_and(|status| status.success()) || self.is_confirmed() {
            return Ok(());
        }
        let _ = child.kill().and_then(|()| child.wait());
        let log = text_or_empty(&log_path);
        let reason = log.lines().find(|line| line.contains("error")).unwrap_or("no reason given");
        Err(Error::Failed(format!("{} failed ({reason:.300}): see {}", manager.name(), log_path.display())))
    }

    /// Without room in the data root, the old program stays beside the new one.
    fn keep_old_program(&self) {
        let old = self.files.old_program();
        let previous = self.files.previous();
        if fs::rename(&old, &previous).is_err() && files::copy_program(&old, &previous).is_ok() {
            files::remove([old]);
        }
    }

    /// Returns the result as the end of a sentence.
    fn go_back(&self) -> String {
        let restored = self.files.put_in_place(&self.files.old_program());
        match (restored.and_then(|()| self.daemon.revive(&self.files.program)), self.manager) {
            (Err(error), _) => format!("going back to the old program failed too: {error}"),
            (Ok(()), None) => "the old program was put back".to_owned(),
            (Ok(()), Some(manager)) => {
                format!("the old program was put back, though {} lists the new version", manager.name())
            }
        }
    }
}
