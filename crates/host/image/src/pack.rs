//! Conversion of a directory to a tar, of a layer or of a container's files: the opposite of `unpack`.

use std::fs::{self, File};
use std::io::{self, Cursor, Read, Write};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

use super::ImageError;

const BLOCK_BYTES: usize = 512;

/// Returns a tar with one executable file, owned by root. The same content has the same bytes on every host.
pub(super) fn single_file(name: &str, path: &Path) -> Result<impl Read + Send + 'static, ImageError> {
    let file = File::open(path).map_err(ImageError::io("open", path))?;
    let size = file.metadata().map_err(ImageError::io("read", path))?.len();
    let mut header = tar::Header::new_ustar();
    header.set_path(name).map_err(ImageError::io("name", path))?;
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o755);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(size);
    header.set_cksum();
    let padding = (BLOCK_BYTES - usize::try_from(size % 512).unwrap_or(0)) % BLOCK_BYTES;
    let end = vec![0; padding + 2 * BLOCK_BYTES];
    Ok(Cursor::new(header.as_bytes().to_vec()).chain(file.take(size)).chain(Cursor::new(end)))
}

/// Writes an overlay's upper directory as a layer, with whiteouts for deleted files. Sorted, so that the same tree
/// always has the same tar. Returns the size of its regular files.
///
/// The container may be running and changing the tree. So every entry is opened once, below the root and without
/// following symlinks, and everything is read through that descriptor. A directory that is replaced by a symlink cannot
/// lead elsewhere.
pub(super) fn upper_dir(root: &Path, output: impl Write) -> Result<u64, ImageError> {
    let mut size_bytes = 0;
    let top = open_directory(root)?;
    let mut builder = tar::Builder::new(output);
    let mut links = Links::new();
    walk(&top, Path::new(""), root, |relative, entry| match relative.as_os_str().is_empty() {
        true => Ok(()),
        false => {
            if entry.meta.is_file() && !links.contains_key(&(entry.meta.dev(), entry.meta.ino())) {
                size_bytes += entry.meta.len();
            }
            append(&mut builder, relative, entry, &mut links)
        }
    })?;
    builder.finish().map_err(ImageError::io("pack", root))?;
    Ok(size_bytes)
}

/// Writes `start` below `top`, with everything below it, as a tar in which it is called `name`. An empty `start` is
/// `top` itself, and an empty `name` leaves out its own entry. It may be used while the tree changes.
pub fn tree(top: &OwnedFd, start: &Path, name: &Path, output: impl Write) -> Result<(), ImageError> {
    let mut builder = tar::Builder::new(output);
    // The docker command expects such names when it copies the root.
    builder.preserve_absolute(true);
    let mut links = Links::new();
    walk(top, start, name, |relative, entry| {
        let below = relative.strip_prefix(start).unwrap_or(relative);
        let shown = if below.as_os_str().is_empty() { name.to_owned() } else { name.join(below) };
        match shown.as_os_str().is_empty() || shown == Path::new("/") {
            true => Ok(()),
            false => append(&mut builder, &shown, entry, &mut links),
        }
    })?;
    builder.finish().map_err(ImageError::io("pack", name))
}

pub(super) fn open_directory(path: &Path) -> Result<OwnedFd, ImageError> {
    let opened = rustix::fs::open(path, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty());
    opened.map_err(|error| ImageError::io("open", path)(error.into()))
}

