//! Conversion of a layer's tar to a directory that overlayfs can stack, and of any tar to files in a container.
//!
//! The tar is not trusted: the kernel resolves every path inside the layer's root (`openat2` with `RESOLVE_IN_ROOT`).
//! So neither `..`, nor an absolute name, nor a symlink from an earlier entry can lead outside. The last component is
//! never followed. Whiteouts (`.wh.name`, `.wh..wh..opq`) become overlayfs's own marks: a character device 0/0 and the
//! xattr `trusted.overlay.opaque`.

mod pax;
#[cfg(test)]
mod properties;

use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, FileType, Gid, Mode, OFlags, ResolveFlags, Timespec, Timestamps, Uid, XattrFlags, chmodat, chownat,
    linkat, lsetxattr, makedev, mkdirat, mknodat, openat, openat2, statat, symlinkat, unlinkat, utimensat,
};
use rustix::io::Errno;
use tar::EntryType;

use self::pax::{PaxReader, Record, Records};
use super::ImageError;
use super::compress::decompress_archive;

const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &[u8] = b".wh..wh..opq";
/// Internal files of aufs, which are ignored.
const WHITEOUT_META: &[u8] = b".wh..wh.";
const XATTR_RECORD: &str = "SCHILY.xattr.";
/// xattrs of overlayfs itself. An image must not set them, because a redirect could name any directory below.
const RESERVED_XATTRS: [&str; 2] = ["trusted.overlay.", "user.overlay."];
const DIRECTORY_MODE: Mode = Mode::from_raw_mode(0o755);
const COPY_BUFFER_BYTES: usize = 128 * 1024;

/// Unpacks `tar` into the existing directory `root`, and returns the size of all regular files.
pub(super) fn unpack(tar: impl Read, root: &Path) -> Result<u64, ImageError> {
    let root = rustix::fs::open(root, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
        .map_err(|error| ImageError::Layer(format!("cannot open {}: {error}", root.display())))?;
    unpack_entries(tar, root, None)
}

/// How files are unpacked into a tree that exists.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    /// Directory below the root. Links on the way are followed inside the root.
    pub directory: PathBuf,
    /// Refuse to replace a directory by something else, and the other way round.
    pub keeps_directories: bool,
    /// User and group for all files, instead of those in the tar.
    pub owner: Option<(u32, u32)>,
}

/// Unpacks a tar, which may be compressed, into a directory below `root`.
pub fn files(tar: impl Read + Send, root: OwnedFd, placement: Placement) -> Result<(), ImageError> {
    unpack_entries(decompress_archive(tar).map_err(broken)?, root, Some(placement)).map(drop)
}

/// `placement` is `None` for a layer.
fn unpack_entries(tar: impl Read, root: OwnedFd, placement: Option<Placement>) -> Result<u64, ImageError> {
    let tar = PaxReader::new(tar);
    let mut unpacker = Unpacker {
        root,
        placement,
        parent: None,
        directories: Vec::new(),
        size_bytes: 0,
        buffer: vec![0; COPY_BUFFER_BYTES],
        records: tar.records(),
    };
    let mut archive = tar::Archive::new(tar);
    for entry in archive.entries().map_err(broken)? {
        unpacker.entry(entry.map_err(broken)?)?;
    }
    unpacker.finish()?;
    Ok(unpacker.size_bytes)
}

/// Converts an error for a tar that is truncated or invalid.
fn broken(error: io::Error) -> ImageError {
    if error.kind() == io::ErrorKind::UnexpectedEof
        || error.to_string().contains("failed to read entire block")
        || error.to_string().contains("unexpected EOF")
    {
        ImageError::Layer("unexpected EOF: the layer's tar is truncated".to_owned())
    } else {
        ImageError::Layer(format!("the layer's tar cannot be read: {error}"))
    }
}

struct Unpacker {
    root: OwnedFd,
    placement: Option<Placement>,
    /// Directory of the previous entry. Most archives are sorted, so most entries need no lookup.
    parent: Option<(Vec<u8>, OwnedFd)>,
    /// The times of directories are set last, because creating files in them changes these.
    directories: Vec<(Vec<u8>, Timestamps)>,
    size_bytes: u64,
    buffer: Vec<u8>,
    /// Extended attributes that the tar crate cannot parse.
    records: Records,
}

