//! Property tests: a generated file tree is copied several times, with generated changes to the tree in between.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, TestRunner};
use rustix::fs::{AtFlags, CWD, FallocateFlags, FileType, Mode, Timespec, Timestamps, XattrFlags};

use super::rig::{Connection, Disks, noise, settle};
use super::snapshot::assert_same;

/// Few names, so that changes meet the same paths again.
const NAMES: [&[u8]; 4] = [b"a", b"b", b"not \xff\xfe UTF-8\n", &[b'n'; 255]];

/// Owner rwx, user 1234 r-x, group r--, mask r-x, others nothing.
pub(super) const ACL: &[u8] =
    b"\x02\0\0\0\x01\0\x07\0\xff\xff\xff\xff\x02\0\x05\0\xd2\x04\0\0\x04\0\x04\0\xff\xff\xff\xff\
    \x10\0\x05\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";
/// CAP_NET_BIND_SERVICE, permitted and effective.
pub(super) const CAPABILITY: &[u8] = b"\x01\0\0\x02\0\x04\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
const XATTRS: [(&str, &[u8]); 7] = [
    ("user.a", b"one"),
    ("user.a", b"two"),
    ("user.empty", b""),
    ("trusted.a", b"\0\xff"),
    ("security.capability", CAPABILITY),
    ("system.posix_acl_access", ACL),
    ("system.posix_acl_default", ACL),
];

/// A name in one of the folders that exist.
#[derive(Clone, Debug)]
pub(super) struct Place(Index, usize);

#[derive(Clone, Debug)]
pub(super) enum Change {
    MakeFolder(Place),
    MakeFile(Place, u8, usize),
    MakeSymlink(Place, &'static str),
    MakeNode(Place, FileType, u32),
    HardLink(Index, Place),
    Rename(Index, Place),
    Remove(Index),
    /// Writes, and then restores the modification time.
    Write(Index, u64, u8, usize),
    Resize(Index, u64),
    Punch(Index, u64, u64),
    Chmod(Index, u32),
    Chown(Index, u32, u32),
    Touch(Index, i64, i64),
    SetXattr(Index, usize),
    RemoveXattr(Index, usize),
}

pub(super) fn change() -> impl Strategy<Value = Change> {
    let place = || (any::<Index>(), 0..NAMES.len()).prop_map(|(folder, name)| Place(folder, name));
    let entry = any::<Index>;
    let offset = || prop_oneof![0..300_000u64, (0..5u64).prop_map(|block| block << 16)];
    let length = || prop_oneof![0..3usize, 0..200_000usize, Just(1 << 16)];
    let node = select(vec![FileType::Fifo, FileType::Socket, FileType::CharacterDevice, FileType::BlockDevice]);
    prop_oneof![
        3 => place().prop_map(Change::MakeFolder),
        5 => (place(), any::<u8>(), length()).prop_map(|(place, seed, length)| Change::MakeFile(place, seed, length)),
        1 => (place(), select(vec!["a", "..", "/nowhere"])).prop_map(|(place, to)| Change::MakeSymlink(place, to)),
        1 => (place(), node, 0..2u32).prop_map(|(place, kind, minor)| Change::MakeNode(place, kind, minor)),
        4 => (entry(), place()).prop_map(|(entry, place)| Change::HardLink(entry, place)),
        2 => (entry(), place()).prop_map(|(entry, place)| Change::Rename(entry, place)),
        1 => entry().prop_map(Change::Remove),
        3 => (entry(), offset(), any::<u8>(), length())
            .prop_map(|(file, offset, seed, length)| Change::Write(file, offset, seed, length)),
        1 => (entry(), offset()).prop_map(|(file, size)| Change::Resize(file, size)),
        2 => (entry(), offset(), offset()).prop_map(|(file, offset, length)| Change::Punch(file, offset, length)),
        2 => (entry(), 0..0o10000u32).prop_map(|(entry, mode)| Change::Chmod(entry, mode)),
        2 => (entry(), 0..3u32, 0..3u32).prop_map(|(entry, uid, gid)| Change::Chown(entry, uid * 70_000, gid)),
        1 => (entry(), -1_000_000..5_000_000_000i64, 0..1_000_000_000i64)
            .prop_map(|(entry, seconds, nanos)| Change::Touch(entry, seconds, nanos)),
        4 => (entry(), 0..XATTRS.len()).prop_map(|(entry, which)| Change::SetXattr(entry, which)),
        2 => (entry(), 0..XATTRS.len()).prop_map(|(entry, which)| Change::RemoveXattr(entry, which)),
    ]
}

pub(super) fn list(path: PathBuf, entries: &mut Vec<(PathBuf, fs::FileType)>) {
    let kind = fs::symlink_metadata(&path).unwrap().file_type();
    entries.push((path.clone(), kind));
    if kind.is_dir() {
        fs::read_dir(path).unwrap().for_each(|entry| list(entry.unwrap().path(), entries));
    }
}

fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path).or_else(|_| fs::remove_dir_all(path))
}

