//! Wrappers for system calls that act on the whole process: fork, signal handling and resource limits. They are for the
//! single-threaded container supervisor and its child processes.

use std::io;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};

/// Forks; returns `None` in the child.
///
/// Only for the supervisor, which has one thread: the child may then do everything that the parent could. It must end
/// with [`exit_now`] or `execve`, so that no destructor of the parent runs twice.
pub(crate) fn fork() -> io::Result<Option<i32>> {
    // SAFETY: after fork(2), the child of a process with several threads may call only async-signal-safe functions. The
    // supervisor has one thread, so no other can hold a lock.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        0 => Ok(None),
        pid => Ok(Some(pid)),
    }
}

/// Ends the process without running destructors or exit handlers.
pub(crate) fn exit_now(code: i32) -> ! {
    // SAFETY: _exit(2) has no requirements.
    unsafe { libc::_exit(code) }
}

/// Resets all signals to their defaults and unblocks them, so that `execve` does not pass on the supervisor's settings.
pub(crate) fn reset_signals() {
    for signal in 1..=64 {
        // SAFETY: SIG_DFL installs no handler. For signals that cannot be changed (KILL, STOP, libc's own), the call
        // only fails with EINVAL.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
    }
    let _ = nix::sys::signal::SigSet::empty().thread_set_mask();
}

pub(crate) fn set_rlimit(resource: u32, soft: u64, hard: u64) -> io::Result<()> {
    let limit = libc::rlimit { rlim_cur: soft, rlim_max: hard };
    // SAFETY: setrlimit(2) reads one `rlimit` behind the pointer, which is valid during the call.
    match unsafe { libc::setrlimit(resource, &raw const limit) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Takes over a descriptor that was passed by number across `execve`.
pub(crate) fn adopt_fd(fd: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: fcntl(F_GETFD) only reads the flags of a number, whether it is valid or not.
    if unsafe { libc::fcntl(fd, libc::F_GETFD) } < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is open (checked above). Only the state file names it, and the program that wrote that
    // file has been replaced by execve.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Sends a signal to a child that has not been reaped, so that the number cannot mean another process.
pub(crate) fn kill(pid: i32, signal: i32) -> io::Result<()> {
    // SAFETY: kill(2) has no requirements on memory.
    match unsafe { libc::kill(pid, signal) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
