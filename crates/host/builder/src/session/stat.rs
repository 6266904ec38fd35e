//! Converts file attributes to and from the messages of BuildKit's file transfer protocol. In these messages, a file's
//! mode has the bits of Go's `fs.FileMode`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use rustix::fs::{FileType, major, makedev, minor};
use skep_build::tree::{Entry, Kind};
use skep_image::{is_acl, is_image_xattr};
use skep_model::Timestamp;

use crate::wire::proto::Stat;

const DIRECTORY: u32 = 1 << 31;
const SYMLINK: u32 = 1 << 27;
const SPECIAL_TYPES: [(u32, FileType); 3] =
    [(1 << 26 | 1 << 21, FileType::CharacterDevice), (1 << 26, FileType::BlockDevice), (1 << 25, FileType::Fifo)];
/// Set-user-ID, set-group-ID and sticky: Go's bit and the kernel's.
const SPECIAL_BITS: [(u32, u32); 3] = [(1 << 23, 0o4000), (1 << 22, 0o2000), (1 << 20, 0o1000)];

pub(super) fn path(bytes: &[u8]) -> PathBuf {
    OsStr::from_bytes(bytes).into()
}

/// Converts the attributes of a client's file. Its owner becomes root and its ACLs are dropped, because both name users
/// of the client's machine.
pub(super) fn to_entry(stat: &Stat) -> Entry {
    let has = |bits| stat.mode & bits == bits;
    let kind = match SPECIAL_TYPES.iter().find(|(bits, _)| has(*bits)) {
        _ if has(DIRECTORY) => Kind::Directory,
        _ if has(SYMLINK) => Kind::Symlink(path(&stat.link)),
        Some((_, kind)) => Kind::Special { format: kind.as_raw_mode(), device: makedev(stat.major, stat.minor) },
        None => Kind::File,
    };
    let xattrs = stat.xattrs.iter().filter(|(name, _)| is_image_xattr(name) && !is_acl(name));
    Entry {
        kind,
        mode: SPECIAL_BITS.iter().filter(|(go, _)| has(*go)).fold(stat.mode & 0o777, |mode, (_, bit)| mode | bit),
        modified: Timestamp(stat.modified),
        xattrs: xattrs.map(|(name, value)| (name.clone(), value.to_vec())).collect(),
        ..Entry::default()
    }
}

/// Converts attributes for a client. `first_name` is the path of an earlier entry, if this one is a hard link to it.
pub(super) fn from_entry(path: &Path, entry: &Entry, size: u64, first_name: Option<&Path>) -> Stat {
    let bytes = |path: &Path| Bytes::copy_from_slice(path.as_os_str().as_bytes());
    let special_bits = SPECIAL_BITS.iter().filter(|(_, bit)| entry.mode & bit != 0);
    let mode = special_bits.fold(entry.mode & 0o777, |mode, (go, _)| mode | go);
    let xattrs = entry.xattrs.iter().map(|(name, value)| (name.clone(), Bytes::copy_from_slice(value))).collect();
    let stat = Stat { path: bytes(path), mode, modified: entry.modified.0, xattrs, ..Stat::default() };
    match &entry.kind {
        Kind::File => Stat { size, link: first_name.map(bytes).unwrap_or_default(), ..stat },
        Kind::Directory => Stat { mode: mode | DIRECTORY, ..stat },
        Kind::Symlink(target) => Stat { mode: mode | SYMLINK, link: bytes(target), ..stat },
        Kind::Special { format, device } => {
            let bits =
                SPECIAL_TYPES.iter().find(|(_, kind)| kind.as_raw_mode() == *format).map_or(0, |(bits, _)| *bits);
            Stat { mode: mode | bits, major: major(*device), minor: minor(*device), ..stat }
        }
    }
}
