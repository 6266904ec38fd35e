//! Notices when a long-running process of skep dies of a signal, and keeps such a process from writing its keys to a
//! core dump.
//!
//! Each watched process creates a file `processes/NAME.PID.START` in skep's runtime directory, and removes the file on
//! a normal exit. So a file whose process is gone records a crash, even after SIGKILL.
//!
//! The file's first line identifies the boot. The second line has the signal and the time. The dying process writes the
//! second line if it can. Otherwise the first process that reads the file writes that line.

use std::ffi::CString;
use std::fs;
use std::io::{self, Write};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use skep_model::Timestamp;
use skep_model::nodes::crash::{Crash, MAX_CRASHES};

use crate::clock::now;
use crate::sys;

pub use crate::sys::signals::{catch_fatal_signals, unwatch};

pub const DEFAULT_EXEC_ROOT: &str = "/run/skep";
const FOLDER: &str = "processes";
/// Stands for the signal of a process that was killed.
const UNKNOWN_SIGNAL: i32 = 0;

/// Watches this process under a name. A failure is only logged, since the process works without its file.
pub fn watch(exec_root: &Path, name: &str) {
    let create = || -> io::Result<()> {
        let own = Process::read("self").ok_or(io::ErrorKind::NotFound)?;
        let path = std::path::absolute(exec_root)?.join(FOLDER).join(format!("{name}.{}.{}", own.pid, own.start));
        fs::create_dir_all(exec_root.join(FOLDER))?;
        fs::write(&path, format!("{}\n", boot()))?;
        sys::signals::watch(CString::new(path.into_os_string().into_vec())?);
        Ok(())
    };
    if let Err(error) = create() {
        tracing::warn!(%error, process = name, "cannot prepare the record of a crash");
    }
}

/// Returns the newest crashes since the boot, the oldest first, and forgets the others. It blocks.
pub fn list(exec_root: &Path) -> Vec<Crash> {
    let files = fs::read_dir(exec_root.join(FOLDER)).into_iter().flatten().flatten().map(|file| file.path());
    let mut found: Vec<(Crash, PathBuf)> = files.filter_map(|path| Some((read(&path)?, path))).collect();
    found.sort_by(|(one, one_path), (other, other_path)| (one.at, one_path).cmp(&(other.at, other_path)));
    for (_, path) in found.drain(..found.len().saturating_sub(MAX_CRASHES)) {
        let _ = fs::remove_file(path);
    }
    found.into_iter().map(|(crash, _)| crash).collect()
}

/// Returns `None` unless the file's process has crashed during this boot.
fn read(path: &Path) -> Option<Crash> {
    let [name, pid, start] = Vec::from_iter(path.file_name()?.to_str()?.split('.')).try_into().ok()?;
    if Process::read(pid).is_some_and(|process| process.start == start && !process.has_ended) {
        return None;
    }
    // The file is read only now, because a process that exits removes it before it ends.
    let text = fs::read_to_string(path).ok()?;
    let mut lines = text.lines();
    if lines.next()? != boot() {
        let _ = fs::remove_file(path);
        return None;
    }
    let (signal, seconds) = lines.next().and_then(parse_end).unwrap_or_else(|| {
        let seconds = now().since(Timestamp::ZERO).as_secs().cast_signed();
        let line = format!("{UNKNOWN_SIGNAL} {seconds}\n");
        let _ = fs::File::options().append(true).open(path).and_then(|mut file| file.write_all(line.as_bytes()));
        (UNKNOWN_SIGNAL, seconds)
    });
    let signal = (signal != UNKNOWN_SIGNAL).then_some(signal);
    Some(Crash { process: name.to_owned(), signal, at: Timestamp::from_secs(seconds) })
}

fn parse_end(line: &str) -> Option<(i32, i64)> {
    let (signal, seconds) = line.split_once(' ')?;
    Some((signal.parse().ok()?, seconds.parse().ok()?))
}

/// A host that is a container boots without its kernel, and may keep its exec root. Its first process is new then.
fn boot() -> String {
    format!("{} {}", crate::boot::of_kernel(), Process::read("1").map(|init| init.start).unwrap_or_default())
}

