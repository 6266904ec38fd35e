//! The room that a file or a folder takes on its disk, as `du -x` counts it.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Taken {
    pub bytes: u64,
    pub inodes: u64,
}

/// Counts a file with several names once, and leaves other file systems and unreadable folders out. Blocks.
pub fn measure(top: &Path) -> Taken {
    let mut taken = Taken::default();
    let Some(Ok(parent)) = top.parent().map(Path::metadata) else { return taken };
    let mut linked = HashSet::new();
    let mut paths = vec![top.to_owned()];
    while let Some(path) = paths.pop() {
        let Ok(file) = path.symlink_metadata() else { continue };
        if file.dev() != parent.dev() || (!file.is_dir() && file.nlink() > 1 && !linked.insert(file.ino())) {
            continue;
        }
        taken.bytes += file.blocks() * BLOCK_BYTES;
        taken.inodes += 1;
        if file.is_dir() {
            paths.extend(path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()));
        }
    }
    taken
}

#[derive(Clone, Copy, Debug, Default)]
pub struct FileSystem {
    pub used: Taken,
    /// Without the blocks that only root may use.
    pub free: Taken,
}

/// Measures the file system of a path. If that fails, the result has no size.
pub fn file_system(path: &Path) -> FileSystem {
    let Ok(disk) = rustix::fs::statvfs(path) else { return FileSystem::default() };
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    let (used_blocks, used_inodes) =
        (disk.f_blocks.saturating_sub(disk.f_bfree), disk.f_files.saturating_sub(disk.f_ffree));
    FileSystem {
        used: Taken { bytes: bytes(used_blocks), inodes: used_inodes },
        free: Taken { bytes: bytes(disk.f_bavail), inodes: disk.f_ffree },
    }
}

/// Whether two paths are on one disk: in one file system, or in partitions of one device.
pub fn are_on_one_disk(one: &Path, other: &Path) -> bool {
    let disk_of = |path: &Path| {
        let device = rustix::fs::stat(path).ok()?.st_dev;
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let entry = std::path::PathBuf::from(format!("/sys/dev/block/{major}:{minor}"));
        if entry.join("partition").exists() { entry.join("..").canonicalize().ok() } else { Some(entry) }
    };
    disk_of(one).is_some_and(|disk| Some(disk) == disk_of(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_second_names_and_the_targets_of_links_take_no_room() {
        const MIB: u64 = 1 << 20;
        let folder = tempfile::tempdir().unwrap();
        let path = |name| folder.path().join(name);
        std::fs::write(path("data"), Vec::from_iter((0..MIB).map(|at| at.to_le_bytes()[0]))).unwrap();
        std::fs::hard_link(path("data"), path("again")).unwrap();
        std::fs::File::create(path("sparse")).unwrap().set_len(100 * MIB).unwrap();
        std::os::unix::fs::symlink("/usr", path("link")).unwrap();
        let taken = measure(folder.path());
        assert!((1..2 * MIB).contains(&taken.bytes) && taken.inodes == 4, "{taken:?}");
    }
}
