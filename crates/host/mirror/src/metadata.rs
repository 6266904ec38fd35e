//! Reads the metadata of an inode, such as its owner, mode, times and extended attributes, and applies that metadata to
//! the inode's copy.

use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use rustix::fs::{self, AtFlags, FileType, Gid, Mode, StatxAttributes, StatxFlags, Timespec, Uid, XattrFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::error::{Context, Error, Result};

const NANOS_PER_SECOND: u32 = 1_000_000_000;
const PERMISSION_BITS: u16 = 0o7777;
/// Linux's limit of an attribute's value, and of the list of names.
const XATTR_BUFFER_BYTES: usize = 64 << 10;
const MAX_XATTR_NAME_BYTES: usize = 255;
/// Limit of the names and values of one inode's extended attributes together.
const MAX_XATTR_BYTES: usize = 1 << 20;
/// Attributes with other prefixes, such as `btrfs.`, are settings of one file system.
const COPIED_XATTR_PREFIXES: [&[u8]; 4] = [b"user.", b"trusted.", b"security.", b"system.posix_acl_"];
/// A host with SELinux labels every inode, and refuses to remove the label.
const SELINUX_LABEL: &[u8] = b"security.selinux";

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Time {
    pub(crate) seconds: i64,
    pub(crate) nanos: u32,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Metadata {
    /// Permissions with setuid, setgid and sticky.
    pub(crate) mode: u16,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) modified: Time,
    /// Set together with `modified`, and never compared: every reader changes it.
    pub(crate) accessed: Time,
}

impl Metadata {
    pub(crate) fn check(&self) -> Result<()> {
        // `chown` takes the highest id as "leave unchanged", and `utimensat` has such values among the nanoseconds.
        let has_owner = self.uid != u32::MAX && self.gid != u32::MAX;
        let has_times = self.modified.nanos < NANOS_PER_SECOND && self.accessed.nanos < NANOS_PER_SECOND;
        if has_owner && has_times && self.mode <= PERMISSION_BITS {
            return Ok(());
        }
        Err(Error::protocol("an owner, mode or time out of range"))
    }

    pub(crate) fn matches(&self, other: &Metadata) -> bool {
        self.mode == other.mode && self.uid == other.uid && self.gid == other.gid && self.modified == other.modified
    }
}

/// Identity of an inode on this host. The subvolumes of a Btrfs are devices with inode numbers of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Identity {
    pub(crate) inode: u64,
    pub(crate) device: u64,
}

/// The result of `statx`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Status {
    pub(crate) identity: Identity,
    pub(crate) file_type: FileType,
    pub(crate) metadata: Metadata,
    pub(crate) links: u32,
    pub(crate) size: u64,
    /// Bytes on disk.
    pub(crate) allocated: u64,
    /// ctime in nanoseconds.
    pub(crate) changed: i64,
    /// Major and minor number, if the inode is a device.
    pub(crate) device_number: (u32, u32),
    pub(crate) is_mount: bool,
}

impl Status {
    pub(crate) fn of(fd: impl AsFd) -> rustix::io::Result<Status> {
        Status::read(fd.as_fd(), b"", AtFlags::EMPTY_PATH)
    }

    /// Looks up one name without following it. Returns `None` if the folder has no such entry.
    pub(crate) fn in_folder(folder: impl AsFd, name: &[u8]) -> rustix::io::Result<Option<Status>> {
        match Status::read(folder.as_fd(), name, AtFlags::SYMLINK_NOFOLLOW.union(AtFlags::NO_AUTOMOUNT)) {
            Err(Errno::NOENT) => Ok(None),
            found => found.map(Some),
        }
    }