struct Process {
    pid: String,
    /// Clock ticks from the boot to its start. They tell it from a later process with the same pid.
    start: String,
    has_ended: bool,
}

impl Process {
    fn read(pid: &str) -> Option<Self> {
        /// Position among the fields that follow the name in proc_pid_stat(5).
        const START_FIELD: usize = 19;
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let fields = Vec::from_iter(stat.rsplit_once(") ")?.1.split(' '));
        Some(Self {
            pid: stat.split_once(' ')?.0.to_owned(),
            start: (*fields.get(START_FIELD)?).to_owned(),
            has_ended: matches!(fields.first(), Some(&("Z" | "X"))),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Command, Output};

    use rustix::process::{Resource, Rlimit, Signal, getpid, getrlimit, kill_process, setrlimit};

    use super::*;

    /// Tells the copy of the test that is to die how to do so.
    const FATE: &str = "SKEP_TEST_FATE";
    const TEST: &str = "crashes::tests::only_a_process_that_dies_of_a_signal_is_listed_and_it_dumps_no_core";

    fn live_and_die(fate: &str) {
        let maximum = getrlimit(Resource::Core).maximum;
        setrlimit(Resource::Core, Rlimit { current: maximum, maximum }).unwrap();
        catch_fatal_signals();
        watch(Path::new("."), fate);
        assert!(list(Path::new(".")).iter().all(|crash| crash.process != fate), "a living process is listed");
        match fate {
            "exit" => std::process::exit(3),
            "abort" => std::process::abort(),
            "overflow" => _ = recurse(0),
            "segv" => kill_process(getpid(), Signal::SEGV).unwrap(),
            _ => kill_process(getpid(), Signal::KILL).unwrap(),
        }
        loop {
            std::thread::park();
        }
    }

    fn recurse(depth: u64) -> u64 {
        if std::hint::black_box(depth) == u64::MAX { 0 } else { std::hint::black_box(recurse(depth + 1)) + 1 }
    }

    #[test]
    fn only_a_process_that_dies_of_a_signal_is_listed_and_it_dumps_no_core() {
        if let Ok(fate) = std::env::var(FATE) {
            return live_and_die(&fate);
        }
        let exec_root = tempfile::tempdir().unwrap();
        let run = |fate: &str| -> Output {
            let mut copy = Command::new(std::env::current_exe().unwrap());
            copy.args(["--exact", TEST]).env(FATE, fate).current_dir(&exec_root).output().unwrap()
        };
        assert_eq!(run("exit").status.code(), Some(3));
        assert_eq!(list(exec_root.path()), []);

        for (fate, signal, last_words) in [
            ("segv", Some(libc::SIGSEGV), "died of SIGSEGV"),
            ("abort", Some(libc::SIGABRT), "died of SIGABRT"),
            ("overflow", Some(libc::SIGSEGV), "overflowed its stack"),
            ("kill", None, ""),
        ] {
            let Output { status, stderr, .. } = run(fate);
            assert!(status.signal().is_some() && !status.core_dumped(), "{fate}: {status}");
            assert!(String::from_utf8_lossy(&stderr).contains(last_words), "{fate}: {stderr:?}");
            let listed = list(exec_root.path()).into_iter().find(|crash| crash.process == fate);
            assert_eq!(listed.map(|crash| crash.signal), Some(signal), "{fate}");
        }
    }

    #[test]
    fn only_the_newest_crashes_of_this_boot_are_kept() {
        let exec_root = tempfile::tempdir().unwrap();
        let folder = exec_root.path().join(FOLDER);
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("proxy.0.1"), "another boot\n11 99\n").unwrap();
        for second in 1..=12 {
            fs::write(folder.join(format!("daemon.0.{second}")), format!("{}\n11 {second}\n", boot())).unwrap();
        }
        let times = Vec::from_iter(list(exec_root.path()).into_iter().map(|crash| crash.at));
        assert_eq!(times, Vec::from_iter((3..=12).map(Timestamp::from_secs)));
        assert_eq!(fs::read_dir(folder).unwrap().count(), MAX_CRASHES);
    }
}
