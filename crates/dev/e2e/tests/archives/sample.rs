//! A test fixture: a random file tree, and checks that a copy of the tree equals the original.
//!
//! GNU tar packs, unpacks and compares the trees. `tar --compare` ignores some attributes, so the checks read those
//! attributes from the files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use skep_e2e::{Lab, Ran};

use crate::archives::tree::{HOLE_BYTES, Traits, grow};

/// GNU tar, with the options that make it keep everything.
pub(crate) const TAR: &str = "/usr/bin/tar --numeric-owner --xattrs --xattrs-include=* --warning=no-timestamp";

/// A tree named `t` in a folder, with its archive `t.tar` beside it.
pub(crate) struct Sample {
    seed: u64,
    folder: tempfile::TempDir,
}

impl Sample {
    pub(crate) fn new(seed: u64, traits: Traits) -> Self {
        let sample = Self { seed, folder: tempfile::tempdir().unwrap() };
        grow(&sample.folder.path().join("t"), seed, traits);
        tar(sample.folder.path(), &["--format=posix", "--sparse", "-cf", "t.tar", "t"]).ok();
        sample.check_archive("GNU tar alone", &sample.path("t.tar"));
        sample
    }

    /// Returns the path of a file beside the tree.
    pub(crate) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.folder.path().display())
    }

    /// Checks the tree `t` in `directory`.
    pub(crate) fn check_directory(&self, way: &str, directory: &Path) {
        let context = format!("{way}, with SKEP_E2E_SEED={}", self.seed);
        let expected = describe(&self.folder.path().join("t"));
        let found = describe(&directory.join("t"));
        for path in expected.keys().chain(found.keys()) {
            assert_eq!(found.get(path), expected.get(path), "{context}: {path:?}");
        }
        let compared = tar(directory, &["--compare", "-f", &self.path("t.tar")]);
        assert_eq!(compared.code, 0, "{context}: {compared:#?}");
    }

    /// Checks the tree `t` in an archive, and returns the unpacked files.
    pub(crate) fn check_archive(&self, way: &str, archive: &str) -> tempfile::TempDir {
        let unpacked = tempfile::tempdir().unwrap();
        let ran = tar(unpacked.path(), &["--delay-directory-restore", "-xf", archive, "t"]);
        assert_eq!((ran.code, ran.stderr.as_str()), (0, ""), "{way}, with SKEP_E2E_SEED={}", self.seed);
        self.check_directory(way, unpacked.path());
        unpacked
    }

    /// Checks `/t` as a running container sees it. No code of the daemon reads the files.
    pub(crate) fn check_container(&self, way: &str, lab: &Lab, node: usize, container: &str) {
        let root =
            format!("/proc/{}/root", lab.docker(node, &format!("inspect -f {{{{.State.Pid}}}} {container}")).ok());
        let archive = self.path("seen.tar");
        let pack = ["--format=posix", "--sparse", "-C", &root, "-cf", &archive, "t"];
        lab.on(node, &Vec::from_iter(TAR.split(' ').chain(pack))).ok();
        let seen = self.check_archive(way, &archive);
        if !lab.is_dockerd() {
            assert_eq!(sparse_files(seen.path()), sparse_files(self.folder.path()), "{way}: the files with holes");
        }
    }
}

fn tar(directory: &Path, arguments: &[&str]) -> Ran {
    let words = Vec::from_iter(TAR.split(' ').chain(arguments.iter().copied()));
    Ran::new(words.join(" "), Command::new(words[0]).args(&words[1..]).current_dir(directory).output().unwrap())
}

/// Returns the paths below `top`, relative to it.
fn paths(top: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(top).unwrap_or_else(|error| panic!("{}: {error}", top.display())) {
        let entry = entry.unwrap();
        let name = PathBuf::from(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            found.extend(paths(&entry.path()).iter().map(|below| name.join(below)));
        }
        found.push(name);
    }
    found
}

fn describe(top: &Path) -> BTreeMap<PathBuf, String> {
    let line = |path: &Path| {
        let meta = fs::symlink_metadata(path).unwrap();
        let owner = format!("{}:{}", meta.uid(), meta.gid());
        format!("mode {:o}, {owner}, time {}, {} links, {:?}", meta.mode(), meta.mtime(), meta.nlink(), xattrs(path))
    };
    paths(top).into_iter().map(|path| (path.clone(), line(&top.join(path)))).collect()
}

/// Leaves out the labels that a host with SELinux gives to every file.
fn xattrs(path: &Path) -> BTreeMap<String, String> {
    let mut names = [0; 4096];
    let length = rustix::fs::llistxattr(path, &mut names[..]).unwrap();
    let names = str::from_utf8(&names[..length]).unwrap().split_terminator('\0');
    let read = |name: &str| {
        let mut value = [0; 4096];
        let length = rustix::fs::lgetxattr(path, name, &mut value[..]).unwrap();
        (name.to_owned(), value[..length].escape_ascii().to_string())
    };
    names.filter(|name| *name != "security.selinux").map(read).collect()
}

fn sparse_files(directory: &Path) -> BTreeSet<PathBuf> {
    let top = directory.join("t");
    let has_hole = |path: &PathBuf| {
        let meta = fs::symlink_metadata(top.join(path)).unwrap();
        meta.blocks() * 512 + HOLE_BYTES < meta.len()
    };
    paths(&top).into_iter().filter(has_hole).collect()
}
