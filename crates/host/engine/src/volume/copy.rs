//! Copies the files that an image has at a mount's target path into the empty volume that is mounted there.
//!
//! Another container may be using the volume, and may replace a folder that was just created with a symbolic link to
//! the host's files. So every file is created through the descriptor of its directory, and no link is followed.

use std::collections::HashMap;
use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use rustix::fs::{
    AtFlags, CWD, FileType, Mode, OFlags, ResolveFlags, Timespec, Timestamps, XattrFlags, mknodat, openat2, utimensat,
};

use super::Populate;

/// Path of the copy of each file that has several names, by device and inode, with the descriptor that it names.
type FirstCopies = HashMap<(u64, u64), (PathBuf, Rc<OwnedFd>)>;

/// Copies into the empty directory `to`, with the owner and mode of the source directory. Returns `Ok(false)` if there
/// is no source.
pub(super) fn populate(from: &Populate, to: &Path) -> io::Result<bool> {
    let root = rustix::fs::open(&from.rootfs, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let target = from.target.strip_prefix("/").unwrap_or(&from.target);
    let target = if target.as_os_str().is_empty() { Path::new(".") } else { target };
    // The image may have a symlink there. It is followed only inside the container's root.
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let source = openat2(&root, target, flags, Mode::empty(), ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS);
    let source = match source {
        Ok(source) => source,
        Err(rustix::io::Errno::NOENT | rustix::io::Errno::NOTDIR | rustix::io::Errno::LOOP) => return Ok(false),
        Err(error) => return Err(error.into()),
    };
    let source = PathBuf::from(format!("/proc/self/fd/{}/.", source.as_raw_fd()));
    tree(&source, to)?;
    Ok(true)
}

/// Moves a folder that nothing uses to a new path, also on another file system, and syncs it. Blocks.
pub fn move_files(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => tree(from, to)?,
        moved => moved?,
    }
    Ok(rustix::fs::syncfs(File::open(to)?)?)
}

/// Copies a folder's content into an empty one.
pub(super) fn tree(from: &Path, to: &Path) -> io::Result<()> {
    directory(from, to, &mut FirstCopies::new())
}

fn directory(from: &Path, to: &Path, first_copies: &mut FirstCopies) -> io::Result<()> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let opened = Rc::new(rustix::fs::open(to, flags, Mode::empty())?);
    let to = PathBuf::from(format!("/proc/self/fd/{}/.", opened.as_raw_fd()));
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        let kind = entry.file_type()?;
        if kind.is_dir() {
            fs::create_dir(&to)?;
            directory(&from, &to, first_copies)?;
            continue;
        }
        let meta = fs::symlink_metadata(&from)?;
        if meta.nlink() > 1 {
            let (first, _) =
                first_copies.entry((meta.dev(), meta.ino())).or_insert_with(|| (to.clone(), opened.clone()));
            // A file system without hard links, as some network shares are, gets another copy.
            if *first != to && fs::hard_link(first, &to).is_ok() {
                continue;
            }
        }
        if kind.is_symlink() {
            std::os::unix::fs::symlink(fs::read_link(&from)?, &to)?;
        } else if kind.is_file() {
            skep_image::copy_content(&File::open(&from)?, &File::create_new(&to)?)?;
        } else {
            let node = match () {
                () if kind.is_fifo() => FileType::Fifo,
                () if kind.is_char_device() => FileType::CharacterDevice,
                () if kind.is_block_device() => FileType::BlockDevice,
                () => continue, // a socket is useless without its process
            };
            mknodat(CWD, &to, node, Mode::from_raw_mode(meta.mode() & 0o7777), meta.rdev())?;
        }
        attributes(&from, &to, &meta)?;
    }
    attributes(from, &to, &fs::symlink_metadata(from)?)
}

