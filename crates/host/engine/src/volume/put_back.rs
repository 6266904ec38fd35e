//! Puts one restored path into a volume while tasks use it. No link is followed, since a task may have made it.

use std::path::Path;
use std::{fs, io};

use rustix::fs::{Mode, OFlags, RenameFlags, fsync, open, openat, renameat_with};
use rustix::io::Errno;

use super::copy;

/// Bytes of a name that fit beside the prefix and the suffix.
const MAX_NAME_BYTES: usize = 200;

/// Moves the relative `path` from `restored` to `volume`, with the folders above it that are missing there. An entry
/// that has its place is kept as `.NAME.SUFFIX`. Blocks.
pub fn put_back(restored: &Path, volume: &Path, path: &str, suffix: &str) -> io::Result<()> {
    match rename_into(restored, volume, path, suffix) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {}
        renamed => return renamed,
    }
    // The volume has a file system of its own. The path still appears at one instant.
    let draft = volume.join(format!(".skep-restoring-{:016x}", rand::random::<u64>()));
    fs::create_dir(&draft)?;
    let moved = copy::tree(restored, &draft)
        .and_then(|()| skep_os::sync::file_system(volume))
        .and_then(|()| rename_into(&draft, volume, path, suffix));
    moved.and(fs::remove_dir_all(&draft))
}

fn rename_into(restored: &Path, volume: &Path, path: &str, suffix: &str) -> io::Result<()> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let (mut from, mut to) = (open(restored, flags, Mode::empty())?, open(volume, flags, Mode::empty())?);
    let mut names = path.split('/').peekable();
    while let Some(name) = names.next() {
        match renameat_with(&from, name, &to, name, RenameFlags::NOREPLACE) {
            Err(Errno::EXIST) if names.peek().is_some() => {
                from = openat(&from, name, flags, Mode::empty())?;
                to = openat(&to, name, flags, Mode::empty())?;
            }
            Err(Errno::EXIST) => {
                let kept = format!(".{}.{suffix}", &name[..name.floor_char_boundary(MAX_NAME_BYTES)]);
                renameat_with(&from, name, &to, &kept, RenameFlags::NOREPLACE)?;
                renameat_with(&to, &kept, &to, name, RenameFlags::EXCHANGE)?;
            }
            moved => {
                moved?;
                break;
            }
        }
    }
    Ok(fsync(&to)?)
}
