//! Safe file operations in an open folder of a volume. Running tasks may change the folder at any time, so every
//! operation takes a single name and follows no link.

use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Uid};
use rustix::io::Errno;
use skep_model::containers::shipped::FileOwner;

/// Name of a file or link until it is complete.
pub(super) const DRAFT: &str = ".skep-seeding";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

impl Owner {
    pub(super) const ROOT: Self = Self { uid: 0, gid: 0 };

    /// Returns the owner of a shipped file for a container with this user. A program that starts as root often goes on
    /// as another user: the one to whom the file was `given` on the client, or who has its `folder`.
    pub(super) fn of_file(self, given: FileOwner, folder: Self) -> Self {
        if self.uid != 0 {
            return self;
        }
        let choose = |given, other| if given == 0 { other } else { given };
        Self { uid: choose(given.uid, folder.uid), gid: choose(given.gid, folder.gid) }
    }
}

/// The content of a name in a folder.
pub(super) enum Found {
    File(File),
    Link(Vec<u8>),
    Folder,
    /// A device, a socket or a pipe. It is never opened.
    Special,
}

pub(super) struct Folder(pub(super) File);

fn give(file: &File, owner: Owner, mode: u32) -> io::Result<()> {
    fchown(file, Some(owner.uid), Some(owner.gid))?;
    file.set_permissions(Permissions::from_mode(mode))
}

impl Folder {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    /// Opens a folder below this one, name by name.
    pub(super) fn descend(&self, path: &str) -> io::Result<Option<Self>> {
        let mut folder = Self(self.0.try_clone()?);
        for name in path.split('/').filter(|name| !name.is_empty()) {
            let Some(inner) = folder.enter(name)? else { return Ok(None) };
            folder = inner;
        }
        Ok(Some(folder))
    }

    pub(super) fn entries(&self) -> io::Result<std::fs::ReadDir> {
        std::fs::read_dir(format!("/proc/self/fd/{}", self.0.as_raw_fd()))
    }

    /// Returns `None` if the name is absent or no folder.
    pub(super) fn enter(&self, name: &str) -> io::Result<Option<Self>> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match rustix::fs::openat(&self.0, name, flags, Mode::empty()) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
            opened => Ok(Some(Self(opened?.into()))),
        }
    }

    /// Returns what has this name, and its owner.
    pub(super) fn find(&self, name: &str) -> io::Result<Option<(Found, Owner)>> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let pinned: OwnedFd = match rustix::fs::openat(&self.0, name, flags, Mode::empty()) {
            Err(Errno::NOENT) => return Ok(None),
            opened => opened?,
        };
        let status = rustix::fs::fstat(&pinned)?;
        let found = match FileType::from_raw_mode(status.st_mode) {
            FileType::RegularFile => Found::File(File::open(format!("/proc/self/fd/{}", pinned.as_raw_fd()))?),
            FileType::Symlink => Found::Link(rustix::fs::readlinkat(&pinned, "", Vec::new())?.into_bytes()),
            FileType::Directory => Found::Folder,
            _ => Found::Special,
        };
        Ok(Some((found, Owner { uid: status.st_uid, gid: status.st_gid })))
    }

    pub(super) fn owner(&self) -> io::Result<Owner> {
        self.0.metadata().map(|metadata| Owner { uid: metadata.uid(), gid: metadata.gid() })
    }

    pub(super) fn give(&self, owner: Owner, mode: u32) -> io::Result<()> {
        give(&self.0, owner, mode)
    }

    pub(super) fn make_folder(&self, name: &str, owner: Owner, mode: u32) -> io::Result<Self> {
        rustix::fs::mkdirat(&self.0, name, Mode::RWXU)?;
        let made = self.enter(name)?.ok_or(Errno::NOENT)?;
        made.give(owner, mode)?;
        Ok(made)
    }

    /// Creates or replaces a file in one step, once its content is on disk.
    pub(super) fn put_file(&self, name: &str, data: &[u8], owner: Owner, mode: u32) -> io::Result<()> {
        self.remove(DRAFT)?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let mut draft = File::from(rustix::fs::openat(&self.0, DRAFT, flags, Mode::RUSR)?);
        let written = draft.write_all(data).and_then(|()| give(&draft, owner, mode)).and_then(|()| draft.sync_all());
        written.and_then(|()| self.rename(DRAFT, name)).inspect_err(|_| _ = self.remove(DRAFT))
    }

    pub(super) fn put_link(&self, name: &str, target: &str, owner: Owner) -> io::Result<()> {
        self.remove(DRAFT)?;
        rustix::fs::symlinkat(target, &self.0, DRAFT)?;
        let (uid, gid) = (Uid::from_raw(owner.uid), Gid::from_raw(owner.gid));
        rustix::fs::chownat(&self.0, DRAFT, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?;
        self.rename(DRAFT, name)
    }

    fn rename(&self, old: &str, new: &str) -> io::Result<()> {
        Ok(rustix::fs::renameat(&self.0, old, &self.0, new)?)
    }

    /// Removes a file, a link or an empty folder. A folder that is not empty stays.
    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        let removed = match rustix::fs::unlinkat(&self.0, name, AtFlags::empty()) {
            Err(Errno::ISDIR) => rustix::fs::unlinkat(&self.0, name, AtFlags::REMOVEDIR),
            removed => removed,
        };
        match removed {
            Ok(()) | Err(Errno::NOENT | Errno::NOTEMPTY) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
