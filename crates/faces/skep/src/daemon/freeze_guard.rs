//! `skep freeze-guard`: a watchdog process that lets the daemon exit when one of its threads is stuck on a frozen
//! replicated volume (ADR 0054).
//!
//! A frozen volume is a DRBD device whose I/O is suspended, and only a running daemon resumes that I/O. A daemon with a
//! stuck thread cannot exit, even after SIGKILL, and cannot execute a new release. So no new daemon can start and
//! resume the I/O. The guard ends this deadlock with the effect of a power cut: it kills the processes that use the
//! device, and fails the suspended I/O requests.
//!
//! The guard's standard input is a pipe that closes when the daemon's last thread ends. The daemon counts as stuck if
//! the thread that started the guard is gone and the pipe stays open.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::thread::sleep;
use std::time::Duration;

use anyhow::Context;
use skep_drbd::Replicas;
use skep_engine::Engine;
use skep_engine::engine::kill_users_without_daemon;
use skep_os::companion::Launcher;

use super::logging;

pub(crate) const COMMAND: &str = "freeze-guard";
/// The guard looks at the daemon at this period, and gives it this long to end by itself.
const PERIOD: Duration = Duration::from_secs(5);

/// Keeps a guard running, from the host's first replicated device until the daemon's end.
pub(super) async fn keep(engine: Engine, launcher: Launcher) {
    let mut changes = engine.volumes().changes();
    loop {
        let store = engine.volumes().clone();
        if skep_os::blocking(move || store.devices().is_ok_and(|keys| !keys.is_empty())).await {
            break;
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
    let data_root = engine.config().data_root.clone();
    let supervise = move || loop {
        let end = run_guard(&data_root, &launcher);
        tracing::warn!(?end, "the guard of frozen volumes has ended; starting another");
        sleep(PERIOD);
    };
    if let Err(error) = std::thread::Builder::new().name(COMMAND.to_owned()).spawn(supervise) {
        tracing::warn!(%error, "cannot start the guard of frozen volumes");
    }
}

fn run_guard(data_root: &Path, launcher: &Launcher) -> io::Result<std::process::ExitStatus> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("skep").arg(COMMAND).args(&launcher.arguments);
    command.args([&std::fs::canonicalize("/proc/thread-self")?, data_root, &launcher.exec_root]);
    let mut guard = command.stdin(Stdio::piped()).process_group(0).spawn()?;
    // A service manager may kill all processes in the daemon's cgroup.
    (launcher.place)(guard.id().cast_signed(), &launcher.cgroup_parent);
    let _open_until_the_end = guard.stdin.take();
    guard.wait()
}

/// The arguments are the log's level and format, the folder of the daemon's thread, the data root and the exec root.
pub(crate) fn main(mut words: impl Iterator<Item = String>) -> ExitCode {
    let [level, format] = std::array::from_fn(|_| words.next().unwrap_or_default());
    let Ok([thread, data_root, exec_root]) = <[PathBuf; 3]>::try_from(Vec::from_iter(words.map(PathBuf::from))) else {
        eprintln!("only the daemon runs this command");
        return ExitCode::FAILURE;
    };
    logging::start_for_companion(&level, &format);
    // The name lacks `skep`, so that `pkill skep` spares it.
    let _ = std::fs::write("/proc/self/comm", COMMAND);
    std::thread::spawn(move || {
        while thread.exists() {
            sleep(PERIOD);
        }
        loop {
            sleep(PERIOD);
            give_up_one_device(&Replicas::new(&data_root, &exec_root), &exec_root);
        }
    });
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    ExitCode::SUCCESS
}

/// Other frozen devices are spared if this one was enough.
fn give_up_one_device(replicas: &Replicas, exec_root: &Path) {
    for key in replicas.attached_keys().unwrap_or_default() {
        match give_up_if_frozen(replicas, &key, exec_root) {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => tracing::error!(copy = key, error = format!("{error:#}"), "cannot give up a frozen volume"),
        }
    }
}

/// Returns false if the device is not frozen.
fn give_up_if_frozen(replicas: &Replicas, key: &str, exec_root: &Path) -> anyhow::Result<bool> {
    let replica = replicas.open(key)?;
    if !replica.device()?.is_some_and(|device| device.is_frozen) {
        return Ok(false);
    }
    tracing::warn!(copy = key, "the daemon cannot end while this volume is frozen; killing the volume's users");
    replica.resource()?.disconnect()?;
    kill_users_without_daemon(exec_root, key).context("cannot kill its users")?;
    replica.resource()?.abort()?;
    Ok(true)
}