/// Attributes of an entry, without its type.
struct Attributes {
    uid: u32,
    gid: u32,
    mode: Mode,
    times: Timestamps,
    xattrs: Vec<(String, Vec<u8>)>,
}

impl Unpacker {
    fn entry(&mut self, mut entry: tar::Entry<'_, impl Read>) -> Result<(), ImageError> {
        let kind = entry.header().entry_type();
        if matches!(kind, EntryType::XGlobalHeader | EntryType::XHeader) {
            return Ok(());
        }
        let raw_name = entry.path_bytes().into_owned();
        let components = components(&raw_name).ok_or_else(|| {
            ImageError::Layer(format!("invalid tar entry: {:?} is outside of the layer", lossy(&raw_name)))
        })?;
        let mut attributes = attributes(&mut entry, self.records.take())?;
        if let Some((uid, gid)) = self.placement.as_ref().and_then(|placement| placement.owner) {
            (attributes.uid, attributes.gid) = (uid, gid);
        }
        let Some((name, parents)) = components.split_last() else {
            // `./`
            return if self.placement.is_some() { Ok(()) } else { self.root_directory(kind, &attributes) };
        };
        let parent_path = self.path(parents);
        let in_context = |error: Errno| {
            ImageError::Layer(format!("cannot unpack {:?}: {}", lossy(&raw_name), io::Error::from(error)))
        };
        let parent = self.parent(&parent_path).map_err(in_context)?;

        let outcome = if self.placement.is_none() && name.starts_with(WHITEOUT) {
            whiteout(parent.as_fd(), name)
        } else {
            let is_directory = kind.is_dir() || (kind.is_file() && raw_name.ends_with(b"/"));
            self.make_way(parent.as_fd(), name, is_directory)
                .and_then(|covered| {
                    if is_directory {
                        self.directory(parent.as_fd(), name, &covered)
                    } else {
                        self.other(parent.as_fd(), name, kind, &mut entry, &raw_name)
                    }
                })
                .and_then(|made| {
                    if made == Made::Whole {
                        set_attributes(parent.as_fd(), name, kind.is_symlink(), &attributes)?;
                        if is_directory {
                            self.directories.push((self.path(&components), attributes.times.clone()));
                        }
                    }
                    Ok(())
                })
        };
        self.parent = Some((parent_path, parent));
        match outcome {
            Ok(()) => Ok(()),
            Err(Failure::System(error)) => Err(in_context(error)),
            Err(Failure::Tar(error)) => Err(broken(error)),
            Err(Failure::Refused(text)) => Err(ImageError::Layer(text)),
        }
    }

    /// Path below the root of an entry with these components.
    fn path(&self, components: &[&[u8]]) -> Vec<u8> {
        let directory = self.placement.as_ref().map_or(&b""[..], |p| p.directory.as_os_str().as_bytes());
        let parts: Vec<&[u8]> = directory.split(|&b| b == b'/').chain(components.iter().copied()).collect();
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(&b'/')
    }

    fn root_directory(&mut self, kind: EntryType, attributes: &Attributes) -> Result<(), ImageError> {
        if !kind.is_dir() {
            return Err(ImageError::Layer("invalid tar entry: the root of the layer is not a directory".to_owned()));
        }
        let at = openat(&self.root, c".", OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
            .and_then(|fd| {
                rustix::fs::fchown(&fd, Some(Uid::from_raw(attributes.uid)), Some(Gid::from_raw(attributes.gid)))?;
                rustix::fs::fchmod(&fd, attributes.mode)
            });
        at.map_err(|error| ImageError::Layer(format!("cannot set up the layer's root: {error}")))?;
        self.directories.push((Vec::new(), attributes.times.clone()));
        Ok(())
    }

    /// Returns the directory at `path` inside the root. Creates it if the archive does not have it.
    fn parent(&mut self, path: &[u8]) -> Result<OwnedFd, Errno> {
        if let Some((cached, fd)) = self.parent.take()
            && cached == path
        {
            return Ok(fd);
        }
        match self.resolve(path) {
            Err(Errno::NOENT) => {}
            found => return found,
        }
        let mut end = 0;
        while end < path.len() {
            end = path[end + 1..].iter().position(|&b| b == b'/').map_or(path.len(), |at| end + 1 + at);
            let (above, name) = match path[..end].iter().rposition(|&b| b == b'/') {
                Some(at) => (&path[..at], &path[at + 1..end]),
                None => (&b""[..], &path[..end]),
            };
            match mkdirat(self.resolve(above)?, name, DIRECTORY_MODE) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(error),
            }
        }
        self.resolve(path)
    }

