//! The tar format: a stream of members, read and written byte for byte.
//!
//! The tar crate parses the fields of a header, and nothing more. Its archives would change files: it normalises names
//! and link targets, ends an extended record at a newline in its value, and takes the map of a sparse file for content.

mod pax;
mod read;
mod sparse;
#[cfg(test)]
mod tests;
mod write;

use std::io;

use rustix::fs::Timespec;
use tar::EntryType;

pub(crate) use self::read::{ExtractError, Reader};
pub(crate) use self::write::Writer;
use crate::xattr::Xattrs;

const BLOCK_BYTES: usize = 512;
/// Size limit of an extended header or a long name, as in Go.
const MAX_EXTENSION_BYTES: u64 = 1 << 20;

/// A file in a tar, without its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) kind: EntryType,
    pub(crate) name: Vec<u8>,
    /// Target of a symlink or a hard link.
    pub(crate) target: Vec<u8>,
    /// Permission bits.
    pub(crate) mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// The writer drops the fraction of a second, as Docker does.
    pub(crate) modified: Timespec,
    /// Size of a regular file in bytes, with its holes.
    pub(crate) size: u64,
    pub(crate) device: u64,
    pub(crate) xattrs: Xattrs,
}

impl Member {
    /// Returns an empty member that only root may use.
    pub(crate) fn new(kind: EntryType, name: Vec<u8>) -> Self {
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

fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}

fn decimal(text: &[u8]) -> io::Result<u64> {
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| invalid(format!("\"{}\" is not a number", text.escape_ascii())))
}
