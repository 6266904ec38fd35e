//! Maps a file into memory as one shared counter. This needs `mmap`, which the standard library lacks.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::atomic::AtomicU64;

/// Makes the file eight bytes long, and maps them until the program ends.
pub(crate) fn map_counter(file: &File) -> io::Result<&'static AtomicU64> {
    let length = size_of::<u64>();
    file.set_len(length as u64)?;
    let access = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: the kernel chooses the address, so the mapping replaces no memory.
    let address = unsafe { libc::mmap(std::ptr::null_mut(), length, access, libc::MAP_SHARED, file.as_raw_fd(), 0) };
    if address == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the mapping is aligned to a page, long enough and never unmapped, and only this value reaches it.
    Ok(unsafe { AtomicU64::from_ptr(address.cast()) })
}