    fn read(fd: BorrowedFd<'_>, name: &[u8], flags: AtFlags) -> rustix::io::Result<Status> {
        let raw = fs::statx(fd, name, flags, StatxFlags::BASIC_STATS)?;
        let changed_seconds = raw.stx_ctime.tv_sec.saturating_mul(NANOS_PER_SECOND.into());
        Ok(Status {
            identity: Identity { inode: raw.stx_ino, device: fs::makedev(raw.stx_dev_major, raw.stx_dev_minor) },
            file_type: FileType::from_raw_mode(raw.stx_mode.into()),
            metadata: Metadata {
                mode: raw.stx_mode & PERMISSION_BITS,
                uid: raw.stx_uid,
                gid: raw.stx_gid,
                modified: Time { seconds: raw.stx_mtime.tv_sec, nanos: raw.stx_mtime.tv_nsec },
                accessed: Time { seconds: raw.stx_atime.tv_sec, nanos: raw.stx_atime.tv_nsec },
            },
            links: raw.stx_nlink,
            size: raw.stx_size,
            allocated: raw.stx_blocks.saturating_mul(512),
            changed: changed_seconds.saturating_add(raw.stx_ctime.tv_nsec.into()),
            device_number: (raw.stx_rdev_major, raw.stx_rdev_minor),
            is_mount: raw.stx_attributes.contains(StatxAttributes::MOUNT_ROOT),
        })
    }

    /// Whether a later status of the same inode shows a change.
    pub(crate) fn differs_from(&self, later: &Status) -> bool {
        self.changed != later.changed || self.size != later.size || !self.metadata.matches(&later.metadata)
    }
}

/// Extended attributes as names and values. ACLs and file capabilities are among them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Xattrs(pub(crate) Vec<(ByteBuf, ByteBuf)>);

impl Xattrs {
    pub(crate) fn check(&self) -> Result<()> {
        let mut name_bytes = 0;
        let mut value_bytes = 0;
        for (name, value) in &self.0 {
            let has_valid_name = is_copied(name) && name.len() <= MAX_XATTR_NAME_BYTES && !name.contains(&0);
            if !has_valid_name || value.len() > XATTR_BUFFER_BYTES {
                return Err(Error::protocol("an extended attribute that is not copied"));
            }
            name_bytes += name.len();
            value_bytes += value.len();
        }
        if name_bytes > XATTR_BUFFER_BYTES || name_bytes + value_bytes > MAX_XATTR_BYTES {
            return Err(Error::protocol("too many extended attributes"));
        }
        Ok(())
    }

    fn get(&self, wanted: &[u8]) -> Option<&ByteBuf> {
        self.0.iter().find(|(name, _)| name == wanted).map(|(_, value)| value)
    }
}

