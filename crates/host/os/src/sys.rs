//! `unsafe` wrappers of C library calls for clocks, sockets, writeback and the allocator.

#[cfg(target_env = "gnu")]
pub(crate) mod addresses;
pub(crate) mod signals;

use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;

pub(crate) fn read_clock(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the kernel fills the struct it is given.
    let read = unsafe { libc::clock_gettime(clock, &raw mut time) };
    debug_assert_eq!(read, 0, "every Linux has these clocks");
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

pub(crate) fn output_queue(socket: BorrowedFd<'_>) -> usize {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the descriptor is open, and the kernel writes one `int`.
    let read = unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    if read == 0 { usize::try_from(bytes).unwrap_or(0) } else { 0 }
}

pub(crate) fn start_writeback(file: BorrowedFd<'_>) {
    // SAFETY: the descriptor is open, and the call takes no pointer. A length of 0 means "to the end".
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

pub(crate) fn sync_file_system(file: BorrowedFd<'_>) -> std::io::Result<()> {
    // SAFETY: the descriptor is open, and the call takes no pointer.
    if unsafe { libc::syncfs(file.as_raw_fd()) } == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
}

pub(crate) fn local_offset_secs(secs: libc::time_t) -> i32 {
    // SAFETY: all fields are numbers or a pointer, of which zero is a value.
    let mut parts: libc::tm = unsafe { std::mem::zeroed() };
    // SAFETY: both point to what lives until the call returns.
    let read = unsafe { libc::localtime_r(&raw const secs, &raw mut parts) };
    if read.is_null() { 0 } else { i32::try_from(parts.tm_gmtoff).unwrap_or(0) }
}

#[cfg(target_env = "gnu")]
pub(crate) fn trim_heap() {
    // SAFETY: the function takes no pointer, locks each arena, and touches only free memory.
    unsafe { libc::malloc_trim(0) };
}

#[cfg(target_env = "gnu")]
pub(crate) fn set_heap_thresholds(bytes: libc::c_int) {
    for threshold in [libc::M_MMAP_THRESHOLD, libc::M_TRIM_THRESHOLD] {
        // SAFETY: the function takes no pointer, and only sets a number under the allocator's lock.
        unsafe { libc::mallopt(threshold, bytes) };
    }
}

#[cfg(target_env = "gnu")]
pub(crate) fn limit_arenas(count: libc::c_int) {
    // SAFETY: the function takes no pointer, and only sets a number under the allocator's lock.
    unsafe { libc::mallopt(libc::M_ARENA_MAX, count) };
}
