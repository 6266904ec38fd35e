//! Tests of copying a folder that does not change meanwhile: what is read, what is sent, and what is on disk
//! afterwards.

use std::fs::{self, File};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt, MetadataExt, symlink};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, mkdirat, openat};
use rustix::mount::mount_bind;

use super::rig::{Connection, Disks, mount_tmpfs, noise, settle};
use super::snapshot::{Snapshot, assert_same};
use crate::{Error, Progress, Receiver, RoundKind, serve};

const BLOCK: u64 = 64 << 10;

fn overwrite(path: &Path, offset: u64, bytes: &[u8]) {
    File::options().write(true).open(path).unwrap().write_all_at(bytes, offset).unwrap();
}

#[test]
fn a_later_round_reads_only_changed_files_and_sends_only_changed_blocks() {
    let disks = Disks::new();
    let source = disks.ext4();
    let target = disks.ext4();
    // More entries than one batch holds, with hard links from batch to batch.
    for number in 0..2200 {
        fs::write(source.join(format!("{number}")), "four").unwrap();
    }
    for number in 0..100 {
        fs::hard_link(source.join(format!("{number}")), source.join(format!("link {number}"))).unwrap();
    }
    fs::write(source.join("large"), noise(0, 10 * BLOCK as usize)).unwrap();
    let total_bytes = 2200 * 4 + 10 * BLOCK;
    settle();

    let mut connection = Connection::open(&source, &target);
    let mut reports = Vec::new();
    let first = connection.receiver.round(RoundKind::Live, &mut |progress| reports.push(progress)).unwrap();
    assert_eq!((first.files, first.total_bytes, first.sent_bytes), (2301, total_bytes, total_bytes));
    let start = Progress { files_done: 0, files_total: 2301, bytes_done: 0, bytes_total: total_bytes };
    assert_eq!(reports.first(), Some(&start));
    assert_eq!(reports.last(), Some(&Progress { files_done: 2301, bytes_done: total_bytes, ..start }));
    assert_eq!(connection.live().read_bytes, 0);

    overwrite(&source.join("large"), 3 * BLOCK + 5, b"\0");
    let last = connection.last();
    assert_eq!((last.read_bytes, last.sent_bytes), (11 * BLOCK, BLOCK));
    assert_same(&source, &target);
    connection.close().unwrap();
}

#[test]
fn a_new_connection_finds_a_difference_behind_equal_size_and_time() {
    let disks = Disks::new();
    let source = disks.ext4();
    let target = disks.ext4();
    fs::write(source.join("file"), noise(0, 4 * BLOCK as usize)).unwrap();
    Connection::open(&source, &target).last();
    overwrite(&target.join("file"), BLOCK, b"\0");
    let modified = fs::metadata(source.join("file")).unwrap().modified().unwrap();
    File::open(target.join("file")).unwrap().set_modified(modified).unwrap();

    assert_eq!(Connection::open(&source, &target).last().sent_bytes, BLOCK);
    assert_same(&source, &target);
}

#[test]
fn the_copy_survives_a_power_failure_after_any_round() {
    let disks = Disks::new();
    let source = disks.ext4();
    let target = disks.ext4();
    fs::create_dir(source.join("folder")).unwrap();
    fs::write(source.join("folder/file"), noise(0, 100_000)).unwrap();
    let changes: [&dyn Fn(); 6] = [
        &|| {},
        &|| overwrite(&source.join("folder/file"), 7, b"\0"),
        &|| fs::write(source.join("folder/new"), "new").unwrap(),
        &|| fs::remove_file(source.join("folder/new")).unwrap(),
        &|| symlink("file", source.join("folder/link")).unwrap(),
        &|| std::os::unix::fs::lchown(source.join("folder/link"), Some(1), None).unwrap(),
    ];
    let mut connection = Connection::open(&source, &target);
    for change in changes {
        change();
        settle();
        connection.live();
        assert_same(&source, &disks.after_power_failure(&target));
    }
}

#[test]
fn a_terabyte_of_holes_takes_neither_time_nor_room() {
    let disks = Disks::new();
    let source = disks.ext4();
    let target = disks.ext4();
    File::create(source.join("sparse")).unwrap().set_len(1 << 40).unwrap();
    overwrite(&source.join("sparse"), 1 << 39, b"middle");
    for _ in 0..2 {
        assert_eq!(Connection::open(&source, &target).last().read_bytes, 4096);
    }
    let copy = File::open(target.join("sparse")).unwrap();
    let mut middle = [0; 6];
    copy.read_exact_at(&mut middle, 1 << 39).unwrap();
    let status = copy.metadata().unwrap();
    assert_eq!((&middle, status.len(), status.blocks()), (b"middle", 1 << 40, 8));
}

/// Opens the folder at the end of a chain of folders, and makes those that are missing.
fn descend(root: &Path, name: &str, depth: usize) -> OwnedFd {
    (0..depth).fold(File::open(root).unwrap().into(), |folder, _| {
        let _ = mkdirat(&folder, name, Mode::RWXU);
        openat(&folder, name, OFlags::DIRECTORY, Mode::empty()).unwrap()
    })
}

