//! Packs a directory into a tar. The directory holds either a layer or a container's files. This is the opposite of
//! `unpack`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Cursor, Read, Write};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags, Timespec, openat2};
use rustix::io::Errno;
use skep_tarball::{Member, Writer, xattrs};
use tar::EntryType;

use super::ImageError;

const BLOCK_BYTES: usize = 512;

/// Returns a tar with one executable file, owned by root. The same content has the same bytes on every host.
pub(super) fn single_file(name: &str, path: &Path) -> Result<impl Read + Send + 'static, ImageError> {
    let file = File::open(path).map_err(ImageError::io("open", path))?;
    let size = file.metadata().map_err(ImageError::io("read", path))?.len();
    single_member(name, size, file).map_err(ImageError::io("name", path))
}

/// Returns the tar of one file with this content. It depends on nothing else.
pub(super) fn single_member<R: Read>(name: &str, size: u64, content: R) -> std::io::Result<impl Read + use<R>> {
    let mut header = tar::Header::new_ustar();
    header.set_path(name)?;
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o755);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(size);
    header.set_cksum();
    let padding = (BLOCK_BYTES - usize::try_from(size % 512).unwrap_or(0)) % BLOCK_BYTES;
    let end = vec![0; padding + 2 * BLOCK_BYTES];
    Ok(Cursor::new(header.as_bytes().to_vec()).chain(content.take(size)).chain(Cursor::new(end)))
}

/// Writes an overlay's upper directory as a layer, with whiteouts for deleted files. Sorted, so that the same tree
/// always has the same tar.
///
/// The container may be running and changing the tree. So every entry is opened once, below the root and without
/// following symlinks, and everything is read through that descriptor. A directory that is replaced by a symlink cannot
/// lead elsewhere.
pub(super) fn upper_dir(root: &Path, output: impl Write) -> Result<Packed, ImageError> {
    let mut packer = Packer::new(output);
    let mut is_exact = true;
    walk(&open_directory(root)?, Path::new(""), &[], root, |relative, entry| {
        if relative.as_os_str().is_empty() {
            return Ok(());
        }
        if entry.is_whiteout() {
            let mut name = std::ffi::OsString::from(".wh.");
            name.push(relative.file_name().unwrap_or_default());
            return packer.append_marker(&relative.with_file_name(name), entry);
        }
        if (entry.meta.is_file() || entry.meta.is_dir()) && is_incomplete(&entry.path) {
            let text = "its content is in the layers below: copy it in a new container and commit that";
            return Err(io::Error::other(text));
        }
        let looks_like_whiteout = relative.file_name().is_some_and(|name| name.as_bytes().starts_with(b".wh."));
        is_exact &= !looks_like_whiteout && !entry.meta.file_type().is_socket();
        packer.append(relative, entry)?;
        if entry.meta.is_dir() && entry.is_opaque() {
            packer.append_marker(&relative.join(".wh..wh..opq"), entry)?;
        }
        Ok(())
    })?;
    packer.tar.finish().map_err(ImageError::io("pack", root))?;
    Ok(Packed { size_bytes: packer.size_bytes, is_exact })
}

pub(super) struct Packed {
    /// Total size of the regular files.
    pub(super) size_bytes: u64,
    /// False if the tar means other files than the directory has: it lacks sockets, and reads `.wh.NAME` as a deletion.
    pub(super) is_exact: bool,
}

/// A file or a directory with everything below it.
#[derive(Debug)]
pub struct Subtree {
    pub top: OwnedFd,
    /// Path below `top`; empty for `top` itself.
    pub start: PathBuf,
    /// Name of `start` in the tar. It begins every member's name, also if it is `.` or `/`: the docker CLI replaces it
    /// by the destination. An empty name leaves out the member of `start` itself.
    pub name: PathBuf,
    /// Directories below `top` that are packed without their content.
    pub emptied: &'static [&'static str],
    /// The id that the files of root show, in a container with a user namespace.
    pub first_id: u32,
}

impl Subtree {
    /// Returns the content of a directory, with names that are relative to it.
    pub fn content_of(top: OwnedFd) -> Self {
        Self { top, start: PathBuf::new(), name: PathBuf::new(), emptied: &[], first_id: 0 }
    }

    /// Writes a tar. The files may change meanwhile.
    pub fn pack(&self, output: impl Write) -> Result<(), ImageError> {
        let mut packer = Packer { first_id: self.first_id, ..Packer::new(output) };
        walk(&self.top, &self.start, self.emptied, &self.name, |relative, entry| {
            let below = relative.strip_prefix(&self.start).unwrap_or(relative);
            let name = if below.as_os_str().is_empty() { self.name.clone() } else { self.name.join(below) };
            if name.as_os_str().is_empty() { Ok(()) } else { packer.append(&name, entry) }
        })?;
        packer.tar.finish().map_err(ImageError::io("pack", &self.name))
    }
}

pub(super) fn open_directory(path: &Path) -> Result<OwnedFd, ImageError> {
    let opened = rustix::fs::open(path, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty());
    opened.map_err(|error| ImageError::io("open", path)(error.into()))
}