/// Copies owner, xattrs, mode and times, in an order in which none undoes another.
fn attributes(from: &Path, to: &Path, meta: &fs::Metadata) -> io::Result<()> {
    std::os::unix::fs::lchown(to, Some(meta.uid()), Some(meta.gid()))?;
    xattrs(from, to);
    if !meta.file_type().is_symlink() {
        skep_image::set_mode_unless_link(CWD, to, Mode::from_raw_mode(meta.mode() & 0o7777))?;
    }
    let times = Timestamps {
        last_access: Timespec { tv_sec: meta.atime(), tv_nsec: meta.atime_nsec() },
        last_modification: Timespec { tv_sec: meta.mtime(), tv_nsec: meta.mtime_nsec() },
    };
    utimensat(CWD, to, &times, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(())
}

/// Copies the xattrs that the file system below supports.
fn xattrs(from: &Path, to: &Path) {
    let mut names = vec![0; 65536];
    let Ok(length) = rustix::fs::llistxattr(from, &mut names[..]) else { return };
    for name in names[..length].split(|&b| b == 0).filter(|name| !name.is_empty()) {
        if name.starts_with(b"trusted.overlay.") || name.starts_with(b"user.overlay.") {
            continue;
        }
        let Ok(name) = CString::new(name) else { continue };
        let mut value = vec![0; 65536];
        let copied = rustix::fs::lgetxattr(from, name.as_c_str(), &mut value[..])
            .and_then(|length| rustix::fs::lsetxattr(to, name.as_c_str(), &value[..length], XattrFlags::empty()));
        if let Err(error) = copied {
            tracing::debug!(path = %to.display(), name = %String::from_utf8_lossy(name.as_bytes()), %error, "could not copy an xattr");
        }
    }
}

/// Size of all files below a directory in bytes. Counts each inode once, and no other file systems.
pub(super) fn size(root: &Path) -> io::Result<u64> {
    size_visiting(root, |_| {})
}

/// Like [`size`], and calls `visit` for each file and directory.
pub(super) fn size_visiting(root: &Path, mut visit: impl FnMut(&fs::DirEntry)) -> io::Result<u64> {
    let device = fs::symlink_metadata(root)?.dev();
    let mut seen = std::collections::BTreeSet::new();
    let mut total = 0;
    let mut pending = vec![root.to_owned()];
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(&dir)?.flatten() {
            // Files may appear and disappear during the walk.
            let Ok(meta) = entry.metadata() else { continue };
            if meta.dev() != device {
                continue;
            }
            visit(&entry);
            if meta.is_dir() {
                pending.push(entry.path());
            } else if meta.nlink() == 1 || seen.insert(meta.ino()) {
                total += meta.len();
            }
        }
    }
    Ok(total)
}

pub(super) fn is_empty(dir: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(dir)?.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_filled_from_nothing_outside_the_image() {
        let folder = tempfile::tempdir().unwrap();
        let [image, volume, host] = ["image", "volume", "host"].map(|name| folder.path().join(name));
        [&image, &volume, &host].iter().for_each(|path| fs::create_dir(path).unwrap());
        fs::write(host.join("file"), "the host's").unwrap();
        std::os::unix::fs::symlink(&host, image.join("link")).unwrap();
        for target in ["/../host", "/link"] {
            assert!(
                !populate(&Populate { rootfs: image.clone(), target: target.into() }, &volume).unwrap(),
                "{target}"
            );
        }
        assert!(is_empty(&volume).unwrap());
    }

    #[test]
    fn a_link_in_place_of_a_new_file_or_directory_leads_nowhere() {
        let [image, volume, host] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        fs::write(image.path().join("file"), "the image's").unwrap();
        fs::write(host.path().join("file"), "the host's").unwrap();
        std::os::unix::fs::symlink(host.path(), volume.path().join("draft")).unwrap();
        std::os::unix::fs::symlink(host.path().join("file"), volume.path().join("file")).unwrap();
        let from = Populate { rootfs: image.path().to_owned(), target: "/".into() };
        for to in [volume.path().join("draft"), volume.path().to_owned()] {
            assert!(populate(&from, &to).is_err());
            assert_eq!(fs::read_to_string(host.path().join("file")).unwrap(), "the host's");
        }
    }
}