#[test]
fn paths_beyond_path_max_are_copied_and_removed_up_to_the_stated_limit() {
    let disks = Disks::new();
    let source = disks.ext4();
    let target = disks.ext4();
    let name = "n".repeat(39);
    let bottom = descend(&source, &name, 400);
    let file = openat(&bottom, "file", OFlags::CREATE | OFlags::WRONLY, Mode::RUSR).unwrap();
    File::from(file).write_all_at(b"deep", 0).unwrap();

    let mut connection = Connection::open(&source, &target);
    connection.last();
    let copy = openat(descend(&target, &name, 400), "file", OFlags::RDONLY, Mode::empty()).unwrap();
    assert_eq!(std::io::read_to_string(File::from(copy)).unwrap(), "deep");

    fs::rename(source.join(&name), source.with_file_name("aside")).unwrap();
    connection.last();
    assert_same(&source, &target);

    descend(&source, &name, 410);
    let error = connection.round(RoundKind::Live).unwrap_err().to_string();
    assert!(error.ends_with("exceeds the limit of 16384 bytes in a path") && error.len() < 400, "{error}");
}

/// Ways to mount something on the first path: another file system, and a folder or a file of the same one. The second
/// path is free for the origin. Each returns the path of a mounted file.
const MOUNTS: [fn(&Path, &Path) -> PathBuf; 3] = [
    |point, _| {
        fs::create_dir(point).unwrap();
        mount_tmpfs(point, "");
        point.join("file")
    },
    |point, origin| {
        fs::create_dir(point).and(fs::create_dir(origin)).unwrap();
        mount_bind(origin, point).unwrap();
        point.join("file")
    },
    |point, origin| {
        fs::write(point, "").and(fs::write(origin, "")).unwrap();
        mount_bind(origin, point).unwrap();
        point.to_owned()
    },
];

#[test]
fn a_mount_in_the_source_fails_every_round_by_its_name() {
    let disks = Disks::new();
    for mount in MOUNTS {
        let source = disks.tmpfs("");
        let mut caught_up = Connection::open(&source, &disks.tmpfs(""));
        caught_up.live();
        let point = source.join("archive");
        mount(&point, &source.join("origin"));
        let first_round = Connection::open(&source, &disks.tmpfs("")).round(RoundKind::Live);
        for round in [first_round, caught_up.round(RoundKind::Last)] {
            let error = round.unwrap_err().to_string();
            assert!(error.contains(&format!("{point:?} is a mount point")), "{error}");
        }
    }
}

#[test]
fn a_mount_in_the_target_is_neither_emptied_nor_overwritten() {
    let disks = Disks::new();
    for mount in MOUNTS {
        let (source, disk) = (disks.tmpfs(""), disks.tmpfs(""));
        let target = disk.join("copy");
        fs::create_dir_all(target.join("folder")).unwrap();
        let file = mount(&target.join("folder/mount"), &disk.join("origin"));
        fs::write(&file, "mounted").unwrap();
        let assert_refused = || {
            let error = Connection::open(&source, &target).round(RoundKind::Last).unwrap_err().to_string();
            assert_eq!(error, r#"cannot replace "folder/mount": it is a mount point on the target; unmount it"#);
            assert_eq!(fs::read_to_string(&file).unwrap(), "mounted");
        };
        assert_refused();
        fs::create_dir(source.join("folder")).unwrap();
        fs::write(source.join("folder/mount"), "other").unwrap();
        assert_refused();
    }
}

#[test]
fn links_in_an_older_copy_lead_no_write_outside_it() {
    let disks = Disks::new();
    let source = disks.ext4();
    let target = disks.ext4();
    let outside = target.with_file_name("outside");
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("file"), "outside").unwrap();
    symlink(&outside, target.join("folder")).unwrap();
    symlink(&outside, target.join("removed")).unwrap();
    symlink(outside.join("file"), target.join("soft")).unwrap();
    fs::hard_link(outside.join("file"), target.join("hard")).unwrap();
    fs::create_dir(source.join("folder")).unwrap();
    for name in ["folder/file", "soft", "hard"] {
        fs::write(source.join(name), "inside").unwrap();
    }

    Connection::open(&source, &target).last();
    assert_same(&source, &target);
    assert!(Snapshot::of(&outside).has_content(b"outside"));
}

#[test]
fn a_refusal_reaches_the_target_and_the_connection_goes_on() {
    let disks = Disks::new();
    let source = disks.tmpfs("");
    let target = disks.tmpfs("").join("made by the receiver");
    let (near, far) = UnixStream::pair().unwrap();
    let mut asked = Vec::new();
    std::thread::scope(|scope| {
        let before_round = |kind| {
            asked.push(kind);
            fs::write(source.join("file"), "written by the last writer").unwrap();
            if asked.len() == 1 { Err("the task still runs".to_owned()) } else { Ok(()) }
        };
        let served = scope.spawn(|| serve(&source, far, before_round));
        let mut receiver = Receiver::new(&target, near).unwrap();
        let refused = receiver.round(RoundKind::Last, &mut |_| {});
        assert!(matches!(&refused, Err(Error::Refused(text)) if text == "the task still runs"), "{refused:?}");
        receiver.round(RoundKind::Live, &mut |_| {}).unwrap();
        receiver.round(RoundKind::Last, &mut |_| {}).unwrap();
        drop(receiver);
        served.join().unwrap().unwrap();
    });
    assert_eq!(asked, [RoundKind::Last, RoundKind::Live, RoundKind::Last]);
    assert_same(&source, &target);
}
