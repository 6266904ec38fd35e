//! The system calls that create a restored file, folder or link. Each call takes an open folder and a single new name
//! in it, so that no path can lead out of the folder.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::Path;

use jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Timespec, Timestamps, Uid, XattrFlags};

use crate::mode;
use crate::walk::path_of;

/// Size of the aligned blocks that become holes if they are zero. restic's format does not record holes.
const HOLE_BYTES: usize = 64 << 10;
static ZEROS: [u8; HOLE_BYTES] = [0; HOLE_BYTES];
const NANOSECONDS: i128 = 1_000_000_000;

fn open_folder(parent: impl AsFd, name: &OsStr) -> io::Result<OwnedFd> {
    Ok(rustix::fs::openat(parent, name, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?)
}

pub(super) fn create_folder(parent: impl AsFd, name: &OsStr) -> io::Result<OwnedFd> {
    rustix::fs::mkdirat(&parent, name, Mode::RWXU)?;
    open_folder(parent, name)
}

pub(super) fn create_file(parent: BorrowedFd, name: &OsStr) -> io::Result<File> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    Ok(rustix::fs::openat(parent, name, flags, Mode::RUSR | Mode::WUSR)?.into())
}

/// Creates a link, a FIFO or a device, with its metadata.
pub(super) fn create_special(parent: BorrowedFd, name: &OsStr, node: &Node) -> io::Result<()> {
    let make = |kind, device| rustix::fs::mknodat(parent, name, kind, Mode::empty(), device);
    match node.node_type {
        NodeType::Symlink { .. } => rustix::fs::symlinkat(node.node_type.to_link(), parent, name)?,
        NodeType::Dev { device } => make(FileType::BlockDevice, device)?,
        NodeType::Chardev { device } => make(FileType::CharacterDevice, device)?,
        _ => make(FileType::Fifo, 0)?,
    }
    let meta = &node.meta;
    let (owner, group) = owners(meta);
    rustix::fs::chownat(parent, name, owner, group, AtFlags::SYMLINK_NOFOLLOW)?;
    for attribute in &meta.extended_attributes {
        let value = attribute.value.as_deref().unwrap_or_default();
        rustix::fs::lsetxattr(Path::new(&path_of(parent)).join(name), &attribute.name, value, XattrFlags::empty())?;
    }
    if !node.is_symlink() {
        rustix::fs::chmodat(parent, name, permissions(meta), AtFlags::empty())?;
    }
    Ok(rustix::fs::utimensat(parent, name, &times(meta), AtFlags::SYMLINK_NOFOLLOW)?)
}

/// Sets the metadata of a file or folder whose content is complete. Writes and `chown` clear set-user-ID bits and
/// capabilities, so the order matters.
pub(super) fn set_metadata(file: impl AsFd, meta: &Metadata) -> io::Result<()> {
    let (owner, group) = owners(meta);
    rustix::fs::fchown(&file, owner, group)?;
    for attribute in &meta.extended_attributes {
        let value = attribute.value.as_deref().unwrap_or_default();
        rustix::fs::fsetxattr(&file, &attribute.name, value, XattrFlags::empty())
            .map_err(|errno| io::Error::other(format!("attribute {}: {errno}", attribute.name)))?;
    }
    rustix::fs::fchmod(&file, permissions(meta))?;
    Ok(rustix::fs::futimens(&file, &times(meta))?)
}

/// Writes the data except for its blocks of zeros. The file must be new, and have its length set by the caller.
pub(super) fn write_sparse(file: &File, data: &[u8], offset: u64) -> io::Result<()> {
    let mut unwritten = 0;
    let mut start = 0;
    while start < data.len() {
        let into_block = ((offset + start as u64) % HOLE_BYTES as u64) as usize;
        let end = data.len().min(start + HOLE_BYTES - into_block);
        if data[start..end] == ZEROS[..end - start] {
            file.write_all_at(&data[unwritten..start], offset + unwritten as u64)?;
            unwritten = end;
        }
        start = end;
    }
    file.write_all_at(&data[unwritten..], offset + unwritten as u64)
}

fn owners(meta: &Metadata) -> (Option<Uid>, Option<Gid>) {
    let valid = |id: Option<u32>| id.filter(|id| *id != u32::MAX);
    (valid(meta.uid).map(Uid::from_raw), valid(meta.gid).map(Gid::from_raw))
}

fn permissions(meta: &Metadata) -> Mode {
    Mode::from_raw_mode(mode::from_restic(meta.mode.unwrap_or(0)))
}

fn times(meta: &Metadata) -> Timestamps {
    let timespec = |time: Option<Timestamp>| match time.map(Timestamp::as_nanosecond) {
        Some(time) => {
            Timespec { tv_sec: time.div_euclid(NANOSECONDS) as _, tv_nsec: time.rem_euclid(NANOSECONDS) as _ }
        }
        None => Timespec { tv_sec: 0, tv_nsec: rustix::fs::UTIME_OMIT },
    };
    Timestamps { last_access: timespec(meta.atime), last_modification: timespec(meta.mtime) }
}
