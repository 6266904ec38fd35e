//! Helpers for the backup tests: they fill volumes with test files, and compare a restored folder with the original.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::fixture::output_of;

pub(crate) const SPARSE_BYTES: u64 = 2 << 20;

/// Returns data that does not compress.
pub(crate) fn noise(length: usize) -> Vec<u8> {
    let mut data = vec![0; length];
    rand::fill(&mut data[..]);
    data
}

/// Fills a folder with every kind of entry and metadata.
pub(crate) fn make_awkward(folder: &Path) {
    fs::write(folder.join("large"), noise(700_000)).unwrap();
    fs::write(folder.join(OsStr::from_bytes(b"latin-\xe9 \"quoted\" \\ \n")), "name").unwrap();
    let sparse = File::create(folder.join("sparse")).unwrap();
    sparse.write_all_at(b"island", SPARSE_BYTES / 2 + 17).unwrap();
    sparse.set_len(SPARSE_BYTES).unwrap();
    let script = "
        mkdir -p a/b/c a.b empty shared; touch nothing
        for n in $(seq 100); do echo $n > a/b/$n; done
        echo linked > a/first; ln a/first a/b/c/second; ln a/first third; chown 70:71 third
        ln -s /nowhere/at/all dangling; chown -h 72:73 dangling; ln -s a to-folder
        mkfifo -m 640 fifo; chown 74:75 fifo; mknod -m 600 null c 1 3
        echo program > setuid; chown 1234:4321 setuid; chmod 6755 setuid
        echo program > capable; chown 33:33 capable; setcap cap_net_bind_service=ep capable
        echo private > acl; setfacl -m u:1234:rw,g:77:r acl
        echo older > shared/before-the-acl; setfacl -d -m u:1234:rwx shared; chmod 3775 shared
        touch -d '1960-02-03 04:05:06.789012345' nothing; chmod 555 a/b/c
        chown 999:998 .; chmod 750 .";
    output_of(Command::new("sh").args(["-ec", script]).current_dir(folder));
    rustix::fs::setxattr(folder.join("large"), "user.note", b"\0\xff", rustix::fs::XattrFlags::empty()).unwrap();
}

/// Returns all that a restore must keep, for the folder itself and for each entry in it.
pub(crate) fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut described = BTreeMap::new();
    let mut first_names = BTreeMap::new();
    for relative in paths(root) {
        let path = root.join(&relative);
        let stat = path.symlink_metadata().unwrap();
        let mut content = DefaultHasher::new();
        if stat.is_file() {
            content.write(&fs::read(&path).unwrap());
        }
        let text = format!(
            "mode {:o} owner {}:{} time {}.{} device {} content {:x} link {:?} same as {:?} attributes {:?}",
            stat.mode(),
            stat.uid(),
            stat.gid(),
            stat.mtime(),
            stat.mtime_nsec(),
            stat.rdev(),
            content.finish(),
            fs::read_link(&path).ok(),
            first_names.entry(stat.ino()).or_insert(relative.clone()),
            attributes(&path),
        );
        described.insert(relative, text);
    }
    described
}

#[track_caller]
pub(crate) fn assert_same(original: &Path, copy: &Path) {
    assert_matches(&describe(original), copy);
}

#[track_caller]
pub(crate) fn assert_matches(original: &BTreeMap<PathBuf, String>, copy: &Path) {
    let copy = describe(copy);
    assert_eq!(Vec::from_iter(original.keys()), Vec::from_iter(copy.keys()));
    for (path, text) in original {
        assert_eq!(text, &copy[path], "{path:?}");
    }
}

/// Returns the sorted paths below `root`, relative to it. The first is the empty one.
fn paths(root: &Path) -> Vec<PathBuf> {
    let mut paths = vec![PathBuf::new()];
    let mut next = 0;
    while let Some(relative) = paths.get(next).cloned() {
        if root.join(&relative).symlink_metadata().unwrap().is_dir() {
            let entries = fs::read_dir(root.join(&relative)).unwrap();
            paths.extend(entries.map(|entry| relative.join(entry.unwrap().file_name())));
        }
        next += 1;
    }
    paths.sort();
    paths
}

/// Returns the regular files below `root`, sorted.
pub(crate) fn files_in(root: &Path) -> Vec<PathBuf> {
    paths(root).into_iter().map(|path| root.join(path)).filter(|path| path.is_file()).collect()
}

fn attributes(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut list = [0; 1024];
    let length = rustix::fs::llistxattr(path, &mut list[..]).unwrap();
    let read = |name: &str| {
        let mut value = [0; 1024];
        let length = rustix::fs::lgetxattr(path, name, &mut value[..]).unwrap();
        (name.to_owned(), value[..length].to_vec())
    };
    str::from_utf8(&list[..length]).unwrap().split_terminator('\0').map(read).collect()
}
