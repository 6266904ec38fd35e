//! Tests of source files that change during a round of copying, or whose timestamps do not show a change.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use rustix::fs::{CWD, FileType, Mode, mknodat};

use super::rig::{Connection, Disks, noise, settle};
use super::snapshot::{Snapshot, assert_same};
use crate::{Error, RoundKind};

/// Makes a file, and maps its first byte for the rest of the process.
fn mapped_byte(path: &Path) -> &'static AtomicU8 {
    fs::write(path, [0; 4096]).unwrap();
    let file = File::options().read(true).write(true).open(path).unwrap();
    let access = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: the kernel chooses the address, so no existing memory is affected.
    let address = unsafe { libc::mmap(std::ptr::null_mut(), 4096, access, libc::MAP_SHARED, file.as_raw_fd(), 0) };
    assert_ne!(address, libc::MAP_FAILED);
    // SAFETY: the mapping is never removed, and the file never shrinks.
    unsafe { AtomicU8::from_ptr(address.cast()) }
}

#[test]
fn a_second_write_to_a_mapped_page_is_copied() {
    let disks = Disks::new();
    for source in [disks.ext4(), disks.tmpfs("")] {
        let target = disks.ext4();
        let byte = mapped_byte(&source.join("database"));
        byte.store(1, Ordering::SeqCst);
        settle();
        let mut connection = Connection::open(&source, &target);
        connection.live();
        byte.store(2, Ordering::SeqCst);
        connection.last();
        assert_same(&source, &target);
    }
}

#[test]
fn a_write_to_a_page_that_became_dirty_during_a_round_is_copied() {
    let disks = Disks::new();
    let source = disks.ext4();
    let target = disks.ext4();
    let byte = mapped_byte(&source.join("database"));
    settle();
    let mut connection = Connection::tapped(&source, &target, |tap| {
        // The second request comes after the sync and before the listing.
        tap.on_request = Box::new(|request| {
            if request == 1 {
                byte.store(1, Ordering::SeqCst);
                settle();
            }
        });
    });
    connection.live();
    byte.store(2, Ordering::SeqCst);
    connection.last();
    assert_same(&source, &target);
}

const SECRET: &[u8] = b"a file of the host";

/// Each gets the folder `folder`, which holds `file`, `link` to the same inode, and `subfolder/file`.
const DISTURBANCES: [fn(&Path); 7] = [
    |folder| fs::write(folder.join("file"), noise(9, 300_000)).unwrap(),
    |folder| File::options().write(true).open(folder.join("file")).unwrap().set_len(5).unwrap(),
    |folder| fs::remove_file(folder.join("subfolder/file")).unwrap(),
    |folder| fs::remove_dir_all(folder).unwrap(),
    |folder| {
        fs::remove_file(folder.join("subfolder/file")).unwrap();
        mknodat(CWD, folder.join("subfolder/file"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    },
    |folder| {
        fs::remove_file(folder.join("subfolder/file")).unwrap();
        symlink("../../../outside/subfolder/file", folder.join("subfolder/file")).unwrap();
    },
    |folder| {
        fs::remove_dir_all(folder).unwrap();
        symlink("../outside", folder).unwrap();
    },
];

/// A source with a secret beside it, and a target that has an older copy of one file.
struct Scene {
    source: PathBuf,
    target: PathBuf,
}

impl Scene {
    fn new(disks: &Disks) -> Scene {
        let source = disks.ext4();
        let outside = source.with_file_name("outside");
        fs::create_dir_all(outside.join("subfolder")).unwrap();
        fs::write(outside.join("subfolder/file"), SECRET).unwrap();
        Scene { source, target: disks.ext4() }
    }

    /// Resets both folders, and connects them. The flag says whether the source was disturbed at that request.
    fn connect(&self, disturb: fn(&Path), at_request: usize) -> (Connection, Arc<AtomicBool>) {
        for root in [&self.source, &self.target] {
            fs::remove_dir_all(root).unwrap();
            fs::create_dir_all(root.join("folder/subfolder")).unwrap();
        }
        let folder = self.source.join("folder");
        fs::write(folder.join("file"), noise(1, 200_000)).unwrap();
        fs::hard_link(folder.join("file"), folder.join("link")).unwrap();
        fs::write(folder.join("subfolder/file"), noise(2, SECRET.len())).unwrap();
        fs::write(self.target.join("folder/subfolder/file"), "older").unwrap();
        settle();
        let is_disturbed = Arc::new(AtomicBool::new(false));
        let flag = is_disturbed.clone();
        let connection = Connection::tapped(&self.source, &self.target, |tap| {
            tap.on_request = Box::new(move |request| {
                if request == at_request {
                    // The change gets a later time than the start of the round, even from a coarse clock.
                    settle();
                    disturb(&folder);
                    flag.store(true, Ordering::SeqCst);
                }
            });
        });
        (connection, is_disturbed)
    }
}

/// Requests of a first round after `Begin`: `List` for the survey, `List`, `Hash` and `Read`.
const REQUESTS: std::ops::RangeInclusive<usize> = 1..=4;

#[test]
fn a_live_round_takes_any_change_and_follows_no_link() {
    let disks = Disks::new();
    let scene = Scene::new(&disks);
    for disturb in DISTURBANCES {
        for request in REQUESTS {
            let (mut connection, is_disturbed) = scene.connect(disturb, request);
            connection.live();
            assert!(is_disturbed.load(Ordering::SeqCst));
            assert!(!Snapshot::of(&scene.target).has_content(SECRET));
            connection.last();
            assert_same(&scene.source, &scene.target);
            connection.close().unwrap();
        }
    }
}

#[test]
fn a_change_during_a_last_round_fails_it() {
    let disks = Disks::new();
    let scene = Scene::new(&disks);
    for disturb in DISTURBANCES {
        for request in REQUESTS {
            let (mut connection, _) = scene.connect(disturb, request);
            let error = connection.round(RoundKind::Last).unwrap_err().to_string();
            assert!(error.contains("changed during the last round"), "{error}");
            assert!(matches!(connection.round(RoundKind::Last), Err(Error::Unusable)));
            assert!(matches!(connection.close(), Err(Error::Changed { .. })));
        }
    }
}

#[test]
fn a_folder_that_becomes_a_link_between_two_batches_is_not_listed() {
    let disks = Disks::new();
    let Scene { source, target } = Scene::new(&disks);
    // The listing of `folder` is longer than a batch, so `subfolder` is opened after the next request.
    let folder = source.join("folder");
    fs::create_dir_all(folder.join("subfolder")).unwrap();
    fs::write(folder.join("file"), "").unwrap();
    for number in 0..2100 {
        fs::hard_link(folder.join("file"), folder.join(number.to_string())).unwrap();
    }
    let mut connection = Connection::tapped(&source, &target, |tap| {
        // Request 4 follows `Begin`, two `List` of the survey and the first `List` of the copy.
        tap.on_request = Box::new(move |request| {
            if request == 4 {
                fs::rename(&folder, folder.with_file_name("aside")).unwrap();
                symlink("../outside", &folder).unwrap();
            }
        });
    });
    connection.live();
    assert_eq!(fs::read_dir(target.join("folder/subfolder")).unwrap().count(), 0);
}