    fn resolve(&self, path: &[u8]) -> Result<OwnedFd, Errno> {
        let path = if path.is_empty() { b"." } else { path };
        loop {
            let opened = openat2(
                &self.root,
                path,
                OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC,
                Mode::empty(),
                ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS,
            );
            match opened {
                // The kernel could not exclude a concurrent rename, and must be asked again.
                Err(Errno::AGAIN | Errno::INTR) => {}
                done => return done,
            }
        }
    }

    /// Removes what an earlier entry has created at this name, unless both are directories.
    fn make_way(&self, parent: BorrowedFd<'_>, name: &[u8], is_directory: bool) -> Result<Covered, Failure> {
        let there = match statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => return Ok(Covered::Nothing),
            found => found?,
        };
        let kind = FileType::from_raw_mode(there.st_mode);
        let was_directory = kind == FileType::Directory;
        if was_directory != is_directory && self.placement.as_ref().is_some_and(|p| p.keeps_directories) {
            let (was, is) = if is_directory { ("non-directory", "directory") } else { ("directory", "non-directory") };
            return Err(Failure::Refused(format!("cannot overwrite {was} with {is} {:?}", lossy(name))));
        }
        if was_directory {
            if is_directory {
                return Ok(Covered::Directory);
            }
            remove_tree(parent, name)?;
            return Ok(Covered::Other);
        }
        unlinkat(parent, name, AtFlags::empty())?;
        Ok(if kind == FileType::CharacterDevice && there.st_rdev == 0 { Covered::Whiteout } else { Covered::Other })
    }

    fn directory(&self, parent: BorrowedFd<'_>, name: &[u8], covered: &Covered) -> Result<Made, Failure> {
        if *covered != Covered::Directory {
            mkdirat(parent, name, DIRECTORY_MODE)?;
        }
        if *covered == Covered::Whiteout {
            // The directory was removed and is created again, so nothing from lower layers may be visible.
            set_xattr(parent, name, "trusted.overlay.opaque", b"y")?;
        }
        Ok(Made::Whole)
    }

    fn other(
        &mut self,
        parent: BorrowedFd<'_>,
        name: &[u8],
        kind: EntryType,
        entry: &mut tar::Entry<'_, impl Read>,
        raw_name: &[u8],
    ) -> Result<Made, Failure> {
        match kind {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                let file = openat(
                    parent,
                    name,
                    OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC,
                    Mode::from_raw_mode(0o600),
                )?;
                let written = copy(entry, &mut std::fs::File::from(file), &mut self.buffer)?;
                if written != entry.size() {
                    return Err(Failure::Tar(io::ErrorKind::UnexpectedEof.into()));
                }
                self.size_bytes += written;
            }
            EntryType::Symlink => {
                let target = entry.link_name_bytes().unwrap_or_default();
                symlinkat(&*target, parent, name)?;
            }
            EntryType::Link => {
                let target = entry.link_name_bytes().unwrap_or_default().into_owned();
                self.hard_link(parent, name, &target, raw_name)?;
                return Ok(Made::Link);
            }
            EntryType::Char | EntryType::Block | EntryType::Fifo => {
                let header = entry.header();
                let (file_type, device) = match kind {
                    EntryType::Fifo => (FileType::Fifo, 0),
                    _ => {
                        let number = |n: io::Result<Option<u32>>| n.ok().flatten().unwrap_or(0);
                        let device = makedev(number(header.device_major()), number(header.device_minor()));
                        let char_device = kind == EntryType::Char;
                        (if char_device { FileType::CharacterDevice } else { FileType::BlockDevice }, device)
                    }
                };
                mknodat(parent, name, file_type, Mode::from_raw_mode(0o600), device)?;
            }
            other => {
                tracing::debug!(kind = ?other, name = %lossy(raw_name), "ignoring a tar entry of an unknown type");
                return Ok(Made::Nothing);
            }
        }
        Ok(Made::Whole)
    }

    fn hard_link(&self, parent: BorrowedFd<'_>, name: &[u8], target: &[u8], raw_name: &[u8]) -> Result<(), Failure> {
        let refused = |why: &str| {
            Failure::Refused(format!("invalid hardlink {:?} -> {:?}: {why}", lossy(raw_name), lossy(target)))
        };
        let components = components(target).ok_or_else(|| refused("the target is outside of the layer"))?;
        let (target_name, above) = components.split_last().ok_or_else(|| refused("the target is the layer's root"))?;
        let missing = |error| match error {
            Errno::NOENT => refused("the layer has no such file"),
            error => Failure::System(error),
        };
        let above = self.resolve(&self.path(above)).map_err(missing)?;
        linkat(&above, *target_name, parent, name, AtFlags::empty()).map_err(missing)
    }

    fn finish(&self) -> Result<(), ImageError> {
        for (path, times) in self.directories.iter().rev() {
            // A directory that a later entry has replaced needs no times.
            let Ok(directory) = self.resolve(path) else { continue };
            let reopened =
                openat(&directory, c".", OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty());
            reopened
                .and_then(|fd| rustix::fs::futimens(&fd, times))
                .map_err(|error| ImageError::Layer(format!("cannot set the times of {:?}: {error}", lossy(path))))?;
        }
        Ok(())
    }
}

