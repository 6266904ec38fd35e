//! Makes the supervisor run from a file that cannot be changed (CVE-2019-5736).
//!
//! Every process of a container begins as a fork of the supervisor. So a container could open the supervisor's binary
//! through `/proc/self/exe`, and try to overwrite it.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

use rustix::fs::{MemfdFlags, SealFlags, StatVfsMountFlags};
use rustix::mount::{MountFlags, UnmountFlags};

const PROGRAM: &str = "/proc/self/exe";

/// Starts this program again with the same arguments, unless it is read-only already. `folder` gets a file for a
/// moment.
pub(super) fn protect(folder: &Path) -> io::Result<()> {
    let program = File::open(PROGRAM)?;
    let is_sealed = rustix::fs::fcntl_get_seals(&program).is_ok_and(|seals| seals.contains(SealFlags::WRITE));
    if is_sealed || rustix::fs::fstatvfs(&program)?.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Ok(());
    }
    // A file that has been deleted cannot be mounted, and neither can one of another mount namespace.
    let protected = read_only_mount(folder).or_else(|_| sealed_copy(program))?;
    let arguments = std::env::args_os().map(|word| CString::new(word.into_vec()));
    let variables =
        std::env::vars_os().map(|(name, value)| CString::new([name.into_vec(), value.into_vec()].join(&b'=')));
    let (arguments, variables) = (arguments.collect::<Result<Vec<_>, _>>()?, variables.collect::<Result<Vec<_>, _>>()?);
    match nix::unistd::fexecve(&protected, &arguments, &variables)? {}
}

/// The mount is detached, so nobody can make it writable again. It shares the program's memory.
fn read_only_mount(folder: &Path) -> io::Result<File> {
    std::fs::create_dir_all(folder)?;
    let point = folder.join(format!("program-{}", std::process::id()));
    File::create(&point)?;
    let opened = rustix::mount::mount_bind(PROGRAM, &point)
        .and_then(|()| rustix::mount::mount_remount(&point, MountFlags::BIND | MountFlags::RDONLY, c""))
        .map_err(io::Error::from)
        .and_then(|()| File::open(&point));
    let _ = rustix::mount::unmount(&point, UnmountFlags::DETACH);
    let _ = std::fs::remove_file(&point);
    opened
}

fn sealed_copy(mut program: File) -> io::Result<File> {
    let mut copy = File::from(rustix::fs::memfd_create(c"skep", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?);
    io::copy(&mut program, &mut copy)?;
    rustix::fs::fcntl_add_seals(&copy, SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL)?;
    Ok(copy)
}
