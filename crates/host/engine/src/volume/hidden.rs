//! Detects when a volume hides new or changed files of a container's image. A volume is filled from the image only
//! once, so the volume keeps the old files after the image is updated.

use std::fs::File;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Dir, FileType, Mode, OFlags, ResolveFlags, open, openat2};
use rustix::io::Errno;
use skep_model::Timestamp;
use skep_model::services::storage::{COPIED_ONCE, WEB_ROOT};

use super::Populate;

/// Limits of one search, which delays a start.
const MAX_ENTRIES: usize = 20_000;
const MAX_COMPARED_BYTES: u64 = 32 << 20;

/// Returns the path of a file that the image has got or changed since the volume was made. A file that a task has
/// changed does not count. Blocks.
pub(crate) fn first_hidden(image: &Populate, data: &Path, made_at: Timestamp) -> Option<PathBuf> {
    let has_copy = image.target == Path::new(WEB_ROOT) && std::fs::read_dir(data).ok()?.next().is_some();
    let originals = COPIED_ONCE.into_iter().filter(|_| has_copy).map(Path::new);
    originals.chain([image.target.as_path()]).find_map(|folder| first_in(&image.rootfs, folder, data, made_at))
}

/// Compares the volume with one folder of the image.
fn first_in(rootfs: &Path, original: &Path, data: &Path, made_at: Timestamp) -> Option<PathBuf> {
    let root = open(rootfs, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?;
    let in_root = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    let files = openat2(&root, original, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), in_root).ok()?;
    let mut search = Search { files, data, made_at, entries_left: MAX_ENTRIES, bytes_left: MAX_COMPARED_BYTES };
    let mut folders = vec![PathBuf::from(".")];
    while let Some(folder) = folders.pop() {
        for entry in Dir::new(beneath(&search.files, &folder, OFlags::DIRECTORY).ok()?).ok()?.flatten() {
            let name = std::ffi::OsStr::from_bytes(entry.file_name().to_bytes());
            let path = folder.join(name);
            search.entries_left = search.entries_left.checked_sub(1)?;
            match entry.file_type() {
                FileType::Directory if name != "." && name != ".." => folders.push(path),
                FileType::RegularFile if search.is_hidden(&path) == Some(true) => {
                    return Some(original.join(path).components().collect());
                }
                _ => {}
            }
        }
    }
    None
}

struct Search<'a> {
    files: OwnedFd,
    data: &'a Path,
    made_at: Timestamp,
    entries_left: usize,
    bytes_left: u64,
}

/// Follows no link, since a task may have made it.
fn beneath(folder: &OwnedFd, path: &Path, flags: OFlags) -> rustix::io::Result<OwnedFd> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    openat2(folder, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve)
}

impl Search<'_> {
    fn is_hidden(&mut self, path: &Path) -> Option<bool> {
        let is_later = |seconds: i64| Timestamp::from_secs(seconds + 1) > self.made_at;
        let new = File::from(beneath(&self.files, path, OFlags::RDONLY).ok()?);
        let of_new = new.metadata().ok()?;
        let volume = open(self.data, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?;
        // Opened by its path alone first, because a task may have put a pipe or a device there.
        let of_old = match beneath(&volume, path, OFlags::PATH) {
            Ok(old) => File::from(old).metadata().ok()?,
            Err(errno) => return Some(errno == Errno::NOENT && is_later(of_new.mtime())),
        };
        let has_same_time = (of_old.mtime(), of_old.mtime_nsec()) == (of_new.mtime(), of_new.mtime_nsec());
        let written_at = Timestamp::from_secs(of_old.mtime())
            .plus(std::time::Duration::from_nanos(of_old.mtime_nsec().unsigned_abs()));
        if !of_old.is_file() || written_at > self.made_at || (has_same_time && of_old.len() == of_new.len()) {
            return Some(false);
        }
        if of_old.len() != of_new.len() {
            return Some(true);
        }
        self.bytes_left = self.bytes_left.checked_sub(of_new.len())?;
        let old = File::from(beneath(&volume, path, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY).ok()?);
        let content = |file: File| {
            let mut bytes = Vec::new();
            file.take(of_new.len()).read_to_end(&mut bytes).ok().map(|_| bytes)
        };
        Some(content(old)? != content(new)?)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn a_changed_or_new_file_of_the_image_is_hidden_and_a_tasks_own_change_is_not() {
        const MADE_AT: u64 = 1000;
        let (before, after) = (MADE_AT - 100, MADE_AT + 100);
        for (in_image, in_volume, is_hidden) in [
            (("2", after), Some(("1", before)), true),
            (("22", before), Some(("1", before)), true),
            (("2", after), None, true),
            (("1", after), Some(("1", before)), false),
            (("1", before), Some(("edited", after)), false),
            (("1", before), None, false),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let (rootfs, data) = (folder.path().join("image"), folder.path().join("volume"));
            for (folder, file) in [(rootfs.join("app/lib"), Some(in_image)), (data.join("lib"), in_volume)] {
                fs::create_dir_all(&folder).unwrap();
                let Some((text, seconds)) = file else { continue };
                fs::write(folder.join("version"), text).unwrap();
                let time = UNIX_EPOCH + Duration::from_secs(seconds);
                File::open(folder.join("version")).unwrap().set_modified(time).unwrap();
            }
            let image = Populate { rootfs, target: "/app".into() };
            let found = first_hidden(&image, &data, Timestamp::from_secs(MADE_AT.cast_signed()));
            assert_eq!(found, is_hidden.then(|| "/app/lib/version".into()), "{in_image:?} over {in_volume:?}");
        }
    }

    #[test]
    fn an_application_that_its_start_script_has_copied_is_compared_with_the_images_original() {
        let folder = tempfile::tempdir().unwrap();
        let (rootfs, data) = (folder.path().join("image"), folder.path().join("volume"));
        let original = rootfs.join("usr/src/wordpress");
        [&original, &data].iter().for_each(|folder| fs::create_dir_all(folder).unwrap());
        fs::write(original.join("new.php"), "").unwrap();
        let image = Populate { rootfs, target: WEB_ROOT.into() };
        assert_eq!(first_hidden(&image, &data, Timestamp::ZERO), None, "the script will fill an empty volume");
        fs::write(data.join("index.php"), "").unwrap();
        assert_eq!(first_hidden(&image, &data, Timestamp::ZERO), Some("/usr/src/wordpress/new.php".into()));
    }
}
