//! Compares two folders by their paths, metadata and whole contents, so that tests can check a copy. It shares no code
//! with the copying that it checks.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{SeekFrom, lgetxattr, llistxattr, seek};

#[derive(Debug, PartialEq)]
struct Facts {
    /// With the file's type.
    mode: u32,
    owner: (u32, u32),
    modified: (i64, i64),
    device: u64,
    link: Option<PathBuf>,
    /// The first path, in sorted order, with the same inode.
    first_name: PathBuf,
    names: u64,
    xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Starts and ends of the data between holes.
    extents: Vec<u64>,
}

#[derive(Default, PartialEq)]
pub(super) struct Snapshot {
    entries: BTreeMap<PathBuf, (Facts, Vec<u8>)>,
}

impl Snapshot {
    pub(super) fn of(root: &Path) -> Snapshot {
        let mut snapshot = Snapshot::default();
        snapshot.add(root, PathBuf::new(), &mut BTreeMap::new());
        snapshot
    }

    pub(super) fn has_content(&self, wanted: &[u8]) -> bool {
        self.entries.values().any(|(_, content)| content == wanted)
    }

    #[track_caller]
    pub(super) fn assert_shown_by(&self, root: &Path) {
        let found = Snapshot::of(root).entries;
        assert_eq!(self.entries.keys().collect::<Vec<_>>(), found.keys().collect::<Vec<_>>());
        for ((path, (facts, content)), (found_facts, found_content)) in self.entries.iter().zip(found.values()) {
            assert_eq!(facts, found_facts, "{path:?}");
            assert!(content == found_content, "the content of {path:?} differs");
        }
    }

    fn add(&mut self, root: &Path, relative: PathBuf, first_names: &mut BTreeMap<u64, PathBuf>) {
        let path = root.join(&relative);
        let status = fs::symlink_metadata(&path).unwrap();
        let facts = Facts {
            mode: status.mode(),
            owner: (status.uid(), status.gid()),
            modified: (status.mtime(), status.mtime_nsec()),
            device: status.rdev(),
            link: fs::read_link(&path).ok(),
            first_name: first_names.entry(status.ino()).or_insert(relative.clone()).clone(),
            names: status.nlink(),
            xattrs: xattrs(&path),
            extents: if status.is_file() { extents(&path) } else { Vec::new() },
        };
        let content = if status.is_file() { fs::read(&path).unwrap() } else { Vec::new() };
        if status.is_dir() {
            let mut names: Vec<_> = fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().file_name()).collect();
            names.sort();
            for name in names {
                self.add(root, relative.join(name), first_names);
            }
        }
        self.entries.insert(relative, (facts, content));
    }
}

fn xattrs(path: &Path) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut names = [0; 4096];
    let length = llistxattr(path, &mut names).unwrap();
    let with_value = |name: &[u8]| {
        let mut value = [0; 4096];
        let length = lgetxattr(path, name, &mut value).unwrap();
        (name.to_vec(), value[..length].to_vec())
    };
    names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()).map(with_value).collect()
}

fn extents(path: &Path) -> Vec<u64> {
    let file = File::open(path).unwrap();
    let mut edges = Vec::new();
    while let Ok(start) = seek(&file, SeekFrom::Data(edges.last().copied().unwrap_or(0))) {
        edges.extend([start, seek(&file, SeekFrom::Hole(start)).unwrap()]);
    }
    edges
}

#[track_caller]
pub(super) fn assert_same(source: &Path, target: &Path) {
    Snapshot::of(source).assert_shown_by(target);
}
