//! Copies the image's files into an empty volume. The volume gets all of the files or none, even if the daemon is
//! killed or the power fails.
//!
//! A volume that has any file is never filled again, so half a copy would stay for ever. The files are therefore copied
//! into a draft directory inside the volume, synced, and only then moved to the top of the volume. After an
//! interruption, the next start of a container removes an incomplete draft, or moves the remaining files of a complete
//! draft. Nothing else in a volume is ever deleted or replaced.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, Mode, OFlags, XattrFlags};
use rustix::io::Errno;

use super::{Populate, Result, VolumeError, copy};
use crate::rootfs::RootDir;

/// Prefix of a draft. Each has a name of its own, since several hosts may fill one network volume at the same time.
const DRAFT: &str = ".skep-filling-";
/// Name of a draft that is complete and on disk.
const FINISHED: &str = ".skep-filled";

/// Copies the image's files into the directory `data`, if it is empty. Returns once they are on disk.
pub(crate) fn fill(populate: &Populate, data: &Path) -> Result<()> {
    let failed = || VolumeError::io("copy the image's content to", data);
    if !has_content(data).map_err(VolumeError::io("read", data))? {
        make_finished(populate, data).map_err(failed())?;
    }
    move_up(data).map_err(failed())
}

fn is_draft(name: &OsString) -> bool {
    name.as_encoded_bytes().starts_with(DRAFT.as_bytes())
}

fn has_content(data: &Path) -> io::Result<bool> {
    let mut names = fs::read_dir(data)?.map(|entry| entry.map(|entry| entry.file_name()));
    names.find(|name| !name.as_ref().is_ok_and(is_draft)).transpose().map(|name| name.is_some())
}

fn make_finished(populate: &Populate, data: &Path) -> io::Result<()> {
    if RootDir::open(&populate.rootfs)?.is_vacant(&populate.target) {
        // There is at most an owner and a mode to copy, and the volume may be read-only.
        remove_drafts(data);
        let has_copied = copy::is_empty(data)? && copy::populate(populate, &data.join("."))?;
        return if has_copied { skep_os::sync::tree(data) } else { Ok(()) };
    }
    let draft = data.join(format!("{DRAFT}{:016x}", rand::random::<u64>()));
    let made = fs::create_dir(&draft).and_then(|()| {
        if !copy::populate(populate, &draft)? {
            return Ok(());
        }
        skep_os::sync::tree(&draft)?;
        if has_content(data)? { Ok(()) } else { fs::rename(&draft, data.join(FINISHED)) }
    });
    let _ = fs::remove_dir_all(&draft);
    // Another host may have been first, and have removed this draft.
    if made.is_err() && !has_content(data)? {
        // An old draft may have taken the room.
        remove_drafts(data);
        return made;
    }
    Ok(())
}

fn remove_drafts(data: &Path) {
    for entry in fs::read_dir(data).into_iter().flatten().flatten().filter(|entry| is_draft(&entry.file_name())) {
        // Renamed first, so that a host which still writes it cannot finish it with files missing.
        let taken = data.join(format!("{DRAFT}{:016x}", rand::random::<u64>()));
        let _ = fs::rename(entry.path(), &taken).and_then(|()| fs::remove_dir_all(&taken));
    }
}

/// Moves the files of a finished draft into the volume, if there is one.
fn move_up(data: &Path) -> io::Result<()> {
    // A container may have put a link to a directory of the host there.
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let finished = match rustix::fs::open(data.join(FINISHED), flags, Mode::empty()) {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(()),
        opened => File::from(opened?),
    };
    let (volume, metadata) = (File::open(data)?, finished.metadata()?);
    remove_drafts(data);
    let entries = rustix::fs::Dir::read_from(&finished)?.collect::<rustix::io::Result<Vec<_>>>()?;
    for name in entries.iter().map(|entry| entry.file_name()).filter(|name| ![c".", c".."].contains(name)) {
        // Not `RENAME_NOREPLACE`, which NFS lacks.
        if rustix::fs::statat(&volume, name, AtFlags::SYMLINK_NOFOLLOW).is_err() {
            match rustix::fs::renameat(&finished, name, &volume, name) {
                // Another host has moved it.
                Ok(()) | Err(Errno::NOENT | Errno::STALE) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    std::os::unix::fs::fchown(&volume, Some(metadata.uid()), Some(metadata.gid()))?;
    copy_xattrs(&finished, &volume);
    volume.set_permissions(metadata.permissions())?;
    let _ = fs::remove_dir_all(data.join(FINISHED));
    volume.set_times(fs::FileTimes::new().set_accessed(metadata.accessed()?).set_modified(metadata.modified()?))?;
    skep_os::sync::all(&[data.to_owned()])
}

/// Copies those that the volume's own directory accepts.
fn copy_xattrs(from: &File, to: &File) {
    const LARGEST: usize = 65_536;
    let (mut names, mut value) = (vec![0; LARGEST], vec![0; LARGEST]);
    let length = rustix::fs::flistxattr(from, &mut names[..]).unwrap_or(0);
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        if let Ok(length) = rustix::fs::fgetxattr(from, name, &mut value[..]) {
            let _ = rustix::fs::fsetxattr(to, name, &value[..length], XattrFlags::empty());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    /// An image with the files `a` and `b` in `/data`, and an empty volume.
    fn scene() -> (tempfile::TempDir, Populate, PathBuf) {
        let folder = tempfile::tempdir().unwrap();
        let (rootfs, volume) = (folder.path().join("rootfs"), folder.path().join("volume"));
        put(&rootfs, &["data/a", "data/b"], "image");
        fs::create_dir(&volume).unwrap();
        (folder, Populate { rootfs, target: "/data".into() }, volume)
    }

    fn put(root: &Path, names: &[&str], text: &str) {
        for path in names.iter().map(|name| root.join(name)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
    }

    fn listing(directory: &Path) -> Vec<String> {
        let line = |entry: fs::DirEntry| {
            format!("{}={}", entry.file_name().display(), fs::read_to_string(entry.path()).unwrap_or_default())
        };
        let mut lines: Vec<_> = fs::read_dir(directory).unwrap().flatten().map(line).collect();
        lines.sort();
        lines
    }

    #[test]
    fn an_interrupted_copy_is_made_again() {
        let (_folder, populate, volume) = scene();
        put(&volume, &[".skep-filling-1/a"], "");
        fill(&populate, &volume).unwrap();
        assert_eq!(listing(&volume), ["a=image", "b=image"]);
    }

    #[test]
    fn an_interrupted_move_is_finished_and_replaces_nothing() {
        let (_folder, populate, volume) = scene();
        put(&volume, &["a", ".skep-filled/b", ".skep-filled/c"], "first");
        put(&volume, &["c"], "user");
        fill(&populate, &volume).unwrap();
        assert_eq!(listing(&volume), ["a=first", "b=first", "c=user"]);
    }

    #[test]
    fn a_link_in_the_place_of_a_draft_is_not_followed() {
        let (folder, populate, volume) = scene();
        let outside = folder.path().join("outside");
        put(&outside, &["secret"], "host");
        for name in [FINISHED, ".skep-filling-1"] {
            let volume = volume.join(name);
            fs::create_dir(&volume).unwrap();
            std::os::unix::fs::symlink(&outside, volume.join(name)).unwrap();
            fill(&populate, &volume).unwrap();
            assert_eq!(listing(&outside), ["secret=host"]);
            assert!(!volume.join("secret").exists());
        }
    }
}
