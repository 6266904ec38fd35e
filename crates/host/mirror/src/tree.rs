//! Access to the files below a root folder. The kernel resolves every path beneath the root, and follows no symbolic
//! link and no mount on the way, because a container can replace any folder with a link at any time.
//!
//! Paths are bytes, relative to the root, and empty for the root itself.

use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{self, Dir, FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use serde_bytes::ByteBuf;

use crate::error::{Context, Result};
use crate::metadata::{Identity, Status, proc_path};
use crate::protocol::SpecialKind;

/// Longest path that one system call takes.
const STEP_BYTES: usize = 4095;
const RESOLVE: ResolveFlags = ResolveFlags::BENEATH.union(ResolveFlags::NO_SYMLINKS).union(ResolveFlags::NO_XDEV);
const READ_FOLDER: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOATIME);
const PIN: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW);
const CREATE: OFlags = OFlags::RDWR.union(OFlags::CREATE).union(OFlags::EXCL);

pub(crate) struct Tree {
    root: OwnedFd,
    device: u64,
    /// Path by which the root was opened.
    location: Vec<u8>,
}

impl Tree {
    pub(crate) fn open(root: &Path) -> Result<Tree> {
        let path = root.as_os_str().as_bytes();
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = fs::open(root, flags, Mode::empty()).context("open", path)?;
        let device = Status::of(&root).context("examine", path)?.identity.device;
        Ok(Tree { root, device, location: path.to_vec() })
    }

    pub(crate) fn root(&self) -> BorrowedFd<'_> {
        self.root.as_fd()
    }

    /// Returns the host's path of an entry, for a message.
    pub(crate) fn on_host(&self, path: &[u8]) -> Vec<u8> {
        join(&self.location, path)
    }

    /// Whether the inode is on the root's device, where its number alone identifies it.
    pub(crate) fn is_on_root_device(&self, identity: Identity) -> bool {
        identity.device == self.device
    }

    /// Whether a path of the host, which need not exist, leads through the root.
    pub(crate) fn contains(&self, path: &Path) -> Result<bool> {
        let root = fs::fstat(&self.root).context("examine", b"")?;
        let is_root = |found: fs::Stat| found.st_dev == root.st_dev && found.st_ino == root.st_ino;
        Ok(path.ancestors().any(|ancestor| fs::stat(ancestor).is_ok_and(is_root)))
    }

    pub(crate) fn sync(&self) -> Result<()> {
        fs::syncfs(&self.root).context("sync the file system of", b"")
    }

    /// Opens a folder. Returns `None` if the path leads to nothing, to something else, or through a link.
    pub(crate) fn folder(&self, path: &[u8]) -> Result<Option<OwnedFd>> {
        self.find(path, READ_FOLDER)
    }

    /// Takes hold of an inode of any type without opening it.
    pub(crate) fn pin(&self, path: &[u8]) -> Result<Option<(OwnedFd, Status)>> {
        let Some(fd) = self.find(path, PIN)? else { return Ok(None) };
        let status = Status::of(&fd).context("examine", path)?;
        Ok(Some((fd, status)))
    }

    /// Opens a regular file, if the path still leads to the expected one. The check comes first, because merely
    /// opening a FIFO blocks, and opening a device can act on the host.
    pub(crate) fn file(&self, path: &[u8], expected: Identity, access: OFlags) -> Result<Option<File>> {
        let Some((pinned, status)) = self.pin(path)? else { return Ok(None) };
        if status.identity != expected || status.file_type != FileType::RegularFile {
            return Ok(None);
        }
        let flags = access.union(OFlags::NOATIME).union(OFlags::CLOEXEC);
        let file = fs::open(proc_path(pinned.as_fd()), flags, Mode::empty()).context("open", path)?;
        Ok(Some(file.into()))
    }

    pub(crate) fn create_file(&self, path: &[u8]) -> Result<File> {
        Ok(self.resolve(path, CREATE, Mode::RUSR.union(Mode::WUSR)).context("create", path)?.into())
    }

    /// Opens the folder that holds `path`, and returns it with the last name.
    pub(crate) fn parent<'p>(&self, path: &'p [u8]) -> Result<(OwnedFd, &'p [u8])> {
        let (folder, name) = split(path);
        Ok((self.resolve(folder, READ_FOLDER, Mode::empty()).context("open", folder)?, name))
    }

    fn find(&self, path: &[u8], flags: OFlags) -> Result<Option<OwnedFd>> {
        match self.resolve(path, flags, Mode::empty()) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
            opened => opened.map(Some).context("open", path),
        }
    }

    /// Opens a path of any length, in steps that the kernel accepts.
    fn resolve(&self, path: &[u8], flags: OFlags, mode: Mode) -> rustix::io::Result<OwnedFd> {
        let mut reached: Option<OwnedFd> = None;
        let mut rest = if path.is_empty() { b"." } else { path };
        loop {
            let start = reached.as_ref().unwrap_or(&self.root);
            if rest.len() <= STEP_BYTES {
                return fs::openat2(start, rest, flags.union(OFlags::CLOEXEC), mode, RESOLVE);
            }
            let slash = rest[..STEP_BYTES].iter().rposition(|byte| *byte == b'/').ok_or(Errno::NAMETOOLONG)?;
            let step_flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
            reached = Some(fs::openat2(start, &rest[..slash], step_flags, Mode::empty(), RESOLVE)?);
            rest = &rest[slash + 1..];
        }
    }
}

/// Returns the folder's path and the last name.
pub(crate) fn split(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|byte| *byte == b'/') {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (&[], path),
    }
}

pub(crate) fn join(folder: &[u8], name: &[u8]) -> Vec<u8> {
    let mut path = Vec::with_capacity(folder.len() + 1 + name.len());
    if !folder.is_empty() {
        path.extend_from_slice(folder);
        path.push(b'/');
    }
    path.extend_from_slice(name);
    path
}

/// The names in a folder, without `.` and `..`.
pub(crate) struct Names(Dir);

impl Names {
    pub(crate) fn of(folder: &OwnedFd, path: &[u8]) -> Result<Names> {
        Dir::read_from(folder).map(Names).context("list", path)
    }

    pub(crate) fn next(&mut self, path: &[u8]) -> Result<Option<Vec<u8>>> {
        while let Some(entry) = self.0.read() {
            let entry = entry.context("list", path)?;
            let name = entry.file_name().to_bytes();
            if !matches!(name, b"." | b"..") {
                return Ok(Some(name.to_vec()));
            }
        }
        Ok(None)
    }
}

/// Describes a pinned inode. Returns `None` for a folder or a regular file.
pub(crate) fn special_kind(pinned: &OwnedFd, status: &Status, path: &[u8]) -> Result<Option<SpecialKind>> {
    let (major, minor) = status.device_number;
    Ok(Some(match status.file_type {
        FileType::Symlink => {
            let content = fs::readlinkat(pinned, c"", Vec::new()).context("read the link", path)?;
            SpecialKind::Symlink(ByteBuf::from(content.into_bytes()))
        }
        FileType::Fifo => SpecialKind::Fifo,
        FileType::Socket => SpecialKind::Socket,
        FileType::CharacterDevice => SpecialKind::CharacterDevice { major, minor },
        FileType::BlockDevice => SpecialKind::BlockDevice { major, minor },
        FileType::Directory | FileType::RegularFile => return Ok(None),
        FileType::Unknown => return Err(Errno::NOTSUP).context("copy the unknown type of", path),
    }))
}
