//! Tests that a copy recovers when an update or a rollback is interrupted at any point by a kill, a power failure or a
//! full disk.

use std::fs::{self, File, Permissions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, PermissionsExt, lchown, symlink};
use std::path::Path;
use std::rc::Rc;

use proptest::collection::vec;
use proptest::test_runner::{Config, TestRunner};
use rustix::fs::{FallocateFlags, XattrFlags, fallocate, lsetxattr};

use super::generated::{ACL, CAPABILITY, apply, change, list};
use super::interruptions::{is_killed_at, observed};
use super::rig::{Connection, Disks, journal_of, noise};
use super::snapshot::Snapshot;
use crate::{Error, Result, RoundKind, recover};

/// Changes a source: stage 0 makes the committed state, 1 comes before a live round, and 2 before the last round.
type Story<'a> = &'a dyn Fn(&Path, usize);

/// A story with each kind of change, and with second changes of the same things.
fn every_kind_of_change(root: &Path, stage: usize) {
    let at = |name: &str| root.join(name);
    let open = |name: &str| File::options().write(true).create(true).truncate(false).open(at(name)).unwrap();
    let write = |name, offset, length| open(name).write_all_at(&noise(10 * stage as u8, length), offset).unwrap();
    let set = |name, key: &str, value| lsetxattr(at(name), key, value, XattrFlags::empty()).unwrap();
    let link = |first, name| fs::hard_link(at(first), at(name)).unwrap();
    match stage {
        0 => {
            for folder in ["tree/deep", "quiet", "private"] {
                fs::create_dir_all(at(folder)).unwrap();
            }
            for name in ["tree/deep/file", "becomes a folder", "program", "twin"] {
                write(name, 0, 100);
            }
            write("quiet/database", 0, 200_000);
            write("sparse", 70_000, 100);
            open("hollow").set_len(100).unwrap();
            link("twin", "tree/twin");
            link("twin", "other twin");
            symlink("twin", at("link")).unwrap();
            set("", "system.posix_acl_default", ACL);
            set("tree/deep", "user.a", b"one");
            set("program", "security.capability", CAPABILITY);
            fs::set_permissions(at("program"), Permissions::from_mode(0o4755)).unwrap();
        }
        1 => {
            write("quiet/database", 70_000, 10);
            write("quiet/database", 200_000, 10);
            write("tree/deep/file", 0, 10);
            write("tree/deep/new", 0, 10);
            write("hollow", 0, 5000);
            write("sparse", 0, 10);
            open("sparse").set_len(10).unwrap();
            fs::remove_file(at("becomes a folder")).unwrap();
            fs::create_dir(at("becomes a folder")).unwrap();
            link("program", "becomes a folder/program");
            fs::remove_file(at("other twin")).unwrap();
            write("other twin", 0, 10);
            lchown(at("link"), Some(7), None).unwrap();
            set("private", "user.a", b"two");
        }
        _ => {
            write("quiet/database", 70_000, 20);
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            fallocate(open("quiet/database"), flags, 4096, 8192).unwrap();
            open("quiet/database").set_len(140_000).unwrap();
            write("program", 0, 10);
            write("twin", 0, 10);
            fs::remove_dir_all(at("tree")).unwrap();
            symlink("quiet", at("tree")).unwrap();
            fs::remove_file(at("other twin")).unwrap();
            link("sparse", "other twin");
        }
    }
}

/// Makes a first copy of stage 0.
fn connect(source: &Path, target: &Path, story: Story<'_>) -> Connection {
    fs::remove_dir_all(source).unwrap();
    fs::create_dir(source).unwrap();
    story(source, 0);
    let mut connection = Connection::open(source, target);
    connection.last();
    connection
}

/// Runs update 1 up to the point at which the caller would store its number.
fn update(connection: &mut Connection, source: &Path, target: &Path, story: Story<'_>) -> Result<()> {
    connection.receiver.begin_update(&journal_of(target), 1)?;
    story(source, 1);
    connection.round(RoundKind::Live)?;
    story(source, 2);
    connection.round(RoundKind::Last).map(drop)
}

#[track_caller]
fn assert_recovers(target: &Path, committed: u64, expected: &Snapshot) {
    recover(target, &journal_of(target), committed).unwrap();
    expected.assert_shown_by(target);
    assert!(!journal_of(target).exists());
}

/// Returns the number of points in the update.
fn kill_at_every_point(source: &Path, target: &Path, story: Story<'_>) -> usize {
    let is_recovery_killed = |point, committed| is_killed_at(point, || recover(target, &journal_of(target), committed));
    let mut points = 0;
    loop {
        let mut connection = connect(source, target, story);
        let before = Snapshot::of(target);
        let is_killed = is_killed_at(points, || update(&mut connection, source, target, story));
        drop(connection);
        if !is_killed {
            // Each attempt gets one step further than the one before.
            assert!((0..).any(|point| !is_recovery_killed(point, 0)));
            assert_recovers(target, 0, &before);
            break;
        }
        is_recovery_killed(points * 7 % (points / 2 + 3), 0);
        assert_recovers(target, 0, &before);
        points += 1;
    }
    for point in 0.. {
        let mut connection = connect(source, target, story);
        update(&mut connection, source, target, story).unwrap();
        // The first kill comes between the storing of the number and the call.
        let is_killed = point == 0 || is_killed_at(point - 1, || connection.receiver.commit());
        drop(connection);
        is_recovery_killed(point % 3, 1);
        assert_recovers(target, 1, &Snapshot::of(source));
        if !is_killed {
            break;
        }
    }
    points
}