/// Fails for a change that is impossible in this tree, such as a default ACL on a file.
pub(super) fn apply(root: &Path, change: &Change) -> io::Result<()> {
    let mut entries = Vec::new();
    list(root.to_owned(), &mut entries);
    entries.sort_by(|left, right| left.0.cmp(&right.0));
    let pick = |index: &Index, fits: fn(&fs::FileType) -> bool| {
        let fitting: Vec<_> = entries.iter().filter(|(_, kind)| fits(kind)).collect();
        if fitting.is_empty() { Err(io::Error::other("no such entry")) } else { Ok(index.get(&fitting).0.clone()) }
    };
    let any = |index| pick(index, |_| true);
    let below_root =
        |index| any(index).and_then(|path| if path == root { Err(io::Error::other("root")) } else { Ok(path) });
    let file = |index| File::options().write(true).open(pick(index, fs::FileType::is_file)?);
    let cleared = |Place(folder, name): &Place| {
        let path = pick(folder, fs::FileType::is_dir)?.join(OsStr::from_bytes(NAMES[*name]));
        let _ = remove(&path);
        io::Result::Ok(path)
    };
    match change {
        Change::MakeFolder(place) => fs::create_dir(cleared(place)?),
        Change::MakeFile(place, seed, length) => fs::write(cleared(place)?, noise(*seed, *length)),
        Change::MakeSymlink(place, to) => symlink(to, cleared(place)?),
        Change::MakeNode(place, kind, minor) => {
            // Major 240 is reserved for experiments, so the node leads to no device.
            Ok(rustix::fs::mknodat(CWD, cleared(place)?, *kind, Mode::RUSR, rustix::fs::makedev(240, *minor))?)
        }
        Change::HardLink(entry, place) => fs::hard_link(pick(entry, |kind| !kind.is_dir())?, cleared(place)?),
        Change::Rename(entry, place) => fs::rename(below_root(entry)?, cleared(place)?),
        Change::Remove(entry) => remove(&below_root(entry)?),
        Change::Write(entry, offset, seed, length) => {
            let file = file(entry)?;
            let modified = file.metadata()?.modified()?;
            file.write_all_at(&noise(*seed, *length), *offset)?;
            file.set_modified(modified)
        }
        Change::Resize(entry, size) => file(entry)?.set_len(*size),
        Change::Punch(entry, offset, length) => {
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            Ok(rustix::fs::fallocate(file(entry)?, flags, *offset, *length)?)
        }
        Change::Chmod(entry, mode) => {
            fs::set_permissions(pick(entry, |kind| !kind.is_symlink())?, Permissions::from_mode(*mode))
        }
        Change::Chown(entry, uid, gid) => lchown(any(entry)?, Some(*uid), Some(*gid)),
        Change::Touch(entry, seconds, nanos) => {
            let time = Timespec { tv_sec: *seconds, tv_nsec: *nanos };
            let times = Timestamps { last_access: time, last_modification: time };
            Ok(rustix::fs::utimensat(CWD, any(entry)?, &times, AtFlags::SYMLINK_NOFOLLOW)?)
        }
        Change::SetXattr(entry, which) => {
            Ok(rustix::fs::lsetxattr(any(entry)?, XATTRS[*which].0, XATTRS[*which].1, XattrFlags::empty())?)
        }
        Change::RemoveXattr(entry, which) => Ok(rustix::fs::lremovexattr(any(entry)?, XATTRS[*which].0)?),
    }
}

#[derive(Clone, Debug)]
struct Step {
    changes: Vec<Change>,
    is_last_round: bool,
    has_new_connection: bool,
}

fn step() -> impl Strategy<Value = Step> {
    (vec(change(), 0..20), prop::bool::weighted(0.3), prop::bool::weighted(0.25))
        .prop_map(|(changes, is_last_round, has_new_connection)| Step { changes, is_last_round, has_new_connection })
}

#[test]
fn every_round_makes_an_exact_copy_whatever_changed_before_it() {
    let disks = Disks::new();
    let source = disks.ext4();
    let target = disks.ext4();
    let cases = std::env::var("PROPTEST_CASES").map_or(48, |cases| cases.parse().unwrap());
    let mut runner = TestRunner::new(Config { cases, failure_persistence: None, ..Config::default() });
    let result = runner.run(&vec(step(), 3..7), |steps| {
        for root in [&source, &target] {
            remove(root).unwrap();
            fs::create_dir(root).unwrap();
        }
        let mut connection = Connection::open(&source, &target);
        for step in steps {
            for change in &step.changes {
                let _ = apply(&source, change);
            }
            if step.has_new_connection {
                std::mem::replace(&mut connection, Connection::open(&source, &target)).close().unwrap();
            }
            if step.is_last_round {
                connection.last();
            } else {
                settle();
                connection.live();
            }
            assert_same(&source, &target);
        }
        connection.close().unwrap();
        Ok(())
    });
    result.unwrap();
}

#[test]
fn setuid_capabilities_and_acls_survive_a_change_of_owner_and_content() {
    let disks = Disks::new();
    let source = disks.ext4();
    let target = disks.ext4();
    let program = source.join("program");
    let mut connection = Connection::open(&source, &target);
    for (owner, content) in [(1, "first"), (2, "first"), (2, "other")] {
        fs::write(&program, content).unwrap();
        lchown(&program, Some(owner), Some(owner)).unwrap();
        for (name, value) in XATTRS {
            let holder = if name.ends_with("default") { &source } else { &program };
            rustix::fs::setxattr(holder, name, value, XattrFlags::empty()).unwrap();
        }
        fs::set_permissions(&program, Permissions::from_mode(0o6750)).unwrap();
        connection.last();
        assert_same(&source, &target);
    }
}
