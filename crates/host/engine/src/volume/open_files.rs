//! Finds a process that has a file of a volume open. If that file were replaced, the process would go on writing to the
//! old file.

use std::collections::HashMap;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// A file that is open, with the name of the program that has it.
#[derive(Debug, PartialEq, Eq)]
pub struct OpenFile {
    pub path: PathBuf,
    pub program: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OpenFor {
    Anything,
    Writing,
}

/// Device and inode.
type FileId = (u64, u64);

fn id_of(file: &Metadata) -> FileId {
    (file.dev(), file.ino())
}

/// Returns an open file at or below the relative `path` of a volume. No link is followed. Blocks.
pub fn open_file(volume: &Path, path: &str) -> Option<OpenFile> {
    let is_folder = |folder: &Path| volume.join(folder).symlink_metadata().is_ok_and(|found| found.is_dir());
    if !Path::new(path).ancestors().skip(1).all(is_folder) {
        return None;
    }
    let programs = programs_by_file(OpenFor::Anything);
    let mut pending = vec![PathBuf::from(path)];
    while let Some(path) = pending.pop() {
        let Ok(found) = volume.join(&path).symlink_metadata() else { continue };
        if let Some(program) = programs.get(&id_of(&found)).filter(|_| found.is_file()) {
            return Some(OpenFile { path, program: program.clone() });
        }
        let entries = found.is_dir().then(|| fs::read_dir(volume.join(&path)).ok()).flatten();
        pending.extend(entries.into_iter().flatten().flatten().map(|entry| path.join(entry.file_name())));
    }
    None
}

/// Processes and files may end meanwhile, so errors are passed over.
pub(crate) fn programs_by_file(purpose: OpenFor) -> HashMap<FileId, String> {
    // The mode of a descriptor's link shows how the file was opened.
    let is_written = |link: &PathBuf| link.symlink_metadata().is_ok_and(|link| !link.permissions().readonly());
    let entries = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut programs = HashMap::new();
    for process in entries("/proc".into()) {
        let Ok(name) = fs::read_to_string(process.join("comm")) else { continue };
        let links = entries(process.join("fd")).filter(|link| purpose == OpenFor::Anything || is_written(link));
        let files = links.filter_map(|link| cached_id(&link));
        programs.extend(files.map(|file| (file, name.trim_end().to_owned())));
    }
    programs
}

/// Asks no file server, because some process may have a file on one that is down.
fn cached_id(link: &Path) -> Option<FileId> {
    use rustix::fs::{AtFlags, CWD, StatxFlags, makedev, statx};
    let found = statx(CWD, link, AtFlags::STATX_DONT_SYNC, StatxFlags::INO).ok()?;
    Some((makedev(found.stx_dev_major, found.stx_dev_minor), found.stx_ino))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_file_is_found_by_its_path_and_by_its_folder() {
        let volume = tempfile::tempdir().unwrap();
        fs::create_dir(volume.path().join("db")).unwrap();
        fs::write(volume.path().join("db/closed"), "").unwrap();
        let file = fs::File::create(volume.path().join("db/app.db")).unwrap();
        let found = |path| open_file(volume.path(), path).map(|found| found.path);
        assert_eq!([found("db"), found("db/app.db")], [Some("db/app.db".into()), Some("db/app.db".into())]);
        assert_eq!([found("db/closed"), found("missing/file")], [None, None]);
        drop(file);
    }
}
