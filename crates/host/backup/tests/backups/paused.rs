//! Tests of backups that briefly freeze whatever writes to the volume. The tests change files during the backup, and
//! restic must restore the volume as it was during the freeze.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Instant;

use skep_backup::{ErrorKind, Event, Outcome, Signal, Source};

use crate::files::{assert_matches, assert_same, describe, files_in, noise};
use crate::fixture::{Fixture, assert_fails, converse, output_of, snapshot_of, wait_until};

const STILL_BYTES: usize = 1_500_000;

/// Maps a file for the rest of the process, and returns its first byte.
fn map(path: &Path) -> &'static AtomicU8 {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let access = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: the kernel chooses the address, so the mapping replaces no other.
    let address = unsafe { libc::mmap(std::ptr::null_mut(), 1, access, libc::MAP_SHARED, file.as_raw_fd(), 0) };
    assert_ne!(address, libc::MAP_FAILED);
    // SAFETY: the mapping is never removed, no test empties the file, and all access in this process is atomic.
    unsafe { AtomicU8::from_ptr(address.cast()) }
}

fn shell(fixture: &Fixture, script: &str) {
    output_of(Command::new("sh").args(["-ec", script]).current_dir(fixture.path("volume")));
}

fn wait_until_settled() {
    let written = Instant::now();
    wait_until("the files count as settled", || written.elapsed().as_millis() > 2050);
}

fn scratch_bytes(fixture: &Fixture) -> u64 {
    files_in(&fixture.path("scratch")).iter().map(|file| file.metadata().unwrap().blocks() * 512).sum()
}

/// Creates `a/twin` and `b/twin`, which differ only in content and inode if the file system's clock allows it.
fn make_twins(fixture: &Fixture) {
    let ctime = |name: &str| fixture.path("volume").join(name).metadata().unwrap().ctime_nsec();
    for _ in 0..100 {
        for folder in ["volume/a", "volume/b"] {
            let _ = fs::remove_dir_all(fixture.path(folder));
            fs::create_dir(fixture.path(folder)).unwrap();
        }
        fixture.write("a/twin", "a");
        fixture.write("b/twin", "b");
        if ctime("a/twin") == ctime("b/twin") {
            return;
        }
    }
}

/// Changes, renames, links and removes the files of a folder until it is stopped.
fn churn(folder: &Path, is_stopped: &AtomicBool) {
    for step in (0..).take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
        let file = folder.join((step % 13).to_string());
        let other = folder.join((step % 17).to_string());
        // Each of these fails now and then, for a name that is missing or taken.
        let _ = match step % 7 {
            0 => fs::rename(file, other),
            1 => fs::hard_link(file, other),
            2 => fs::remove_file(&file).or_else(|_| fs::remove_dir_all(file)),
            3 => fs::create_dir(&file).and_then(|()| fs::write(file.join("inner"), noise(10))),
            4 => File::options().write(true).open(file).and_then(|file| file.write_all_at(&noise(10), 0)),
            _ => fs::write(file, noise(1000)),
        };
        std::thread::yield_now();
    }
}

/// Returns the bytes that the first backup kept in its scratch folder.
fn back_up_under_a_writer(fixture: &Fixture) -> u64 {
    let volume = fixture.path("volume");
    fixture.write("still", noise(STILL_BYTES));
    shell(
        fixture,
        "mkdir -p busy old/deep gone; for n in $(seq 0 16); do echo $n > busy/$n; done
         for name in mapped same-time mode removed replaced old/deep/small gone/file; do echo $name > $name; done
         head -c 200000 /dev/urandom > old/deep/large; ln old/deep/large large-too
         head -c 200000 /dev/urandom > linked; ln linked linked-too; ln -s still link",
    );
    make_twins(fixture);
    // The page stays dirty, so the next write to it changes no time unless the backup syncs.
    let mapped = map(&volume.join("mapped"));
    mapped.store(b'1', Ordering::Relaxed);
    wait_until_settled();

    let frozen = RefCell::new(BTreeMap::new());
    let mut kept_bytes = 0;
    let is_stopped = AtomicBool::new(false);
    let saved = std::thread::scope(|scope| {
        let mut writer = Some(scope.spawn(|| churn(&volume.join("busy"), &is_stopped)));
        let before_the_freeze = || {
            is_stopped.store(true, Ordering::Relaxed);
            writer.take().unwrap().join().unwrap();
            mapped.store(b'2', Ordering::Relaxed);
            shell(
                fixture,
                "touch -r same-time ../time; echo SAME-TIME > same-time; touch -r ../time same-time; chmod 600 mode
                 rm -r removed gone replaced; mkdir replaced; echo new > replaced/new; ln -sfn mode link
                 mv old renamed; mv a c; mv b a; mv c b; echo more >> linked-too
                 truncate -s 1500000 sparse; echo island >> sparse; truncate -s 3000000 sparse",
            );
            frozen.replace(describe(&volume));
        };
        let after_the_thaw = || {
            kept_bytes = scratch_bytes(fixture);
            mapped.store(b'3', Ordering::Relaxed);
            for file in files_in(&volume).iter().filter(|file| !file.ends_with("mapped")) {
                File::options().write(true).open(file).unwrap().write_all_at(b"late", 0).unwrap();
            }
            shell(fixture, "mv renamed late; rm -r busy; echo late > late/file");
        };
        let saved = fixture.back_up_paused(before_the_freeze, after_the_thaw);
        is_stopped.store(true, Ordering::Relaxed);
        saved
    });
    let first = snapshot_of(saved.unwrap());
    assert!(!fixture.path("scratch").exists());
    assert_matches(&frozen.borrow(), &fixture.restore_by_restic(&first).join("_data"));

    // The mapped file has the times that it had during the freeze, but not the content.
    let second = fixture.back_up().unwrap();
    assert_same(&volume, &fixture.restore_by_restic(&second).join("_data"));
    assert_eq!(fixture.snapshots(), [first, second]);
    fixture.check_by_restic();
    kept_bytes
}

