//! The daemon's own steps in `skep upgrade`: the old daemon executes the new binary, and the new daemon confirms the
//! upgrade once the host is back in its swarm.

use std::convert::Infallible;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::Pid;
use skep_installer::{Build, Installer};
use skep_node::Node;

pub(crate) fn print_build() -> anyhow::Result<ExitCode> {
    let build = Build { version: env!("CARGO_PKG_VERSION").to_owned(), state_format: skep_server::STATE_FORMAT };
    println!("{}", serde_json::to_string(&build)?);
    Ok(ExitCode::SUCCESS)
}

/// Returns the file that an upgrade replaces. Lab hosts share the program that started them, so each has another.
pub(super) fn installed_program() -> anyhow::Result<PathBuf> {
    skep_lab::own_program().map_or_else(std::env::current_exe, Ok).context("cannot find this program's own file")
}

/// Executes `program` with this daemon's pid and arguments, so that whatever started the daemon notices nothing.
pub(super) fn execute(program: &Path, open_files: u64) -> anyhow::Result<Infallible> {
    // Containers get the limit with which the daemon starts.
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, open_files, hard)?;
    skep_os::crashes::unwatch();
    let mut arguments = std::env::args_os();
    let error = Command::new(program).arg0(arguments.next().unwrap_or_default()).args(arguments).exec();
    Err(error).with_context(|| format!("cannot execute {}", program.display()))
}

/// After [`execute`], the old program's children would stay zombies. Call it before this program starts any.
pub(super) fn reap_inherited_children() {
    let children = skep_os::file::text_or_empty("/proc/thread-self/children");
    for child in children.split_whitespace().filter_map(|pid| pid.parse().ok()).map(Pid::from_raw) {
        let reaper = std::thread::Builder::new().name("skep-reaper".to_owned());
        if let Err(error) = reaper.spawn(move || nix::sys::wait::waitpid(child, None)) {
            tracing::warn!(%error, %child, "cannot wait for a process of the previous daemon");
        }
    }
}

/// Confirms an upgrade once this host is back in its swarm.
pub(super) async fn confirm(installer: Arc<Installer>, node: Node) {
    while installer.is_unconfirmed() {
        if node.is_connected() {
            if let Err(error) = installer.confirm().await {
                tracing::error!(%error, "cannot confirm the upgrade: the old program will be put back");
            }
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