/// Visits `start` below `top` and everything below it, sorted by name. `shown` stands for `top` in errors.
pub(super) fn walk(
    top: &OwnedFd,
    start: &Path,
    shown: &Path,
    mut visit: impl FnMut(&Path, &Entry) -> io::Result<()>,
) -> Result<(), ImageError> {
    let mut pending = vec![start.to_owned()];
    while let Some(relative) = pending.pop() {
        let failed = || ImageError::io("pack", shown.join(&relative));
        let Some(entry) = Entry::open(top, &relative).map_err(failed())? else { continue };
        visit(&relative, &entry).map_err(failed())?;
        if entry.meta.is_dir() {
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

type Links = std::collections::BTreeMap<(u64, u64), PathBuf>;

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

    pub(super) fn is_opaque(&self) -> bool {
        is_opaque(&self.path)
    }

    fn link_target(&self) -> io::Result<PathBuf> {
        let target = rustix::fs::readlinkat(&self.fd, c"", Vec::new())?;
        Ok(std::ffi::OsStr::from_bytes(target.as_bytes()).into())
    }
}

fn append(builder: &mut tar::Builder<impl Write>, relative: &Path, entry: &Entry, links: &mut Links) -> io::Result<()> {
    let meta = &entry.meta;
    let kind = meta.file_type();
    if kind.is_socket() {
        return Ok(());
    }
    if kind.is_char_device() && meta.rdev() == 0 {
        let mut name = std::ffi::OsString::from(".wh.");
        name.push(relative.file_name().unwrap_or_default());
        return append_empty(builder, &relative.with_file_name(name), meta);
    }
    let mut header = tar::Header::new_gnu();
    header.set_metadata(meta);
    header.set_mode(meta.mode() & 0o7777);
    header.set_size(0);
    header.set_username("")?;
    header.set_groupname("")?;
    if kind.is_symlink() {
        header.set_entry_type(tar::EntryType::Symlink);
        return builder.append_link(&mut header, relative, entry.link_target()?);
    }
    if !kind.is_dir() && meta.nlink() > 1 {
        if let Some(first) = links.get(&(meta.dev(), meta.ino())) {
            header.set_entry_type(tar::EntryType::Link);
            return builder.append_link(&mut header, relative, first);
        }
        links.insert((meta.dev(), meta.ino()), relative.to_owned());
    }
    if (kind.is_file() || kind.is_dir()) && is_incomplete(&entry.path) {
        return Err(io::Error::other("its content is in the layers below: copy it in a new container and commit that"));
    }
    append_xattrs(builder, &entry.path)?;
    if kind.is_dir() {
        header.set_entry_type(tar::EntryType::Directory);
        builder.append_data(&mut header, directory_name(relative), io::empty())?;
        if is_opaque(&entry.path) {
            append_empty(builder, &relative.join(".wh..wh..opq"), meta)?;
        }
        return Ok(());
    }
    if kind.is_file() {
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(meta.len());
        // A file that is being written may change its size, but the header already has one.
        let data = File::open(&entry.path)?.take(meta.len()).chain(io::repeat(0)).take(meta.len());
        return builder.append_data(&mut header, relative, data);
    }
    header.set_entry_type(if kind.is_fifo() {
        tar::EntryType::Fifo
    } else if kind.is_block_device() {
        tar::EntryType::Block
    } else {
        tar::EntryType::Char
    });
    header.set_device_major(rustix::fs::major(meta.rdev()))?;
    header.set_device_minor(rustix::fs::minor(meta.rdev()))?;
    builder.append_data(&mut header, relative, io::empty())
}

fn directory_name(relative: &Path) -> PathBuf {
    let mut name = relative.as_os_str().to_owned();
    name.push("/");
    name.into()
}

fn append_empty(builder: &mut tar::Builder<impl Write>, name: &Path, meta: &fs::Metadata) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(0);
    header.set_mtime(u64::try_from(meta.mtime()).unwrap_or(0));
    builder.append_data(&mut header, name, io::empty())
}

fn is_opaque(path: &Path) -> bool {
    let mut value = [0; 1];
    matches!(rustix::fs::getxattr(path, "trusted.overlay.opaque", &mut value[..]), Ok(1)) && value[0] == b'y'
}

/// Returns whether a part of this file or directory is in a lower layer. With `metacopy`, overlayfs only copies a
/// file's attributes; with `redirect_dir`, it renames a directory without its content.
pub fn is_incomplete(path: &Path) -> bool {
    let has = |name| rustix::fs::getxattr(path, name, &mut [0_u8; 0][..]).is_ok();
    has("trusted.overlay.metacopy") || has("trusted.overlay.redirect")
}

fn append_xattrs(builder: &mut tar::Builder<impl Write>, path: &Path) -> io::Result<()> {
    let records: Vec<_> =
        xattrs(path)?.into_iter().map(|(key, value)| (format!("SCHILY.xattr.{key}"), value)).collect();
    if records.is_empty() {
        return Ok(());
    }
    builder.append_pax_extensions(records.iter().map(|(key, value)| (key.as_str(), value.as_slice())))
}

/// Same as moby: security labels of the host and overlayfs's own xattrs do not belong to an image.
pub fn is_image_xattr(name: &str) -> bool {
    name == "security.capability" || name.starts_with("user.") && !name.starts_with("user.overlay.")
}

/// Returns the extended attributes that belong to an image. Follows a link.
pub fn xattrs(path: &Path) -> io::Result<Vec<(String, Vec<u8>)>> {
    // An empty buffer asks for the size. Most files have no xattrs.
    let Ok(size @ 1..) = rustix::fs::listxattr(path, &mut [0_u8; 0]) else { return Ok(Vec::new()) };
    let mut names = vec![0; size];
    let length = rustix::fs::listxattr(path, &mut names[..]).unwrap_or(0);
    let read = |name: &str| {
        let mut value = vec![0; 65536];
        let length = rustix::fs::getxattr(path, name, &mut value[..])?;
        Ok((name.to_owned(), value[..length].to_vec()))
    };
    names[..length]
        .split(|&b| b == 0)
        .flat_map(std::str::from_utf8)
        .filter(|name| is_image_xattr(name))
        .map(read)
        .collect()
}
