//! Unpacks a tar that is not trusted into a new folder.
//!
//! Only the parent folders of the current tar member are kept open, so memory use does not grow with the tar. A folder
//! gets its attributes only after its last entry is unpacked. Otherwise new entries would change the folder's
//! modification time and inherit its default ACL.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{
    AtFlags, FileType, Gid, Mode, OFlags, Timestamps, Uid, XattrFlags, chmodat, chownat, fchmod, fchown, fsetxattr,
    futimens, linkat, mkdirat, mknodat, symlinkat, unlinkat, utimensat,
};
use rustix::io::Errno;
use tar::EntryType;

use super::entry::{check_depth, member_of, open};
use super::error::Error;
use crate::member::{Member, invalid};
use crate::read::{ExtractError, Reader};
use crate::xattr::is_image_xattr;

/// Mode of a folder that the tar has no member for.
const IMPLIED_MODE: u32 = 0o755;
const SET_ID_BITS: u32 = 0o6000;
/// Longest name in an error.
const MAX_SHOWN_BYTES: usize = 1_000;

/// Whether [`unpack`] gives files their owners. Only root can. Other users' files lose their set-id bits, too.
pub fn keeps_owners() -> bool {
    rustix::process::geteuid().is_root()
}

/// Reads a tar to its end, and fails unless it is whole.
pub fn check_whole(input: &mut dyn Read) -> Result<(), Error> {
    let mut tar = Reader::new(input);
    while tar.next_member().map_err(Error::of_archive)?.is_some() {}
    tar.expect_end().map_err(Error::of_archive)
}

/// Creates the folder `root` with the tar's members. Nobody else may have access to its parent. Nothing is synced, and
/// after an error the caller removes the folder.
pub fn unpack(input: &mut dyn Read, root: &Path) -> Result<(), Error> {
    let made = fs::create_dir(root).and_then(|()| Folder::of(File::open(root)?, b".", true));
    let root = made.map_err(|error| Error::Write(root.to_owned(), error))?;
    let mut cursor = Cursor { current: root, above: Vec::new() };
    let mut tar = Reader::new(input);
    while let Some(member) = tar.next_member().map_err(Error::of_archive)? {
        let Some(file) = cursor.create(&member).map_err(writing(&member.name))? else { continue };
        match tar.extract(file.try_clone().map_err(writing(&member.name))?) {
            Ok(_) => set_attributes(&file, &member).map_err(writing(&member.name))?,
            Err(ExtractError::Read(error)) => return Err(Error::of_archive(error)),
            Err(ExtractError::Write(error)) => return Err(writing(&member.name)(error)),
        }
    }
    tar.expect_end().map_err(Error::of_archive)?;
    cursor.go_to(&[]).and_then(|()| cursor.current.finish()).map_err(writing(b"."))
}

fn writing(name: &[u8]) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::Write(OsStr::from_bytes(name.get(..MAX_SHOWN_BYTES).unwrap_or(name)).into(), error)
}

/// Splits a name. A leading slash is ignored, as by `tar`.
fn steps(name: &[u8]) -> io::Result<Vec<&[u8]>> {
    let steps = Vec::from_iter(name.split(|&byte| byte == b'/').filter(|step| !matches!(*step, b"" | b".")));
    if steps.iter().any(|step| *step == b"..") {
        return Err(invalid("a path with `..` could lead out of the folder"));
    }
    check_depth(steps.len())?;
    Ok(steps)
}

fn open_folder(parent: &File, name: &[u8]) -> io::Result<File> {
    open(parent, name, OFlags::DIRECTORY).map_err(|error| match error.kind() {
        io::ErrorKind::NotADirectory => invalid("its path goes through a link or a file"),
        _ => error,
    })
}

struct Folder {
    file: File,
    name: Vec<u8>,
    attributes: Member,
}

impl Folder {
    /// A folder that the tar comes back to keeps the attributes that it has.
    fn of(file: File, name: &[u8], is_new: bool) -> io::Result<Self> {
        let mut attributes = member_of(EntryType::Directory, Vec::new(), &file.metadata()?);
        if is_new {
            attributes.mode = IMPLIED_MODE;
        }
        Ok(Self { file, name: name.to_vec(), attributes })
    }

    fn finish(&self) -> io::Result<()> {
        set_attributes(&self.file, &self.attributes)
    }
}

/// The open folders.
struct Cursor {
    current: Folder,
    /// The root comes first.
    above: Vec<Folder>,
}

