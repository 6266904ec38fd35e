//! The exit of a daemon whose stop hangs.

use nix::libc;

/// Ends the process, and closes its files first. A thread that is stuck in the kernel would keep its ports and locks.
pub(super) fn exit_closing_files(code: i32) -> ! {
    let no_files = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the kernel only reads the limit. Under it no number is given out again, so other threads get errors, and
    // never another file.
    unsafe {
        if libc::setrlimit(libc::RLIMIT_NOFILE, &raw const no_files) == 0 {
            libc::syscall(libc::SYS_close_range, 0_u32, u32::MAX, 0_u32);
        }
        libc::_exit(code)
    }
}