#[test]
fn a_kill_at_any_point_of_an_update_or_a_rollback_leaves_the_committed_state() {
    let disks = Disks::new();
    let points = kill_at_every_point(&disks.tmpfs(""), &disks.tmpfs(""), &every_kind_of_change);
    assert!(points > 50, "{points}");
}

#[test]
fn generated_updates_are_rolled_back_from_any_point() {
    let disks = Disks::new();
    let source = disks.tmpfs("");
    let target = disks.tmpfs("");
    let cases = std::env::var("PROPTEST_CASES").map_or(5, |cases| cases.parse().unwrap());
    let mut runner = TestRunner::new(Config { cases, failure_persistence: None, ..Config::default() });
    let result = runner.run(&[vec(change(), 10..30), vec(change(), 0..15), vec(change(), 0..15)], |stages| {
        for leftover in [journal_of(&target), target.clone()] {
            let _ = fs::remove_dir_all(leftover);
        }
        kill_at_every_point(&source, &target, &|root, stage| {
            for change in &stages[stage] {
                let _ = apply(root, change);
            }
        });
        Ok(())
    });
    result.unwrap();
}

/// Writes back what suits the journal least: all of the copy, and none of the log's records. The log's header is
/// written back too early in the live round, and not at all in the last round, which takes the log beyond 100 kB.
fn write_back_the_copy(target: &Path) {
    if let Ok(log) = File::open(journal_of(target).join("log"))
        && log.metadata().unwrap().len() < 100_000
    {
        let flags = libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
        // SAFETY: the call takes an open descriptor and no memory.
        assert_eq!(unsafe { libc::sync_file_range(log.as_raw_fd(), 0, 4096, flags) }, 0);
    }
    let mut entries = Vec::new();
    list(target.to_owned(), &mut entries);
    for (path, _) in entries.iter().filter(|(_, kind)| kind.is_file() || kind.is_dir()) {
        File::open(path).unwrap().sync_all().unwrap();
    }
}

/// Checks the recovery of a copy of the disk at every point. `write_back` stands for the kernel's own writing.
fn fail_the_power_at_every_point(write_back: fn(&Path)) {
    let disks = Rc::new(Disks::new());
    let source = disks.tmpfs("");
    let target = disks.ext4_of(16 << 20);
    let check = |committed, expected: Snapshot| {
        let disks = disks.clone();
        let target = target.clone();
        move || {
            write_back(&target);
            let survivor = disks.after_power_failure(&target);
            assert_recovers(&survivor, committed, &expected);
            disks.discard(&survivor);
            false
        }
    };
    let mut connection = connect(&source, &target, &every_kind_of_change);
    observed(check(0, Snapshot::of(&target)), || {
        update(&mut connection, &source, &target, &every_kind_of_change).unwrap();
        drop(connection);
        recover(&target, &journal_of(&target), 0).unwrap();
    });

    let mut connection = connect(&source, &target, &every_kind_of_change);
    update(&mut connection, &source, &target, &every_kind_of_change).unwrap();
    observed(check(1, Snapshot::of(&source)), || connection.receiver.commit().unwrap());
}

#[test]
fn a_power_failure_that_loses_the_changes_leaves_the_committed_state() {
    fail_the_power_at_every_point(|_| {});
}

#[test]
fn a_power_failure_that_keeps_the_changes_and_loses_the_unsynced_log_leaves_the_committed_state() {
    fail_the_power_at_every_point(write_back_the_copy);
}

/// Takes all room that is left on the disk, even that of root.
fn fill_disk(target: &Path) {
    let filler = File::create(target.with_file_name("filler")).unwrap();
    let mut offset = 0;
    for length in [1 << 20, 4096] {
        // ext4 hands freed blocks out again only after a sync.
        rustix::fs::syncfs(&filler).unwrap();
        while fallocate(&filler, FallocateFlags::empty(), offset, length).is_ok() {
            offset += length;
        }
    }
}

#[test]
fn a_rollback_on_a_full_disk_restores_cut_files_and_removed_folders() {
    let disks = Disks::new();
    let source = disks.tmpfs("");
    let story = |root: &Path, stage| match stage {
        0 => {
            fs::write(root.join("log"), noise(0, 2 << 20)).unwrap();
            (0..400).for_each(|number| fs::create_dir_all(root.join(format!("tree/{number}"))).unwrap());
        }
        1 => fs::write(root.join("log"), "").unwrap(),
        _ => fs::remove_dir_all(root.join("tree")).unwrap(),
    };
    for target in [disks.tmpfs("size=8m"), disks.ext4_of(32 << 20)] {
        let mut connection = connect(&source, &target, &story);
        let before = Snapshot::of(&target);
        update(&mut connection, &source, &target, &story).unwrap();
        drop(connection);
        fill_disk(&target);
        assert_recovers(&target, 0, &before);
    }
}

#[test]
fn an_update_whose_old_blocks_do_not_fit_says_so_and_is_rolled_back() {
    let disks = Disks::new();
    let source = disks.tmpfs("");
    let target = disks.tmpfs("size=4m");
    let story = |root: &Path, stage| fs::write(root.join("file"), noise(10 * stage as u8, 2 << 20)).unwrap();
    let mut connection = connect(&source, &target, &story);
    let before = Snapshot::of(&target);
    let error = update(&mut connection, &source, &target, &story).unwrap_err();
    assert!(matches!(error, Error::NoRoom { needed: 0x20_0000, .. }), "{error}");
    drop(connection);
    assert_recovers(&target, 0, &before);
}