#[test]
fn a_snapshot_has_the_instant_of_the_freeze_and_only_changed_files_are_copied() {
    let kept_bytes = back_up_under_a_writer(&Fixture::new());
    // Two files of 200,000 bytes have changed, and each has two names.
    assert!((400_000..550_000).contains(&kept_bytes), "{kept_bytes}");
}

#[test]
fn all_files_are_copied_from_a_file_system_whose_times_miss_changes() {
    let mut fixture = Fixture::new();
    fixture.mount(&fixture.path("volume"), "16m");
    assert!(back_up_under_a_writer(&fixture) > STILL_BYTES as u64);
}

#[test]
fn a_later_pass_uploads_the_files_that_were_too_new_and_the_next_backup_reads_none() {
    let fixture = Fixture::new();
    for number in 0..950 {
        fixture.write(&number.to_string(), [b'x'; 1000]);
    }
    let mut kept_bytes = 0;
    let first = fixture.back_up_paused(|| {}, || kept_bytes = scratch_bytes(&fixture)).unwrap();
    assert!(kept_bytes < 400_000, "the freeze copied the files: {kept_bytes}");
    let first = snapshot_of(first);
    assert_same(&fixture.path("volume"), &fixture.restore(&first, "restored").unwrap());

    let Outcome::Saved { snapshot, added_bytes } = fixture.back_up_paused(|| {}, || {}).unwrap() else { panic!() };
    assert_eq!((added_bytes, snapshot.files, snapshot.bytes), (0, 950, 950_000));
    let stored = output_of(&mut fixture.restic(&["--no-lock", "cat", "snapshot", &snapshot.id]));
    assert!(stored.contains(&format!("\"parent\": \"{}\"", first.id)), "{stored}");
}

#[test]
fn a_pause_that_is_not_confirmed_gives_no_snapshot() {
    let fixture = Fixture::new();
    fixture.write("file", noise(100_000));
    let frozen = Signal::Frozen { moment: fixture.next_moment() };
    let answers: [(&[Signal], &[Signal], &str); 5] = [
        (&[], &[], "did not confirm"),
        (&[frozen], &[], "did not confirm"),
        (&[Signal::Thawed], &[], "ended before"),
        (&[frozen, Signal::Thawed], &[], "ended before"),
        (&[frozen], &[frozen], "ended before"),
    ];
    for (to_prepared, to_captured, text) in answers {
        let answer = |event: &Event| if *event == Event::Prepared { to_prepared } else { to_captured }.to_vec();
        assert_fails(converse(fixture.paused_job(), answer), ErrorKind::Pause, text);
        assert!(!fixture.path("scratch").exists());
    }
    assert_eq!(fixture.snapshots(), []);
}

#[test]
fn changed_files_that_do_not_fit_fail_the_backup_and_leave_the_disk_as_it_was() {
    let mut fixture = Fixture::new();
    fixture.mount(&fixture.path("small"), "1m");
    fs::create_dir(fixture.path("small/volume")).unwrap();
    let grow = || fs::write(fixture.path("small/volume/file"), noise(600_000)).unwrap();
    let job = |scratch| fixture.backup_job(Source::Paused { folder: fixture.path("small/volume"), scratch });
    let grows_before_the_freeze = |_: &Event| {
        grow();
        vec![Signal::Frozen { moment: fixture.next_moment() }]
    };
    let never_freezes = |event: &Event| panic!("{event:?}");
    let scratch = fixture.path("small/scratch");
    assert_fails(converse(job(scratch.clone()), grows_before_the_freeze), ErrorKind::Scratch, "the disk can spare");
    assert_fails(converse(job(scratch), never_freezes), ErrorKind::Scratch, "the disk can spare");
    for misplaced in ["small", "small/volume", "small/volume/scratch"] {
        assert_fails(converse(job(fixture.path(misplaced)), never_freezes), ErrorKind::Invalid, "beside the volume");
    }
    assert_eq!(files_in(&fixture.path("small")), [fixture.path("small/volume/file")]);
}
