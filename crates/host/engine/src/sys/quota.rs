//! The system calls for project quotas on XFS and ext4. They are made directly, because no crate offers a safe wrapper
//! for them.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// The kernel's `struct fsxattr`.
#[repr(C)]
#[derive(Default)]
struct Attributes {
    flags: u32,
    extent_size: u32,
    extents: u32,
    project: u32,
    rest: [u32; 3],
}

const GET_ATTRIBUTES: libc::Ioctl = libc::_IOR::<Attributes>(b'X' as u32, 31);
const SET_ATTRIBUTES: libc::Ioctl = libc::_IOW::<Attributes>(b'X' as u32, 32);
const INHERIT_PROJECT: u32 = 0x200;
const PROJECT_QUOTA: i32 = 2;

/// Puts a directory, and all that is created in it later, into a project.
pub(crate) fn set_project(directory: &File, project: u32) -> io::Result<()> {
    let call = |request, attributes: &mut Attributes| {
        // SAFETY: both requests take a pointer to an `fsxattr`, which is valid for the call.
        nix::Error::result(unsafe { libc::ioctl(directory.as_raw_fd(), request, std::ptr::from_mut(attributes)) })
    };
    let mut attributes = Attributes::default();
    call(GET_ATTRIBUTES, &mut attributes)?;
    call(SET_ATTRIBUTES, &mut Attributes { flags: attributes.flags | INHERIT_PROJECT, project, ..attributes })?;
    Ok(())
}

/// Returns whether a project has files on the file system of `on`.
pub(crate) fn is_used(on: &File, project: u32) -> bool {
    control(on, libc::Q_GETQUOTA, project, 0).is_ok_and(|quota| quota.dqb_curinodes > 0)
}

pub(crate) fn set_limit(on: &File, project: u32, bytes: u64) -> io::Result<()> {
    control(on, libc::Q_SETQUOTA, project, bytes.div_ceil(1024)).map(drop)
}

fn control(on: &File, command: i32, project: u32, kib: u64) -> io::Result<libc::dqblk> {
    // SAFETY: the struct has only integers, for which zero is valid.
    let mut quota = libc::dqblk {
        dqb_bhardlimit: kib,
        dqb_bsoftlimit: kib,
        dqb_valid: libc::QIF_BLIMITS,
        ..unsafe { std::mem::zeroed() }
    };
    let command = libc::QCMD(command, PROJECT_QUOTA);
    // SAFETY: both commands take a pointer to a `dqblk`, which is valid for the call.
    let result = unsafe { libc::syscall(libc::SYS_quotactl_fd, on.as_raw_fd(), command, project, &raw mut quota) };
    nix::Error::result(result)?;
    Ok(quota)
}
