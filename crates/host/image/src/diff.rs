//! `docker diff`: what a container changed in the files of its image.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::Result;
use super::pack::{Entry, open_directory, walk};

/// Mount points and files that the engine makes in every container. Docker has them in a layer of their own.
const MOUNT_POINTS: [&str; 13] = [
    ".dockerenv",
    "dev",
    "dev/console",
    "dev/mqueue",
    "dev/pts",
    "dev/shm",
    "etc",
    "etc/hostname",
    "etc/hosts",
    "etc/mtab",
    "etc/resolv.conf",
    "proc",
    "sys",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    Modified,
    Added,
    Deleted,
}

/// A changed file, with its path in the container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileChange {
    pub path: PathBuf,
    pub kind: ChangeKind,
}

/// Compares an overlay's upper directory with the layers below it, which begin with the topmost. Parents of added and
/// deleted files count as modified.
pub fn changes(upper: &Path, layers: &[PathBuf]) -> Result<Vec<FileChange>> {
    let layers = layers.iter().map(|layer| open_directory(layer)).collect::<Result<Vec<_>>>()?;
    let mut changes = Vec::new();
    let mut listed = BTreeSet::new();
    walk(&open_directory(upper)?, Path::new(""), &[], upper, |relative, entry| {
        let kind = match below(&layers, relative)? {
            _ if relative.as_os_str().is_empty() => return Ok(()),
            _ if entry.is_whiteout() => ChangeKind::Deleted,
            None if MOUNT_POINTS.iter().any(|known| relative == Path::new(known)) => return Ok(()),
            None => ChangeKind::Added,
            Some(old) if entry.meta.is_dir() && old.meta.is_dir() && old.meta.mode() == entry.meta.mode() => {
                return Ok(());
            }
            Some(_) => ChangeKind::Modified,
        };
        let parent = relative.parent().filter(|parent| !parent.as_os_str().is_empty());
        if let Some(parent) =
            parent.filter(|parent| kind != ChangeKind::Modified && listed.insert(parent.to_path_buf()))
        {
            changes.push(FileChange { path: Path::new("/").join(parent), kind: ChangeKind::Modified });
        }
        listed.insert(relative.to_owned());
        changes.push(FileChange { path: Path::new("/").join(relative), kind });
        Ok(())
    })?;
    Ok(changes)
}

/// Returns the file that the layers show at a path.
fn below(layers: &[OwnedFd], path: &Path) -> std::io::Result<Option<Entry>> {
    for layer in layers {
        if let Some(entry) = Entry::open(layer, path)? {
            return Ok((!entry.is_whiteout()).then_some(entry));
        }
        // A parent that is deleted or replaced here hides the layers below.
        for parent in path.ancestors().skip(1).filter(|parent| !parent.as_os_str().is_empty()) {
            if Entry::open(layer, parent)?.is_some_and(|parent| !parent.meta.is_dir() || parent.is_opaque()) {
                return Ok(None);
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn files_are_compared_with_the_layers_that_show_them() {
        let folder = tempfile::tempdir().unwrap();
        let at = |path: &str| folder.path().join(path);
        let write = |path: &str| {
            fs::create_dir_all(at(path).parent().unwrap()).unwrap();
            fs::write(at(path), path).unwrap();
        };
        let whiteout = |path: &str| {
            let mode = rustix::fs::Mode::empty();
            rustix::fs::mknodat(rustix::fs::CWD, at(path), rustix::fs::FileType::CharacterDevice, mode, 0).unwrap();
        };
        for file in ["low/etc/passwd", "low/etc/group", "low/var/log/old", "low/gone/file", "top/etc/motd"] {
            write(file);
        }
        whiteout("top/gone");
        for file in ["upper/etc/passwd", "upper/etc/hosts", "upper/var/log/new", "upper/gone/file"] {
            write(file);
        }
        whiteout("upper/etc/group");
        let found = changes(&at("upper"), &[at("top"), at("low")]).unwrap();
        let shown: Vec<String> = found.iter().map(|c| format!("{:?} {}", c.kind, c.path.display())).collect();
        let expected = [
            "Modified /etc",
            "Deleted /etc/group",
            "Modified /etc/passwd",
            "Added /gone",
            "Added /gone/file",
            "Modified /var/log",
            "Added /var/log/new",
        ];
        assert_eq!(shown, expected);
    }
}