/// Visits `start` below `top` and everything below it, sorted by name, but enters no directory in `emptied`. `shown`
/// stands for `top` in errors.
pub(super) fn walk(
    top: &OwnedFd,
    start: &Path,
    emptied: &[&str],
    shown: &Path,
    mut visit: impl FnMut(&Path, &Entry) -> io::Result<()>,
) -> Result<(), ImageError> {
    let mut pending = vec![start.to_owned()];
    while let Some(relative) = pending.pop() {
        let failed = || ImageError::io("pack", shown.join(&relative));
        let Some(entry) = Entry::open(top, &relative).map_err(failed())? else { continue };
        visit(&relative, &entry).map_err(failed())?;
        if entry.meta.is_dir() && !emptied.iter().any(|path| relative == Path::new(path)) {
            let mut children = Vec::new();
            for child in fs::read_dir(&entry.path).map_err(failed())? {
                children.push(relative.join(child.map_err(failed())?.file_name()));
            }
            children.sort();
            pending.extend(children.into_iter().rev());
        }
    }
    Ok(())
}

/// An open file of the tree.
pub(super) struct Entry {
    fd: OwnedFd,
    /// Path of the descriptor in `/proc`, which no rename can redirect to another file.
    path: PathBuf,
    pub(super) meta: fs::Metadata,
}

impl Entry {
    /// Returns `None` if the file no longer exists.
    pub(super) fn open(top: &OwnedFd, relative: &Path) -> io::Result<Option<Self>> {
        let name = if relative.as_os_str().is_empty() { Path::new(".") } else { relative };
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = loop {
            match openat2(top, name, flags, Mode::empty(), ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS) {
                Ok(fd) => break fd,
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(None),
                Err(Errno::AGAIN | Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        };
        let path = PathBuf::from(format!("/proc/self/fd/{}", fd.as_raw_fd()));
        let meta = fs::metadata(&path)?;
        Ok(Some(Self { fd, path, meta }))
    }

    pub(super) fn is_whiteout(&self) -> bool {
        self.meta.file_type().is_char_device() && self.meta.rdev() == 0
    }

    pub(super) fn is_opaque(&self) -> bool {
        let mut value = [0; 1];
        rustix::fs::getxattr(&self.path, crate::unpack::opaque_attribute(), &mut value[..]) == Ok(1) && value == *b"y"
    }

    fn modified(&self) -> Timespec {
        Timespec { tv_sec: self.meta.mtime(), tv_nsec: self.meta.mtime_nsec() }
    }
}

struct Packer<W: Write> {
    tar: Writer<W>,
    /// Name of the first member of each file that has several names, by device and inode.
    first_names: BTreeMap<(u64, u64), Vec<u8>>,
    /// Total size of the regular files.
    size_bytes: u64,
    first_id: u32,
}

impl<W: Write> Packer<W> {
    fn new(output: W) -> Self {
        Self { tar: Writer::new(output), first_names: BTreeMap::new(), size_bytes: 0, first_id: 0 }
    }

    fn append(&mut self, name: &Path, entry: &Entry) -> io::Result<()> {
        let Some(kind) = Member::kind_of(entry.meta.mode()) else { return Ok(()) };
        let meta = &entry.meta;
        let mut member = Member {
            mode: meta.mode() & 0o7777,
            uid: meta.uid().saturating_sub(self.first_id),
            gid: meta.gid().saturating_sub(self.first_id),
            modified: entry.modified(),
            ..Member::new(kind, name.as_os_str().as_bytes().to_vec())
        };
        if !meta.is_dir() && meta.nlink() > 1 {
            let first = self.first_names.entry((meta.dev(), meta.ino())).or_insert_with(|| member.name.clone());
            if *first != member.name {
                member.kind = EntryType::Link;
                member.target.clone_from(first);
            }
        }
        // dockerd applies a link's attributes to the file again, and its change of owner would clear capabilities.
        if !meta.is_symlink() {
            member.xattrs = xattrs(&entry.path)?;
        }
        match member.kind {
            EntryType::Regular => {
                member.size = meta.len();
                self.size_bytes = self.size_bytes.saturating_add(member.size);
                return self.tar.append(&member, File::open(&entry.path)?);
            }
            EntryType::Directory if !member.name.ends_with(b"/") => member.name.push(b'/'),
            EntryType::Symlink => member.target = rustix::fs::readlinkat(&entry.fd, c"", Vec::new())?.into_bytes(),
            EntryType::Char | EntryType::Block => member.device = meta.rdev(),
            _ => {}
        }
        self.tar.append(&member, io::empty())
    }

    /// Appends an empty file whose name tells that `entry` hides files of lower layers.
    fn append_marker(&mut self, name: &Path, entry: &Entry) -> io::Result<()> {
        let marker = Member::new(EntryType::Regular, name.as_os_str().as_bytes().to_vec());
        self.tar.append(&Member { modified: entry.modified(), ..marker }, io::empty())
    }
}

/// Returns whether a part of this file or directory is in a lower layer. With `metacopy`, overlayfs only copies a
/// file's attributes; with `redirect_dir`, it renames a directory without its content.
pub fn is_incomplete(path: &Path) -> bool {
    let has = |name| rustix::fs::getxattr_query(path, name).is_ok();
    has("trusted.overlay.metacopy") || has("trusted.overlay.redirect")
}
