//! Wrappers for the loop device ioctls of `linux/loop.h`.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

const LOOP_SET_CAPACITY: libc::Ioctl = 0x4C07;
const LOOP_CONFIGURE: libc::Ioctl = 0x4C0A;
const LOOP_CTL_ADD: libc::Ioctl = 0x4C80;
const LO_FLAGS_AUTOCLEAR: u32 = 4;
const LO_FLAGS_DIRECT_IO: u32 = 16;

/// The kernel's `loop_config`. The fields around the flags stay zero.
#[repr(C, align(8))]
struct LoopConfig {
    fd: i32,
    before_flags: [u8; 56],
    flags: u32,
    after_flags: [u8; 240],
}

fn checked(result: libc::c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

pub(crate) fn add_loop(control: &File, number: u32) -> io::Result<()> {
    // SAFETY: The request takes a number, and touches no memory.
    checked(unsafe { libc::ioctl(control.as_raw_fd(), LOOP_CTL_ADD, libc::c_ulong::from(number)) })
}

/// Binds the device to the file, with direct I/O, until its last user closes it.
pub(crate) fn bind_loop(device: &File, file: &File) -> io::Result<()> {
    let flags = LO_FLAGS_AUTOCLEAR | LO_FLAGS_DIRECT_IO;
    let config = LoopConfig { fd: file.as_raw_fd(), before_flags: [0; _], flags, after_flags: [0; _] };
    // SAFETY: The request reads the 304 bytes of `config`, which outlives the call.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CONFIGURE, &raw const config) })
}

pub(crate) fn set_loop_capacity(device: &File) -> io::Result<()> {
    // SAFETY: The request ignores its argument, and touches no memory.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_SET_CAPACITY, 0) })
}
