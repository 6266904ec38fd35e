//! Conversion of a layer's tar to a directory that overlayfs can stack, and of any tar to files in a container.
//!
//! The tar is not trusted: the kernel resolves every path inside the layer's root (`openat2` with `RESOLVE_IN_ROOT`).
//! So neither `..`, nor an absolute name, nor a symlink from an earlier entry can lead outside. The last component is
//! never followed. Whiteouts (`.wh.name`, `.wh..wh..opq`) become overlayfs's own marks: a character device 0/0 and the
//! xattr of [`opaque_attribute`].

#[cfg(test)]
mod properties;

use std::cell::OnceCell;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, FileType, Gid, Mode, OFlags, ResolveFlags, Timestamps, Uid, XattrFlags, chmodat, chownat, linkat,
    lsetxattr, mkdirat, mknodat, openat, openat2, statat, symlinkat, unlinkat, utimensat,
};
use rustix::io::Errno;
use skep_os::machine::is_in_user_namespace;
use skep_tarball::{DEFAULT_ACL, ExtractError, Member, Reader, is_of_overlayfs};
use tar::EntryType;

use super::ImageError;
use super::compress::decompress_archive;

const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &[u8] = b".wh..wh..opq";
/// Internal files of aufs, which are ignored.
const WHITEOUT_META: &[u8] = b".wh..wh.";
const DIRECTORY_MODE: Mode = Mode::from_raw_mode(0o755);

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
    /// The id that the files of root show, in a container with a user namespace.
    pub first_id: u32,
    /// Finds the files that must not be replaced. It is called at most once, and only if a file is in the way.
    pub find_open_files: Option<fn() -> OpenFiles>,
}

/// The names of programs, by the device and inode of a file that they write to.
type OpenFiles = HashMap<(u64, u64), String>;

/// Unpacks a tar, which may be compressed, into a directory below `root`.
pub fn files(tar: impl Read + Send, root: OwnedFd, placement: Placement) -> Result<(), ImageError> {
    unpack_entries(decompress_archive(tar).map_err(broken)?, root, Some(placement)).map(drop)
}

/// `placement` is `None` for a layer.
fn unpack_entries(tar: impl Read, root: OwnedFd, placement: Option<Placement>) -> Result<u64, ImageError> {
    let mut tar = Reader::new(tar);
    let mut unpacker = Unpacker {
        root,
        placement,
        open_files: OnceCell::new(),
        parent: None,
        directories: Vec::new(),
        kept_bytes: 0,
        size_bytes: 0,
    };
    while let Some(member) = tar.next_member().map_err(broken)? {
        unpacker.member(member, &mut tar)?;
    }
    unpacker.finish()?;
    Ok(unpacker.size_bytes)
}

/// Converts an error for a tar that is truncated or invalid.
fn broken(error: io::Error) -> ImageError {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        ImageError::Layer("unexpected EOF: the layer's tar is truncated".to_owned())
    } else {
        ImageError::Layer(format!("the layer's tar cannot be read: {error}"))
    }
}

struct Unpacker {
    root: OwnedFd,
    placement: Option<Placement>,
    open_files: OnceCell<OpenFiles>,
    /// Directory of the previous entry. Most archives are sorted, so most entries need no lookup.
    parent: Option<(Vec<u8>, OwnedFd)>,
    directories: Vec<Unfinished>,
    /// The memory that `directories` take.
    kept_bytes: usize,
    size_bytes: u64,
}

/// Attributes of a directory that are set last: new files in it would change its times and inherit its default ACL.
struct Unfinished {
    path: Vec<u8>,
    times: Timestamps,
    default_acl: Option<Vec<u8>>,
}

impl Unpacker {
    fn first_id(&self) -> Option<u32> {
        self.placement.as_ref().map(|placement| placement.first_id).filter(|first| *first != 0)
    }

