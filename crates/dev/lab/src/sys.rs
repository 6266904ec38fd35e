//! The lab's `unsafe` calls: fork, entering namespaces, and the shutdown of a file system.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use nix::sched::{CloneFlags, setns};
use nix::unistd::{ForkResult, Pid, fork};

/// Forks this process. The child runs `child` and exits when it returns.
///
/// Must be called while the process has only one thread; the lab's host process calls it first thing in `main`.
pub(crate) fn fork_into(child: impl FnOnce()) -> io::Result<Pid> {
    // SAFETY: after `fork`, the child of a process with several threads may call only async-signal-safe functions. The
    // callers have one thread here: no runtime has been started in a `lab-host` or `lab-exec` process.
    match unsafe { fork() }? {
        ForkResult::Parent { child } => Ok(child),
        ForkResult::Child => {
            child();
            std::process::exit(1)
        }
    }
}

/// Enters the namespaces of another process, named as in `/proc/<pid>/ns`.
pub(crate) fn enter(pid: i32, kinds: &[(&str, CloneFlags)]) -> io::Result<()> {
    // All files are opened before any namespace is entered: in the new mount namespace, `/proc` shows other processes.
    let files: Vec<(File, CloneFlags)> = kinds
        .iter()
        .map(|(name, flag)| Ok((File::open(format!("/proc/{pid}/ns/{name}"))?, *flag)))
        .collect::<io::Result<_>>()?;
    for (file, flag) in &files {
        setns(file, *flag)?;
    }
    Ok(())
}

/// Shuts down the whole file system that `file` is on, without writing its data or its journal. The caller must have
/// made sure that it is a lab's own.
pub(crate) fn shut_down_file_system(file: &File) -> io::Result<()> {
    /// `EXT4_IOC_SHUTDOWN`.
    const SHUTDOWN: nix::sys::ioctl::ioctl_num_type = nix::request_code_read!(b'X', 125, size_of::<u32>());
    /// `EXT4_GOING_FLAGS_NOLOGFLUSH`.
    const WITHOUT_FLUSH: u32 = 2;
    let flags = WITHOUT_FLUSH;
    // SAFETY: the descriptor is open, and the kernel reads one `u32` that lives until the call returns.
    let result = unsafe { nix::libc::ioctl(file.as_raw_fd(), SHUTDOWN, &raw const flags) };
    Ok(nix::errno::Errno::result(result).map(drop)?)
}
