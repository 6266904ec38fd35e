//! Tests of folder copies that meet a broken connection, a full disk on the receiving side, or a file that cannot be
//! read.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

use super::rig::{Connection, Disks, noise};
use super::snapshot::assert_same;
use crate::{Error, RoundKind};

/// Fills a folder. Two versions differ in contents, sizes, types and hard links.
fn fill(root: &Path, version: u8) {
    fs::create_dir_all(root.join(format!("{version}/folder"))).unwrap();
    fs::write(root.join(format!("{version}/folder/file")), noise(version, 700)).unwrap();
    symlink("file", root.join((1 - version).to_string())).unwrap();
    fs::write(root.join("file"), [noise(7, 64 << 10), noise(version, 900 - 200 * usize::from(version))].concat())
        .unwrap();
    fs::write(root.join("other"), noise(version, 500)).unwrap();
    fs::hard_link(root.join("other"), root.join(format!("{version}/link"))).unwrap();
}

#[test]
fn a_new_connection_completes_a_copy_that_was_cut_at_any_point() {
    let disks = Disks::new();
    let source = disks.ext4();
    let target = disks.ext4();
    fill(&source, 0);
    let mut cuts = 0;
    for limit in (0..).step_by(37) {
        fs::remove_dir_all(&target).unwrap();
        fill(&target, 1);
        let mut cut = Connection::tapped(&source, &target, |tap| tap.bytes_left = limit);
        match cut.round(RoundKind::Last) {
            Ok(_) => break,
            Err(error) => assert!(matches!(error, Error::Connection(_)), "{error}"),
        }
        assert!(matches!(cut.close(), Err(Error::Connection(_))));
        Connection::open(&source, &target).last();
        assert_same(&source, &target);
        cuts += 1;
    }
    assert_same(&source, &target);
    assert!(cuts > 50, "{cuts}");
}

#[test]
fn a_target_without_room_says_how_much_is_needed_before_it_copies() {
    let disks = Disks::new();
    let source = disks.tmpfs("");
    // The first batch alone would fit.
    let target = disks.tmpfs("size=8m");
    for number in 0..2304 {
        fs::write(source.join(number.to_string()), "one page").unwrap();
    }
    let error = Connection::open(&source, &target).round(RoundKind::Live).unwrap_err();
    assert_eq!(error.to_string(), "not enough room on the target: the copy needs 9.0 MiB more, and 8.0 MiB are free");
    assert_eq!(fs::read_dir(&target).unwrap().count(), 0);

    let error = Connection::open(&source, &disks.tmpfs("nr_inodes=4")).round(RoundKind::Live).unwrap_err();
    assert!(matches!(error, Error::NoInodes { needed: 2304, free: 2 }), "{error}");
}

#[test]
fn the_room_of_an_older_copy_counts_and_growth_before_the_last_round_is_noticed() {
    let disks = Disks::new();
    let source = disks.tmpfs("");
    let target = disks.tmpfs("size=2m");
    for (root, seed, names) in [(&source, 0, ["kept", "new"]), (&target, 9, ["kept", "old"])] {
        for name in names {
            fs::write(root.join(name), noise(seed, 1 << 20)).unwrap();
        }
    }
    let mut connection = Connection::open(&source, &target);
    connection.live();
    assert_same(&source, &target);

    fs::write(source.join("late"), "x").unwrap();
    let error = connection.round(RoundKind::Last).unwrap_err();
    assert!(matches!(error, Error::NoRoom { needed: 4096, free: 0 }), "{error}");
}

#[test]
fn a_target_that_fills_up_during_the_copy_fails_the_round() {
    let disks = Disks::new();
    let source = disks.tmpfs("");
    let target = disks.tmpfs("size=2m");
    fs::write(source.join("file"), noise(0, 1 << 20)).unwrap();
    let neighbour = target.with_file_name("neighbour");
    let mut connection = Connection::tapped(&source, &target, |tap| {
        // Request 3 is the `Read`.
        tap.on_request = Box::new(move |request| {
            if request == 3 {
                fs::write(&neighbour, noise(0, 3 << 19)).unwrap();
            }
        });
    });
    let error = connection.round(RoundKind::Last).unwrap_err().to_string();
    assert!(error.starts_with(r#"cannot write "file": No space left on device"#), "{error}");
}

#[test]
fn a_file_that_cannot_be_read_fails_even_a_live_round() {
    let disks = Disks::new();
    let source = disks.tmpfs("");
    let target = disks.tmpfs("");
    fs::write(source.join("locked"), "content").unwrap();
    fs::set_permissions(source.join("locked"), Permissions::from_mode(0o000)).unwrap();
    let mut connection = Connection::tapped(&source, &target, |tap| {
        // Capabilities belong to a thread, and this runs on the source's.
        tap.on_request = Box::new(|_| {
            let mut sets = capabilities(None).unwrap();
            sets.effective -= CapabilitySet::DAC_OVERRIDE | CapabilitySet::DAC_READ_SEARCH;
            set_capabilities(None, sets).unwrap();
        });
    });
    let error = connection.round(RoundKind::Live).unwrap_err().to_string();
    assert!(error.starts_with(r#"the source failed: cannot open "locked": Permission denied"#), "{error}");
}

#[test]
fn a_source_that_is_missing_or_was_removed_does_not_empty_the_copy() {
    let disks = Disks::new();
    let source = disks.ext4();
    let target = disks.ext4();
    fs::write(source.join("file"), "content").unwrap();
    let mut connection = Connection::open(&source, &target);
    connection.live();
    fs::remove_dir_all(&source).unwrap();
    for mut connection in [connection, Connection::open(&source, &target)] {
        let error = connection.round(RoundKind::Last).unwrap_err().to_string();
        assert!(error.contains("No such file"), "{error}");
    }
    assert!(target.join("file").exists());
}
