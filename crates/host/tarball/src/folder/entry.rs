//! Access to one entry of a folder, for both packing and unpacking.

use std::fs::File;
use std::fs::Metadata;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use rustix::fs::{Mode, OFlags, Timespec, openat};
use tar::EntryType;

use crate::member::{Member, invalid};

/// Limit of folders within each other. Each holds a descriptor.
const MAX_DEPTH: usize = 256;

pub(super) fn check_depth(depth: usize) -> io::Result<()> {
    if depth > MAX_DEPTH {
        return Err(invalid(format!("it is more than {MAX_DEPTH} folders deep")));
    }
    Ok(())
}

/// Opens a name of a folder, and never the target of a link. A file that is created is private.
pub(super) fn open(folder: impl AsFd, name: &[u8], flags: OFlags) -> io::Result<File> {
    Ok(openat(folder, name, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)?.into())
}

/// Returns a path to an open file, which no rename can redirect.
pub(super) fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Returns a member with the owner, mode and time of a file.
pub(super) fn member_of(kind: EntryType, name: Vec<u8>, facts: &Metadata) -> Member {
    Member {
        mode: facts.mode() & 0o7777,
        uid: facts.uid(),
        gid: facts.gid(),
        modified: Timespec { tv_sec: facts.mtime(), tv_nsec: facts.mtime_nsec() },
        ..Member::new(kind, name)
    }
}