    fn keep(&mut self, directory: Unfinished) -> Result<(), ImageError> {
        /// Enough for a million directories.
        const MAX_KEPT_MIB: usize = 256;
        self.kept_bytes +=
            size_of::<Unfinished>() + directory.path.len() + directory.default_acl.as_ref().map_or(0, Vec::len);
        if self.kept_bytes > MAX_KEPT_MIB << 20 {
            let text = format!("the names and attributes of its directories take more than {MAX_KEPT_MIB} MiB");
            return Err(ImageError::Layer(text));
        }
        self.directories.push(directory);
        Ok(())
    }

    fn member(&mut self, mut member: Member, tar: &mut Reader<impl Read>) -> Result<(), ImageError> {
        if let Some(owner) = self.placement.as_ref().and_then(|placement| placement.owner) {
            (member.uid, member.gid) = owner;
        }
        if let Some(first) = self.first_id() {
            // A laptop's user may have an id that the namespace lacks.
            [member.uid, member.gid] =
                [member.uid, member.gid].map(|id| if id < u16::MAX.into() { first + id } else { first });
        }
        let components = components(&member.name).ok_or_else(|| {
            ImageError::Layer(format!("invalid tar entry: {:?} is outside of the layer", lossy(&member.name)))
        })?;
        let Some((name, parents)) = components.split_last() else {
            // `./`
            return if self.placement.is_some() { Ok(()) } else { self.root_directory(&member) };
        };
        let parent_path = self.path(parents);
        let in_context = |error: Errno| {
            ImageError::Layer(format!("cannot unpack {:?}: {}", lossy(&member.name), io::Error::from(error)))
        };
        let parent = self.parent(&parent_path).map_err(in_context)?;

        let outcome = if self.placement.is_none() && name.starts_with(WHITEOUT) {
            whiteout(parent.as_fd(), name)
        } else if member.kind.is_dir() || (member.kind.is_file() && member.name.ends_with(b"/")) {
            let default_acl = member.xattrs.remove(DEFAULT_ACL);
            self.keep(Unfinished { path: self.path(&components), times: times(&member), default_acl })?;
            self.directory(parent.as_fd(), name, &member)
        } else {
            self.other(parent.as_fd(), name, &member, tar)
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

    fn root_directory(&mut self, member: &Member) -> Result<(), ImageError> {
        if !member.kind.is_dir() {
            return Err(ImageError::Layer("invalid tar entry: the root of the layer is not a directory".to_owned()));
        }
        let at = open_directory(&self.root, b".").and_then(|fd| {
            rustix::fs::fchown(&fd, Some(Uid::from_raw(member.uid)), Some(Gid::from_raw(member.gid)))?;
            rustix::fs::fchmod(&fd, Mode::from_raw_mode(member.mode))
        });
        at.map_err(|error| ImageError::Layer(format!("cannot set up the layer's root: {error}")))?;
        self.directories.push(Unfinished { path: Vec::new(), times: times(member), default_acl: None });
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
            let above = self.resolve(above)?;
            match mkdirat(&above, name, DIRECTORY_MODE) {
                // The daemon's umask must not change an image.
                Ok(()) => {
                    let made = open_directory(&above, name)?;
                    rustix::fs::fchmod(&made, DIRECTORY_MODE)?;
                    if let Some(first) = self.first_id() {
                        rustix::fs::fchown(made, Some(Uid::from_raw(first)), Some(Gid::from_raw(first)))?;
                    }
                }
                Err(Errno::EXIST) => {}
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
        if was_directory && is_directory {
            return Ok(Covered::Directory);
        }
        // The kernel lets another mount namespace remove a mount point, and the container would lose the mount.
        if self.placement.is_some() && is_mount_point(parent, name) {
            let name = lossy(name);
            return Err(Failure::Refused(format!(
                "{name:?} is mounted, so change its source: device or resource busy"
            )));
        }
        let find = self.placement.as_ref().and_then(|it| it.find_open_files).filter(|_| kind == FileType::RegularFile);
        if let Some(program) =
            find.and_then(|find| self.open_files.get_or_init(find).get(&(there.st_dev, there.st_ino)))
        {
            return Err(Failure::Refused(format!(
                "the program {program} has {:?} open, and would go on writing to the old file; stop it, as by `skep \
                 stop`, and copy again",
                lossy(name)
            )));
        }
        if was_directory {
            remove_tree(parent, name)?;
            return Ok(Covered::Other);
        }
        unlinkat(parent, name, AtFlags::empty())?;
        Ok(if kind == FileType::CharacterDevice && there.st_rdev == 0 { Covered::Whiteout } else { Covered::Other })
    }

    fn directory(&self, parent: BorrowedFd<'_>, name: &[u8], member: &Member) -> Result<(), Failure> {
        let covered = self.make_way(parent, name, true)?;
        if covered != Covered::Directory {
            mkdirat(parent, name, DIRECTORY_MODE)?;
        }
        if covered == Covered::Whiteout {
            // The directory was removed and is created again, so nothing from lower layers may be visible.
            set_xattr(parent, name, opaque_attribute(), b"y")?;
        }
        set_attributes(parent, name, member, self.placement.is_some())
    }

    fn other(
        &mut self,
        parent: BorrowedFd<'_>,
        name: &[u8],
        member: &Member,
        tar: &mut Reader<impl Read>,
    ) -> Result<(), Failure> {
        self.make_way(parent, name, false)?;
        let private = Mode::from_raw_mode(0o600);
        match member.kind {
            EntryType::Regular => {
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                self.size_bytes += tar.extract(openat(parent, name, flags, private)?.into())?;
            }
            EntryType::Symlink => symlinkat(&*member.target, parent, name)?,
            // The file already has its attributes.
            EntryType::Link => return self.hard_link(parent, name, member),
            // A container there could not open the device either.
            EntryType::Char | EntryType::Block if is_in_user_namespace() => {
                mknodat(parent, name, FileType::RegularFile, private, 0)?
            }
            EntryType::Char => mknodat(parent, name, FileType::CharacterDevice, private, member.device)?,
            EntryType::Block => mknodat(parent, name, FileType::BlockDevice, private, member.device)?,
            EntryType::Fifo => mknodat(parent, name, FileType::Fifo, private, 0)?,
            kind => {
                tracing::debug!(?kind, name = %lossy(&member.name), "ignoring a tar entry of an unknown type");
                return Ok(());
            }
        }
        set_attributes(parent, name, member, self.placement.is_some())
    }

    fn hard_link(&self, parent: BorrowedFd<'_>, name: &[u8], member: &Member) -> Result<(), Failure> {
        let target = &member.target;
        let refused = |why: &str| {
            Failure::Refused(format!("invalid hardlink {:?} -> {:?}: {why}", lossy(&member.name), lossy(target)))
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
        for directory in &self.directories {
            // A later entry may have replaced the directory.
            let Ok(found) = self.resolve(&directory.path) else { continue };
            directory.finish(&found).map_err(|error| {
                ImageError::Layer(format!("cannot set the attributes of {:?}: {error}", lossy(&directory.path)))
            })?;
        }
        Ok(())
    }
}

impl Unfinished {
    fn finish(&self, directory: &OwnedFd) -> Result<(), Errno> {
        if let Some(acl) = &self.default_acl {
            set_xattr(directory.as_fd(), b".", DEFAULT_ACL, acl)?;
        }
        rustix::fs::futimens(open_directory(directory, b".")?, &self.times)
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

impl From<ExtractError> for Failure {
    fn from(error: ExtractError) -> Self {
        match error {
            ExtractError::Read(error) => Self::Tar(error),
            ExtractError::Write(error) => Self::System(Errno::from_io_error(&error).unwrap_or(Errno::IO)),
        }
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

fn open_directory(parent: &OwnedFd, name: &[u8]) -> Result<OwnedFd, Errno> {
    openat(parent, name, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())
}

fn times(member: &Member) -> Timestamps {
    Timestamps { last_access: member.modified, last_modification: member.modified }
}

/// Sets the owner first, because changing it clears set-id bits and file capabilities. `is_shared` says that a
/// container may be writing to the directory.
fn set_attributes(parent: BorrowedFd<'_>, name: &[u8], member: &Member, is_shared: bool) -> Result<(), Failure> {
    chownat(parent, name, Some(Uid::from_raw(member.uid)), Some(Gid::from_raw(member.gid)), AtFlags::SYMLINK_NOFOLLOW)?;
    for (key, value) in member.xattrs.iter().filter(|(key, _)| !is_of_overlayfs(key)) {
        set_xattr(parent, name, key, value)?;
    }
    let mode = Mode::from_raw_mode(member.mode);
    match (member.kind.is_symlink(), is_shared) {
        (true, _) => {}
        (false, true) => set_mode_unless_link(parent, name, mode)?,
        (false, false) => chmodat(parent, name, mode, AtFlags::empty())?,
    }
    utimensat(parent, name, &times(member), AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(())
}

/// Sets the mode of a file, and fails if it is a symlink. `chmod` follows symlinks, and a running container can replace
/// a new file with a link to one of the host's.
pub fn set_mode_unless_link(directory: impl AsFd, name: impl rustix::path::Arg, mode: Mode) -> Result<(), Errno> {
    let file = openat(directory, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
    if FileType::from_raw_mode(rustix::fs::fstat(&file)?.st_mode) == FileType::Symlink {
        return Err(Errno::LOOP);
    }
    rustix::fs::chmod(format!("/proc/self/fd/{}", file.as_raw_fd()), mode)
}

/// The attribute by which overlayfs knows a folder that hides those of lower layers.
pub(crate) fn opaque_attribute() -> &'static str {
    if is_in_user_namespace() { "user.overlay.opaque" } else { "trusted.overlay.opaque" }
}

fn set_xattr(parent: BorrowedFd<'_>, name: &[u8], key: &str, value: &[u8]) -> Result<(), Errno> {
    // `lsetxattrat` needs Linux 6.13. The path of the directory's descriptor has the same effect.
    let mut path = format!("/proc/self/fd/{}/", parent.as_raw_fd()).into_bytes();
    path.extend_from_slice(name);
    match lsetxattr(&*path, key, value, XattrFlags::empty()) {
        // Attributes that the file system does not support are ignored, as in moby. Symlinks and devices cannot have
        // user.* attributes.
        Err(Errno::NOTSUP | Errno::PERM) if key != opaque_attribute() => {
            tracing::debug!(key, name = %lossy(name), "ignoring an unsupported xattr");
            Ok(())
        }
        done => done,
    }
}

fn whiteout(parent: BorrowedFd<'_>, name: &[u8]) -> Result<(), Failure> {
    if name == OPAQUE {
        let mut path = format!("/proc/self/fd/{}", parent.as_raw_fd()).into_bytes();
        path.extend_from_slice(b"/.");
        rustix::fs::setxattr(&*path, opaque_attribute(), b"y", XattrFlags::empty())?;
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
            Ok(set_xattr(parent, hidden, opaque_attribute(), b"y")?)
        }
        Ok(_) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn is_mount_point(parent: BorrowedFd<'_>, name: &[u8]) -> bool {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    matches!(openat2(parent, name, flags, Mode::empty(), ResolveFlags::NO_XDEV), Err(Errno::XDEV))
}

/// Removes a directory that an entry of another type replaces.
fn remove_tree(parent: BorrowedFd<'_>, name: &[u8]) -> Result<(), Failure> {
    let mut path = format!("/proc/self/fd/{}/", parent.as_raw_fd()).into_bytes();
    path.extend_from_slice(name);
    // std walks the tree by descriptors, and follows no symlinks.
    std::fs::remove_dir_all(Path::new(OsStr::from_bytes(&path))).map_err(Failure::Tar)
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests;
