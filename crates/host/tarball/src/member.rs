//! A member of a tar, and the limits that reader and writer share.

use std::io;

use rustix::fs::{FileType, Timespec};
use tar::EntryType;

use crate::xattr::Xattrs;

pub(crate) const BLOCK_BYTES: usize = 512;
/// Size limit of an extended header or a long name, as in Go.
pub(crate) const MAX_EXTENSION_BYTES: u64 = 1 << 20;

/// A file in a tar, without its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub kind: EntryType,
    pub name: Vec<u8>,
    /// Target of a symlink or a hard link.
    pub target: Vec<u8>,
    /// Permission bits.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Only a precise writer keeps the fraction of a second. Docker drops it.
    pub modified: Timespec,
    /// Size of a regular file in bytes, with its holes.
    pub size: u64,
    pub device: u64,
    pub xattrs: Xattrs,
}

impl Member {
    /// Returns the kind of a file with this `st_mode`, or `None` for a socket, which a tar cannot hold.
    pub fn kind_of(mode: u32) -> Option<EntryType> {
        match FileType::from_raw_mode(mode) {
            FileType::RegularFile => Some(EntryType::Regular),
            FileType::Directory => Some(EntryType::Directory),
            FileType::Symlink => Some(EntryType::Symlink),
            FileType::Fifo => Some(EntryType::Fifo),
            FileType::CharacterDevice => Some(EntryType::Char),
            FileType::BlockDevice => Some(EntryType::Block),
            FileType::Socket | FileType::Unknown => None,
        }
    }

    /// Returns an empty member that only root may use.
    pub fn new(kind: EntryType, name: Vec<u8>) -> Self {
        Self {
            kind,
            name,
            target: Vec::new(),
            mode: 0o600,
            uid: 0,
            gid: 0,
            modified: Timespec::default(),
            size: 0,
            device: 0,
            xattrs: Xattrs::new(),
        }
    }
}

pub(crate) fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}

pub(crate) fn decimal(text: &[u8]) -> io::Result<u64> {
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| invalid(format!("\"{}\" is not a number", text.escape_ascii())))
}