impl Cursor {
    /// Makes `path` the current folder, and creates what is missing of it.
    fn go_to(&mut self, path: &[&[u8]]) -> io::Result<()> {
        let below_root = self.above.iter().chain([&self.current]).skip(1);
        let shared = below_root.zip(path).take_while(|(folder, name)| folder.name == **name).count();
        for parent in self.above.drain(shared..).rev() {
            std::mem::replace(&mut self.current, parent).finish()?;
        }
        for &name in &path[shared..] {
            let is_new = match mkdirat(&self.current.file, name, Mode::RWXU) {
                Ok(()) => true,
                Err(Errno::EXIST) => false,
                Err(error) => return Err(error.into()),
            };
            let child = Folder::of(open_folder(&self.current.file, name)?, name, is_new)?;
            self.above.push(std::mem::replace(&mut self.current, child));
        }
        Ok(())
    }

    /// Creates a member. Returns a regular file, which still lacks its content and attributes.
    fn create(&mut self, member: &Member) -> io::Result<Option<File>> {
        let path = steps(&member.name)?;
        if member.kind.is_dir() || (member.kind.is_file() && member.name.ends_with(b"/")) {
            self.go_to(&path)?;
            self.current.attributes = member.clone();
            return Ok(None);
        }
        let (&name, parents) = path.split_last().ok_or_else(|| invalid("the root must be a folder"))?;
        self.go_to(parents)?;
        match self.create_here(name, member) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                // `tar` stores a file that was named twice as a link to itself. Otherwise the later member counts.
                if member.kind.is_hard_link() && steps(&member.target)? == path {
                    return Ok(None);
                }
                unlinkat(&self.current.file, name, AtFlags::empty())?;
                self.create_here(name, member)
            }
            created => created,
        }
    }

    fn create_here(&self, name: &[u8], member: &Member) -> io::Result<Option<File>> {
        let folder = &self.current.file;
        let make_node = |kind| mknodat(folder, name, kind, Mode::empty(), member.device);
        match member.kind {
            EntryType::Regular => return open(folder, name, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL).map(Some),
            EntryType::Link => return self.link(name, &member.target).map(|()| None),
            EntryType::Symlink => symlinkat(&*member.target, folder, name)?,
            EntryType::Fifo => make_node(FileType::Fifo)?,
            EntryType::Char => make_node(FileType::CharacterDevice)?,
            EntryType::Block => make_node(FileType::BlockDevice)?,
            other => return Err(invalid(format!("its type {:?} is unknown", char::from(other.as_byte())))),
        }
        if keeps_owners() {
            let (user, group) = (Uid::from_raw(member.uid), Gid::from_raw(member.gid));
            chownat(folder, name, Some(user), Some(group), AtFlags::SYMLINK_NOFOLLOW)?;
        }
        if !member.kind.is_symlink() {
            chmodat(folder, name, Mode::from_raw_mode(member.mode), AtFlags::empty())?;
        }
        utimensat(folder, name, &times(member), AtFlags::SYMLINK_NOFOLLOW)?;
        Ok(None)
    }

    fn link(&self, name: &[u8], target: &[u8]) -> io::Result<()> {
        let path = steps(target)?;
        let (&first_name, parents) = path.split_last().ok_or_else(|| invalid("it is a hard link to the root"))?;
        let root = self.above.first().unwrap_or(&self.current).file.try_clone()?;
        let folder = parents.iter().try_fold(root, |folder, step| open_folder(&folder, step))?;
        Ok(linkat(folder, first_name, &self.current.file, name, AtFlags::empty())?)
    }
}

fn times(member: &Member) -> Timestamps {
    Timestamps { last_access: member.modified, last_modification: member.modified }
}

/// Sets the owner first, because changing it clears set-id bits and capabilities.
fn set_attributes(file: &File, member: &Member) -> io::Result<()> {
    let is_root = keeps_owners();
    if is_root {
        fchown(file, Some(Uid::from_raw(member.uid)), Some(Gid::from_raw(member.gid)))?;
    }
    for (key, value) in member.xattrs.iter().filter(|(key, _)| is_image_xattr(key)) {
        match fsetxattr(file, key, value, XattrFlags::empty()) {
            // Only root can give capabilities.
            Err(Errno::PERM) if !is_root => {}
            set => set.map_err(|error| io::Error::other(format!("cannot set its attribute {key:?}: {error}")))?,
        }
    }
    let mode = if is_root { member.mode } else { member.mode & !SET_ID_BITS };
    fchmod(file, Mode::from_raw_mode(mode))?;
    Ok(futimens(file, &times(member))?)
}
