//! Moves one file or folder that was restored from a backup into a volume that tasks are using. No symbolic link in the
//! volume is followed, since a task may have made the link.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::{fs, io};

use rustix::fs::{Mode, OFlags, RenameFlags, fsync, open, openat, renameat_with};
use rustix::io::Errno;
use skep_model::data::seed::names::JOURNAL_SUFFIXES;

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

/// SQLite would apply the journal of one state of a database to another, so journals go with their file.
fn move_journals((from, old): (&OwnedFd, &str), (to, new): (&OwnedFd, &str)) -> io::Result<()> {
    for suffix in JOURNAL_SUFFIXES {
        match renameat_with(from, format!("{old}{suffix}"), to, format!("{new}{suffix}"), RenameFlags::NOREPLACE) {
            Ok(()) | Err(Errno::NOENT | Errno::NAMETOOLONG) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(())
}

fn rename_into(restored: &Path, volume: &Path, path: &str, suffix: &str) -> io::Result<()> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let (mut from, mut to) = (open(restored, flags, Mode::empty())?, open(volume, flags, Mode::empty())?);
    let mut names = path.split('/').peekable();
    while let Some(name) = names.next() {
        let kept = format!(".{}.{suffix}", &name[..name.floor_char_boundary(MAX_NAME_BYTES)]);
        let is_last = names.peek().is_none();
        if is_last {
            move_journals((&to, name), (&to, &kept))?;
            move_journals((&from, name), (&to, name))?;
        }
        match renameat_with(&from, name, &to, name, RenameFlags::NOREPLACE) {
            Err(Errno::EXIST) if !is_last => {
                from = openat(&from, name, flags, Mode::empty())?;
                to = openat(&to, name, flags, Mode::empty())?;
            }
            Err(Errno::EXIST) => {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_and_its_journals_are_replaced_together() {
        let [restored, volume] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        for (folder, names, text) in
            [(&restored, "app.db app.db-wal", "old"), (&volume, "app.db app.db-wal app.db-shm", "new")]
        {
            names.split(' ').for_each(|name| fs::write(folder.path().join(name), text).unwrap());
        }
        put_back(restored.path(), volume.path(), "app.db", "before").unwrap();
        let read = |name| fs::read_to_string(volume.path().join(name)).unwrap_or_default();
        assert_eq!(["app.db", "app.db-wal", "app.db-shm"].map(read), ["old", "old", ""]);
        assert_eq!([".app.db.before", ".app.db.before-wal", ".app.db.before-shm"].map(read), ["new"; 3]);
    }
}