/// What was at an entry's name before.
#[derive(PartialEq, Eq)]
enum Covered {
    Nothing,
    Directory,
    Whiteout,
    Other,
}

#[derive(PartialEq, Eq)]
enum Made {
    /// A new inode, which gets the entry's attributes.
    Whole,
    /// Another name of an inode that already has its attributes.
    Link,
    Nothing,
}

enum Failure {
    System(Errno),
    Tar(io::Error),
    Refused(String),
}

impl From<Errno> for Failure {
    fn from(error: Errno) -> Self {
        Self::System(error)
    }
}

/// Splits a name into its components without `.` and `..`. Returns `None` if the name leads above the root. Ignores a
/// leading slash, as Docker does.
fn components(name: &[u8]) -> Option<Vec<&[u8]>> {
    let mut components = Vec::new();
    for component in name.split(|&b| b == b'/') {
        match component {
            b"" | b"." => {}
            b".." => {
                components.pop()?;
            }
            component if component.contains(&0) => return None,
            component => components.push(component),
        }
    }
    Some(components)
}

/// `records` are extended attributes that [`PaxReader`] has taken out of the entry.
fn attributes(entry: &mut tar::Entry<'_, impl Read>, records: Vec<Record>) -> Result<Attributes, ImageError> {
    let mut xattrs: Vec<_> = records.into_iter().filter_map(|(key, value)| xattr(&key, value)).collect();
    let mut fine_mtime = None;
    if let Some(extensions) = entry.pax_extensions().map_err(broken)? {
        for extension in extensions {
            let extension = extension.map_err(broken)?;
            let Ok(key) = extension.key() else { continue };
            if key == "mtime" {
                fine_mtime = extension.value().ok().and_then(parse_time);
            }
            xattrs.extend(xattr(key, extension.value_bytes().to_vec()));
        }
    }
    let header = entry.header();
    let id = |id: io::Result<u64>| u32::try_from(id.unwrap_or(0)).unwrap_or(0);
    let coarse = Timespec { tv_sec: header.mtime().ok().and_then(|t| i64::try_from(t).ok()).unwrap_or(0), tv_nsec: 0 };
    let mtime = fine_mtime.unwrap_or(coarse);
    Ok(Attributes {
        uid: id(header.uid()),
        gid: id(header.gid()),
        mode: Mode::from_raw_mode(header.mode().unwrap_or(0o644) & 0o7777),
        times: Timestamps { last_access: mtime, last_modification: mtime },
        xattrs,
    })
}

/// Converts a PAX record to an extended attribute, if it is one.
fn xattr(key: &str, value: Vec<u8>) -> Option<(String, Vec<u8>)> {
    let name = key.strip_prefix(XATTR_RECORD)?;
    let is_reserved = RESERVED_XATTRS.iter().any(|reserved| name.starts_with(reserved));
    (!is_reserved).then(|| (name.to_owned(), value))
}

