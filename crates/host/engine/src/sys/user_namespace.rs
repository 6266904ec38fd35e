//! System calls that create user namespaces and idmapped mounts.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

/// Returns a new user namespace with this map of users and groups.
///
/// A process with threads cannot make one for itself, so a child holds it until it is open.
pub(crate) fn create(map: &str) -> io::Result<OwnedFd> {
    let flags = libc::c_long::from(libc::CLONE_NEWUSER | libc::SIGCHLD);
    // SAFETY: without a stack and CLONE_VM, clone(2) acts as fork(2). The child makes only system calls, and never
    // returns.
    let child = unsafe {
        let child = libc::syscall(libc::SYS_clone, flags, 0_usize, 0_usize, 0_usize, 0_usize);
        if child == 0 {
            libc::syscall(libc::SYS_prctl, libc::PR_SET_PDEATHSIG, libc::SIGKILL);
            libc::syscall(libc::SYS_close_range, 0, libc::c_uint::MAX, 0);
            loop {
                libc::pause();
            }
        }
        child
    };
    let child = i32::try_from(child).ok().filter(|pid| *pid > 0).ok_or_else(io::Error::last_os_error)?;
    let mapped =
        ["uid_map", "gid_map"].iter().try_for_each(|file| std::fs::write(format!("/proc/{child}/{file}"), map));
    let namespace = mapped.and_then(|()| std::fs::File::open(format!("/proc/{child}/ns/user")));
    super::process::kill(child, libc::SIGKILL)?;
    while nix::sys::wait::waitpid(nix::unistd::Pid::from_raw(child), None) == Err(nix::errno::Errno::EINTR) {}
    Ok(namespace?.into())
}

/// Gives a detached tree of mounts the namespace's map. An unmount in it no longer reaches its origin.
pub(crate) fn map_owners(tree: BorrowedFd<'_>, namespace: BorrowedFd<'_>) -> io::Result<()> {
    let attributes = libc::mount_attr {
        attr_set: libc::MOUNT_ATTR_IDMAP,
        attr_clr: 0,
        propagation: libc::MS_SLAVE,
        userns_fd: namespace.as_raw_fd().unsigned_abs().into(),
    };
    let flags = libc::AT_EMPTY_PATH | libc::AT_RECURSIVE;
    // SAFETY: mount_setattr(2) reads an empty path and one structure of the given size, both valid during the call.
    let done = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            flags,
            &raw const attributes,
            size_of_val(&attributes),
        )
    };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
