//! `skep init -- command…`: process 1 of a container with `init: true`, like Docker's tini. Starts the command,
//! forwards signals to it, reaps all processes, and exits with the command's exit code.

use std::ffi::CString;
use std::io::{BufRead, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, execvp, setpgid};

use crate::sys::process;

/// Exit codes for a missing command and for one that cannot be run, as in a shell.
const NOT_FOUND: u8 = 127;
const NOT_RUNNABLE: u8 = 126;
/// Takes the place of `--` before a command that may have a secret, which must not get into the log.
pub(crate) const PRIVATE: &str = "--private";

/// Returns the file to mount for `program`. An upgrade may have replaced the file behind `/proc/self/exe`. A deleted
/// file cannot be mounted, so the new one is taken.
pub(crate) fn file_of(program: &Path) -> std::io::Result<PathBuf> {
    std::fs::canonicalize(program).or_else(|error| {
        let former = std::fs::read_link(program).unwrap_or_default();
        former.to_str().and_then(|path| path.strip_suffix(" (deleted)")).map_or(Err(error), std::fs::canonicalize)
    })
}

/// Must be called before any thread is started.
pub fn main(args: impl Iterator<Item = String>) -> ExitCode {
    let mut args = args.peekable();
    let is_private = args.next_if_eq(PRIVATE).is_some();
    let words: Result<Vec<CString>, _> = args.skip_while(|word| word == "--").map(CString::new).collect();
    let Some(words) = words.ok().filter(|words| !words.is_empty()) else {
        eprintln!("skep: to make a swarm, run `skep setup USER@HOST` on your laptop, or `docker swarm init` on a host");
        return ExitCode::from(2);
    };
    let all = SigSet::all();
    if all.thread_block().is_err() {
        return ExitCode::FAILURE;
    }
    match process::fork() {
        Ok(None) => process::exit_now(i32::from(become_command(&words, is_private))),
        Ok(Some(child)) => ExitCode::from(watch(Pid::from_raw(child), &all)),
        Err(_) => ExitCode::FAILURE,
    }
}

/// Returns only if it fails.
fn become_command(words: &[CString], is_private: bool) -> u8 {
    // The command gets its own process group, in the foreground of the terminal if there is one, so that it receives
    // Ctrl-C.
    let _ = setpgid(Pid::from_raw(0), Pid::from_raw(0));
    let _ = nix::unistd::tcsetpgrp(std::io::stdin(), nix::unistd::getpid());
    process::reset_signals();
    let Err(errno) = execvp(&words[0], words);
    let command = if is_private { "the command".into() } else { words[0].to_string_lossy() };
    let is_missing = errno == nix::errno::Errno::ENOENT;
    let hint = if is_missing { missing_interpreter(&command) } else { String::new() };
    let _ = writeln!(std::io::stderr(), "init: cannot run {command}: {}{hint}", errno.desc().to_lowercase());
    if is_missing { NOT_FOUND } else { NOT_RUNNABLE }
}

/// Explains why a script that exists was "not found". Returns an empty text for any other file.
pub(crate) fn missing_interpreter(command: &str) -> String {
    const MAX_LINE_BYTES: u64 = 256;
    let folders = std::env::var("PATH").unwrap_or_default();
    let mut paths = [""].into_iter().chain(folders.split(':')).map(|folder| std::path::Path::new(folder).join(command));
    let Some(file) = paths.find_map(|path| std::fs::File::open(path).ok()) else { return String::new() };
    let mut line = String::new();
    let _ = std::io::BufReader::new(file.take(MAX_LINE_BYTES)).read_line(&mut line);
    match line.strip_prefix("#!").and_then(|rest| rest.split_whitespace().next()) {
        Some(_) if line.ends_with("\r\n") => {
            " (the script has Windows line endings, CRLF: convert them to LF)".to_owned()
        }
        Some(interpreter) => format!(" (the image lacks the script's interpreter {interpreter})"),
        None => String::new(),
    }
}

fn watch(child: Pid, signals: &SigSet) -> u8 {
    loop {
        match signals.wait() {
            Ok(Signal::SIGCHLD) => {
                if let Some(code) = reap(child) {
                    return code;
                }
            }
            Ok(signal) => {
                let _ = nix::sys::signal::kill(child, signal);
            }
            Err(_) => {}
        }
    }
}

/// Reaps ended processes. Returns the command's exit code if it was among them.
fn reap(child: Pid) -> Option<u8> {
    let mut code = None;
    loop {
        let (pid, ended) = match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(pid, code)) => (pid, code),
            Ok(WaitStatus::Signaled(pid, signal, _)) => (pid, 128 + signal as i32),
            Ok(WaitStatus::StillAlive) | Err(_) => return code,
            Ok(_) => continue,
        };
        if pid == child {
            code = u8::try_from(ended & 0xff).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;

    use super::*;

    #[test]
    fn the_init_is_found_after_an_upgrade_has_replaced_the_program() {
        let folder = tempfile::tempdir().unwrap();
        let installed = folder.path().canonicalize().unwrap().join("skep");
        let running = std::fs::File::create(&installed).unwrap();
        let link = PathBuf::from(format!("/proc/self/fd/{}", running.as_raw_fd()));
        std::fs::remove_file(&installed).unwrap();
        assert!(file_of(&link).is_err());
        std::fs::write(&installed, "new").unwrap();
        assert_eq!(file_of(&link).unwrap(), installed);
    }
}