fn is_copied(name: &[u8]) -> bool {
    COPIED_XATTR_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns a path that leads to the descriptor's inode, even to a symbolic link, whatever happens to its name.
pub(crate) fn proc_path(fd: BorrowedFd<'_>) -> String {
    format!("/proc/self/fd/{}", fd.as_raw_fd())
}

/// An inode whose metadata is read or set.
#[derive(Clone, Copy)]
pub(crate) enum Inode<'a> {
    Open(BorrowedFd<'a>),
    /// Opened with `O_PATH`, as links and devices must be. Most calls refuse such a descriptor, so they go by `/proc`.
    Pinned(BorrowedFd<'a>),
}

impl Inode<'_> {
    pub(crate) fn xattrs(self, path: &[u8]) -> Result<Xattrs> {
        const ACTION: &str = "read the extended attributes of";
        let length = match self {
            Inode::Open(fd) => fs::flistxattr_query(fd),
            Inode::Pinned(fd) => fs::listxattr_query(proc_path(fd)),
        };
        if matches!(length, Ok(0) | Err(Errno::NOTSUP)) {
            return Ok(Xattrs::default());
        }
        let mut names = vec![0; XATTR_BUFFER_BYTES];
        let length = match self {
            Inode::Open(fd) => fs::flistxattr(fd, &mut names[..]),
            Inode::Pinned(fd) => fs::listxattr(proc_path(fd), &mut names[..]),
        };
        names.truncate(length.context(ACTION, path)?);

        let mut xattrs = Vec::new();
        let mut total_bytes = 0;
        let mut value = vec![0; XATTR_BUFFER_BYTES];
        for name in names.split(|byte| *byte == 0).filter(|name| is_copied(name)) {
            let length = match self {
                Inode::Open(fd) => fs::fgetxattr(fd, name, &mut value[..]),
                Inode::Pinned(fd) => fs::getxattr(proc_path(fd), name, &mut value[..]),
            };
            if length == Err(Errno::NODATA) {
                continue; // Removed since the names were listed.
            }
            let length = length.context(ACTION, path)?;
            total_bytes += name.len() + length;
            if total_bytes > MAX_XATTR_BYTES {
                return Err(Error::limit(path, MAX_XATTR_BYTES, "bytes of extended attributes"));
            }
            xattrs.push((ByteBuf::from(name), ByteBuf::from(&value[..length])));
        }
        Ok(Xattrs(xattrs))
    }

    /// Whether the inode, whose status is `current`, has the wanted metadata, so that `set` would change nothing.
    pub(crate) fn has(self, current: &Status, wanted: &Metadata, xattrs: &Xattrs, path: &[u8]) -> Result<bool> {
        if !current.metadata.matches(wanted) {
            return Ok(false);
        }
        let present = self.xattrs(path)?;
        let has_no_others = present.0.iter().all(|(name, _)| xattrs.get(name).is_some() || name == SELINUX_LABEL);
        Ok(has_no_others && xattrs.0.iter().all(|(name, value)| present.get(name) == Some(value)))
    }

    /// Gives the inode, whose status is `current`, the wanted metadata. Returns whether anything changed.
    ///
    /// The order matters: `chown` clears setuid and capabilities, and an ACL changes the mode.
    pub(crate) fn set(self, current: &Status, wanted: &Metadata, xattrs: &Xattrs, path: &[u8]) -> Result<bool> {
        let (Inode::Open(fd) | Inode::Pinned(fd)) = self;
        let has_other_owner = current.metadata.uid != wanted.uid || current.metadata.gid != wanted.gid;
        if has_other_owner {
            let uid = Some(Uid::from_raw(wanted.uid));
            let gid = Some(Gid::from_raw(wanted.gid));
            fs::chownat(fd, c"", uid, gid, AtFlags::EMPTY_PATH).context("set the owner of", path)?;
        }
        let had_other_xattrs = self.set_xattrs(xattrs, path)?;
        let may_have_other_mode = has_other_owner || had_other_xattrs || current.metadata.mode != wanted.mode;
        if may_have_other_mode && current.file_type != FileType::Symlink {
            let mode = Mode::from_raw_mode(wanted.mode.into());
            let result = match self {
                Inode::Open(fd) => fs::fchmod(fd, mode),
                Inode::Pinned(fd) => fs::chmod(proc_path(fd), mode),
            };
            result.context("set the mode of", path)?;
        }
        let has_other_time = current.metadata.modified != wanted.modified;
        if has_other_time {
            let timespec = |time: Time| Timespec { tv_sec: time.seconds, tv_nsec: time.nanos.into() };
            let times =
                fs::Timestamps { last_access: timespec(wanted.accessed), last_modification: timespec(wanted.modified) };
            let result = match self {
                Inode::Open(fd) => fs::futimens(fd, &times),
                Inode::Pinned(fd) => fs::utimensat(fs::CWD, proc_path(fd), &times, AtFlags::empty()),
            };
            result.context("set the times of", path)?;
        }
        Ok(may_have_other_mode || has_other_time)
    }

    /// Returns whether anything had to change. Even a new inode can have attributes: the default ACL of its folder.
    fn set_xattrs(self, wanted: &Xattrs, path: &[u8]) -> Result<bool> {
        let current = self.xattrs(path)?;
        let mut has_changed = false;
        // Outdated values go first: ext4 has one block for all, which a mix of old and new ones can overflow.
        for (name, value) in &current.0 {
            if wanted.get(name) != Some(value) && name != SELINUX_LABEL {
                let result = match self {
                    Inode::Open(fd) => fs::fremovexattr(fd, name.as_slice()),
                    Inode::Pinned(fd) => fs::removexattr(proc_path(fd), name.as_slice()),
                };
                result.context("remove an extended attribute of", path)?;
                has_changed = true;
            }
        }
        for (name, value) in &wanted.0 {
            if current.get(name) != Some(value) {
                let result = match self {
                    Inode::Open(fd) => fs::fsetxattr(fd, name.as_slice(), value, XattrFlags::empty()),
                    Inode::Pinned(fd) => fs::setxattr(proc_path(fd), name.as_slice(), value, XattrFlags::empty()),
                };
                result.context("set an extended attribute of", path)?;
                has_changed = true;
            }
        }
        Ok(has_changed)
    }
}