/// Parses a PAX time: decimal seconds with a fraction.
fn parse_time(text: &str) -> Option<Timespec> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let mut tv_sec: i64 = seconds.parse().ok()?;
    let digits: String = fraction.chars().chain("000000000".chars()).take(9).collect();
    let mut tv_nsec: i64 = digits.parse().ok()?;
    if seconds.starts_with('-') && tv_nsec > 0 {
        tv_sec -= 1;
        tv_nsec = 1_000_000_000 - tv_nsec;
    }
    Some(Timespec { tv_sec, tv_nsec: tv_nsec as _ })
}

/// Sets the owner first, because changing it clears set-id bits and file capabilities.
fn set_attributes(
    parent: BorrowedFd<'_>,
    name: &[u8],
    is_symlink: bool,
    attributes: &Attributes,
) -> Result<(), Failure> {
    let owner = (Some(Uid::from_raw(attributes.uid)), Some(Gid::from_raw(attributes.gid)));
    chownat(parent, name, owner.0, owner.1, AtFlags::SYMLINK_NOFOLLOW)?;
    for (key, value) in &attributes.xattrs {
        set_xattr(parent, name, key, value)?;
    }
    if !is_symlink {
        // The lines above exclude symlinks, and nobody else writes to this directory.
        chmodat(parent, name, attributes.mode, AtFlags::empty())?;
    }
    utimensat(parent, name, &attributes.times, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(())
}

fn set_xattr(parent: BorrowedFd<'_>, name: &[u8], key: &str, value: &[u8]) -> Result<(), Failure> {
    // `lsetxattrat` needs Linux 6.13. The path of the directory's descriptor has the same effect.
    let mut path = format!("/proc/self/fd/{}/", parent.as_raw_fd()).into_bytes();
    path.extend_from_slice(name);
    match lsetxattr(&*path, key, value, XattrFlags::empty()) {
        // Attributes that the file system does not support are ignored, as in moby. Symlinks and devices cannot have
        // user.* attributes.
        Err(Errno::NOTSUP | Errno::PERM) if !key.starts_with("trusted.overlay.") => {
            tracing::debug!(key, name = %lossy(name), "ignoring an unsupported xattr");
            Ok(())
        }
        done => Ok(done?),
    }
}

fn whiteout(parent: BorrowedFd<'_>, name: &[u8]) -> Result<(), Failure> {
    if name == OPAQUE {
        let mut path = format!("/proc/self/fd/{}", parent.as_raw_fd()).into_bytes();
        path.extend_from_slice(b"/.");
        rustix::fs::setxattr(&*path, "trusted.overlay.opaque", b"y", XattrFlags::empty())?;
        return Ok(());
    }
    if name.starts_with(WHITEOUT_META) {
        return Ok(());
    }
    let hidden = &name[WHITEOUT.len()..];
    if matches!(hidden, b"" | b"." | b"..") {
        return Err(Failure::Refused(format!("invalid tar entry: whiteout {:?} hides nothing", lossy(name))));
    }
    match statat(parent, hidden, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => Ok(mknodat(parent, hidden, FileType::CharacterDevice, Mode::empty(), 0)?),
        // The same layer removes the lower directory and creates a new one.
        Ok(there) if FileType::from_raw_mode(there.st_mode) == FileType::Directory => {
            set_xattr(parent, hidden, "trusted.overlay.opaque", b"y")
        }
        Ok(_) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Removes a directory that an entry of another type replaces.
fn remove_tree(parent: BorrowedFd<'_>, name: &[u8]) -> Result<(), Failure> {
    let mut path = format!("/proc/self/fd/{}/", parent.as_raw_fd()).into_bytes();
    path.extend_from_slice(name);
    // std walks the tree by descriptors, and follows no symlinks.
    std::fs::remove_dir_all(Path::new(OsStr::from_bytes(&path))).map_err(Failure::Tar)
}

fn copy(from: &mut impl Read, to: &mut std::fs::File, buffer: &mut [u8]) -> Result<u64, Failure> {
    let mut total = 0;
    loop {
        let n = match from.read(buffer) {
            Ok(0) => return Ok(total),
            Ok(n) => n,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(Failure::Tar(error)),
        };
        io::Write::write_all(to, &buffer[..n])
            .map_err(|error| Failure::System(Errno::from_io_error(&error).unwrap_or(Errno::IO)))?;
        total += n as u64;
    }
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests;
