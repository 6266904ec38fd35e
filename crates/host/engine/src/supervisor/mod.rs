//! Supervisor: the process that is the parent of all containers on this host, and the daemon's connection to it.
//!
//! The supervisor runs as `skep supervisor`. It has only one thread, because the runtime library libcontainer calls
//! clone(2) without telling libc, which can deadlock a program with several threads (youki issue 3027).
//!
//! The supervisor knows processes, pipes and exit codes, but no images, networks or policies. It outlives the daemon,
//! and keeps the containers' stdio pipes and exit codes until a daemon takes them.
//!
//! Read first: [`protocol`], then `server` (the loop), `helper` (one libcontainer call), `executor` (the last step
//! before the command runs), `client` (the daemon's side).

pub mod protocol;

mod causes;
pub(crate) mod client;
pub(crate) mod executor;
pub(crate) mod helper;
mod moves;
mod own_program;
pub(crate) mod packet;
pub(crate) mod placement;
mod server;
mod working_dir;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use rustix::fs::FlockOperation;

pub use placement::leave_daemon_cgroup;

/// Entry point of `skep supervisor --exec-root X`. Goes to the background, and returns once the supervisor listens
/// there. With `--open-files N`, containers may open N files by default, whatever the daemon's own limit is.
///
/// Must be called before any thread is started.
pub fn main(args: impl Iterator<Item = String>) -> ExitCode {
    let mut exec_root = None;
    let mut resume = None;
    let mut args = args;
    while let Some(flag) = args.next() {
        match flag.as_str() {
            "--exec-root" => exec_root = args.next().map(PathBuf::from),
            "--open-files" => {
                if let Some(soft) = args.next().and_then(|n| n.parse().ok())
                    && let Err(error) = limit_open_files(soft)
                {
                    tracing::warn!(%error, "could not set the containers' default limit for open files");
                }
            }
            "--resume" => resume = args.next().and_then(|n| n.parse().ok()),
            _ => {
                tracing::error!(flag, "unknown option of the supervisor");
                return ExitCode::from(2);
            }
        }
    }
    let Some(exec_root) = exec_root else {
        tracing::error!("the supervisor needs --exec-root");
        return ExitCode::from(2);
    };
    match own_program::protect(&directory(&exec_root)).and_then(|()| server::run(&exec_root, resume)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, "the supervisor failed");
            ExitCode::FAILURE
        }
    }
}

fn limit_open_files(soft: u64) -> nix::Result<()> {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, soft.min(hard), hard)
}

/// Directory of the supervisor's files.
pub(crate) fn directory(exec_root: &Path) -> PathBuf {
    exec_root.join("supervisor")
}

pub(crate) fn socket_path(exec_root: &Path) -> PathBuf {
    directory(exec_root).join("sock")
}

/// The supervisor holds a lock on this file as long as it lives.
pub(crate) fn lock_path(exec_root: &Path) -> PathBuf {
    directory(exec_root).join("lock")
}

/// Blocks until the supervisor has ended, but not for ever.
pub(crate) fn wait_for_end(exec_root: &Path) {
    const PATIENCE: Duration = Duration::from_secs(10);
    let Ok(file) = std::fs::File::open(lock_path(exec_root)) else { return };
    let deadline = Instant::now() + PATIENCE;
    while rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Directory for libcontainer's state, with one subdirectory per container.
pub(crate) fn state_root(exec_root: &Path) -> PathBuf {
    directory(exec_root).join("state")
}

/// Directory for exit codes that no daemon has taken yet, with one file per container.
pub(crate) fn exits_directory(exec_root: &Path) -> PathBuf {
    directory(exec_root).join("exits")
}
