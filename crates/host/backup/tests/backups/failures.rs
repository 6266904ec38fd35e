//! Tests that a backup job that fails gives a clear error, adds no snapshot and removes no earlier backup.

use std::fs::{self, File, Permissions};
use std::io::{Cursor, Write};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::PathBuf;
use std::process::Stdio;

use rustix::thread::{CapabilitySet, capabilities, set_capabilities};
use skep_backup::{ErrorKind, Listing, Outcome, hook};
use skep_model::data::backup::{Credential, RecoveryKey, Retention, S3Target, Snapshot, Target};

use crate::files::{assert_same, files_in, noise};
use crate::fixture::{Fixture, NAME, Process, assert_fails, execute, output_of, snapshot_of, wait_until};

/// Makes a first backup, and returns it with the target's files.
fn first_backup(fixture: &Fixture) -> (Snapshot, Vec<PathBuf>) {
    fixture.write("old", noise(50_000));
    (fixture.back_up_live().unwrap(), stored(fixture))
}

fn stored(fixture: &Fixture) -> Vec<PathBuf> {
    files_in(&fixture.path("target"))
}

fn largest_pack(fixture: &Fixture) -> PathBuf {
    stored(fixture).into_iter().max_by_key(|file| file.metadata().unwrap().len()).unwrap()
}

#[test]
fn an_unreadable_file_or_folder_fails_the_backup() {
    let fixture = Fixture::new();
    first_backup(&fixture);
    // Without these, root is refused like any user. The job's threads inherit the loss.
    let mut sets = capabilities(None).unwrap();
    sets.effective -= CapabilitySet::DAC_OVERRIDE | CapabilitySet::DAC_READ_SEARCH;
    set_capabilities(None, sets).unwrap();

    fs::create_dir(fixture.path("volume/folder")).unwrap();
    fixture.write("a-new-file", noise(50_000));
    fixture.write("file", "text");
    for name in ["file", "folder"] {
        let path = fixture.path("volume").join(name);
        fs::set_permissions(&path, Permissions::from_mode(0o000)).unwrap();
        let refusal = format!("reading {path:?}: Permission denied");
        let before = stored(&fixture);
        assert_fails(fixture.back_up_live(), ErrorKind::Source, &refusal);
        assert_eq!(stored(&fixture), before);
        assert_fails(fixture.back_up(), ErrorKind::Source, &refusal);
        assert_eq!(fixture.snapshots().len(), 1);
        fs::set_permissions(&path, Permissions::from_mode(0o700)).unwrap();
    }
    fs::rename(fixture.path("volume"), fixture.path("gone")).unwrap();
    assert_fails(fixture.back_up(), ErrorKind::Source, "No such file");
}

#[test]
fn a_hook_that_fails_or_breaks_off_leaves_nothing() {
    let fixture = Fixture::new();
    let (_, before) = first_backup(&fixture);
    let output = hook::frames(&noise(600_000));
    let failed = [&output[..], &hook::end(3)].concat();
    for (stream, text) in [(&failed[..], "exited with code 3"), (&output, "broke off"), (&output[..9], "broke off")] {
        assert_fails(execute(&fixture.dump_job(), Cursor::new(stream.to_vec())), ErrorKind::Hook, text);
        assert_eq!(stored(&fixture), before);
    }
}

fn fill_target(fixture: &Fixture) {
    fixture.init().unwrap();
    let (old, before) = first_backup(fixture);
    fixture.write("new", noise(600_000));
    assert_fails(fixture.back_up_live(), ErrorKind::Full, &format!("cannot back up {NAME} to {}", fixture.target));
    assert_eq!(stored(fixture), before);

    // Now not even a lock fits.
    assert!(fs::write(fixture.path("target/ballast"), noise(600_000)).is_err());
    assert_fails(fixture.keep_last(), ErrorKind::Full, "make room");
    assert_fails(fixture.init(), ErrorKind::Full, "make room");
    let restored = fixture.restore(&old, "restored").unwrap();
    assert!(fs::read(restored.join("old")).unwrap() == fs::read(fixture.path("volume/old")).unwrap());
}

#[test]
fn a_full_folder_fails_the_backup_and_still_restores() {
    let mut fixture = Fixture::new();
    fixture.mount(&fixture.path("target"), "400k");
    fill_target(&fixture);
}

#[test]
fn a_full_sftp_server_fails_the_backup_and_still_restores() {
    let mut fixture = Fixture::new();
    fixture.mount(&fixture.path("target"), "400k");
    fixture.start_sftp();
    fill_target(&fixture);
}

#[test]
fn a_target_that_is_absent_or_not_mounted_gets_no_new_repository() {
    let mut fixture = Fixture::new();
    fixture.mount(&fixture.path("target"), "1m");
    assert_fails(fixture.back_up(), ErrorKind::NoRepository, "mounted");
    assert_fails(fixture.catalog(&[NAME]).remove(0).1, ErrorKind::NoRepository, "mounted");
    assert_eq!(fs::read_dir(fixture.path("target")).unwrap().count(), 0);
    fixture.target = Target::Folder(fixture.path("absent").display().to_string());
    assert_fails(fixture.back_up(), ErrorKind::Unavailable, "No such file");
    assert!(!fixture.path("absent").exists());

    // Nothing listens in the test's own network.
    fixture.target = Target::S3(S3Target {
        endpoint: "http://127.0.0.1:8333".to_owned(),
        region: "us-east-1".to_owned(),
        bucket: "backups".to_owned(),
        prefix: String::new(),
        path_style: true,
        access_key: Credential::new("access"),
        secret_key: Credential::new("secret"),
    });
    assert_fails(fixture.back_up(), ErrorKind::Unreachable, "Connection refused");
}

#[test]
fn a_wrong_key_changes_nothing() {
    let mut fixture = Fixture::new();
    let (old, before) = first_backup(&fixture);
    assert_eq!(fixture.init(), Ok(Outcome::Initialized { was_created: false }));
    fixture.key = RecoveryKey::new([7; 32]);
    assert_fails(fixture.init(), ErrorKind::WrongKey, "use the newest recovery key");
    assert_fails(fixture.catalog(&[]).remove(1).1, ErrorKind::WrongKey, NAME);
    assert_fails(fixture.back_up(), ErrorKind::WrongKey, "use the newest recovery key");
    assert_fails(fixture.keep_last(), ErrorKind::WrongKey, "use the newest recovery key");
    assert_fails(fixture.restore(&old, "restored"), ErrorKind::WrongKey, "use the newest recovery key");
    assert_eq!(stored(&fixture), before);

    fs::remove_dir_all(fixture.path("target/_swarm")).unwrap();
    assert_fails(fixture.init(), ErrorKind::WrongKey, NAME);
    fs::remove_dir_all(fixture.path("target").join(NAME)).unwrap();
    assert_eq!(fixture.init(), Ok(Outcome::Initialized { was_created: true }));
}

#[test]
fn an_interrupted_creation_is_finished_but_a_used_repository_is_not_created_again() {
    let fixture = Fixture::new();
    let repository = fixture.path("target").join(NAME);
    for _ in 0..2 {
        assert_fails(execute(&fixture.dump_job(), std::io::empty()), ErrorKind::Hook, "broke off");
        fs::remove_file(repository.join("config")).unwrap();
    }
    let (old, _) = first_backup(&fixture);
    for key in files_in(&repository.join("keys")) {
        let id = key.file_name().unwrap().to_str().unwrap();
        output_of(&mut fixture.restic(&["--no-lock", "--key-hint", id, "cat", "snapshot", &old.id]));
    }
    fs::remove_file(repository.join("config")).unwrap();
    assert_fails(fixture.back_up(), ErrorKind::Damaged, "config is missing");
}

#[test]
fn damage_fails_the_test_restore_and_the_restore_and_stops_retention() {
    let fixture = Fixture::new();
    first_backup(&fixture);
    let newest = fixture.back_up().unwrap();
    let pack = largest_pack(&fixture);
    File::options().write(true).open(&pack).unwrap().write_all_at(b"rotten", 1000).unwrap();
    assert_fails(fixture.verify(&newest, None), ErrorKind::Damaged, "has wrong data");
    fs::create_dir(fixture.path("parent")).unwrap();
    assert_fails(fixture.restore(&newest, "parent/restored"), ErrorKind::Damaged, "has wrong data");
    assert_eq!(fs::read_dir(fixture.path("parent")).unwrap().count(), 0);

    fs::remove_file(&pack).unwrap();
    let before = stored(&fixture);
    assert_fails(fixture.verify(&newest, Some("scratch")), ErrorKind::Damaged, "is missing");
    assert_fails(fixture.keep_last(), ErrorKind::Damaged, "restic check");
    assert_eq!(stored(&fixture), before);

    fs::write(fixture.path("target").join(NAME).join("snapshots").join(&newest.id), "rotten").unwrap();
    let Listing { snapshots, damaged } = fixture.catalog(&[NAME]).remove(0).1.unwrap();
    assert_eq!((snapshots.len(), damaged), (1, vec![newest.id]));
}

/// The backup after the loss is whole, and pruning goes on once the broken snapshot has expired.
fn check_mended_after(lose: fn(&Fixture)) {
    let fixture = Fixture::new();
    fs::create_dir(fixture.path("volume/folder")).unwrap();
    fixture.write("folder/unchanged", noise(100));
    first_backup(&fixture);
    lose(&fixture);
    let later = fixture.back_up_live().unwrap();
    assert_same(&fixture.path("volume"), &fixture.restore(&later, "restored").unwrap());
    fixture.keep_last().unwrap();
    assert_same(&fixture.path("volume"), &fixture.restore_by_restic(&later).join("_data"));
    fixture.check_by_restic();
}

#[test]
fn a_pack_that_the_target_has_lost_is_sent_again() {
    check_mended_after(|fixture| fs::remove_file(largest_pack(fixture)).unwrap());
}

#[test]
fn a_snapshot_that_lacks_data_stays_until_it_is_given_up() {
    let fixture = Fixture::new();
    fixture.write("removed", noise(100));
    let (broken, _) = first_backup(&fixture);
    fs::remove_file(largest_pack(&fixture)).unwrap();
    fs::remove_file(fixture.path("volume/removed")).unwrap();
    assert_fails(fixture.forget(Retention::USUAL, Vec::new(), true), ErrorKind::Damaged, "1 of 1 snapshots");
    let whole = fixture.back_up_live().unwrap();
    assert_fails(fixture.forget(Retention::USUAL, Vec::new(), false), ErrorKind::Damaged, "backup now --give-up");
    let Ok(Outcome::Forgotten { removed, .. }) = fixture.forget(Retention::USUAL, Vec::new(), true) else {
        panic!("nothing was removed");
    };
    assert_eq!(removed, [broken.id]);
    assert_same(&fixture.path("volume"), &fixture.restore(&whole, "restored").unwrap());
    fixture.check_by_restic();
}

#[test]
fn a_pack_that_the_target_has_cut_short_is_sent_again() {
    check_mended_after(|fixture| {
        File::options().write(true).open(largest_pack(fixture)).unwrap().set_len(100).unwrap()
    });
}

#[test]
fn folders_that_the_target_has_lost_are_sent_again() {
    check_mended_after(|fixture| {
        files_in(&fixture.path("target").join(NAME).join("data")).iter().for_each(|it| fs::remove_file(it).unwrap());
    });
}

#[test]
fn a_restore_needs_a_new_folder_with_room_and_clears_what_a_killed_one_left() {
    let mut fixture = Fixture::new();
    let (old, _) = first_backup(&fixture);
    assert_fails(fixture.restore(&old, "volume"), ErrorKind::Invalid, "exists: choose a new folder");
    assert_fails(fixture.restore(&Snapshot { id: "x".repeat(8), ..old.clone() }, "new"), ErrorKind::NoSnapshot, "xxx");
    fixture.mount(&fixture.path("small"), "16k");
    assert_fails(
        fixture.restore(&old, "small/restored"),
        ErrorKind::Destination,
        "it needs 1 MiB, and the disk can spare 0",
    );
    assert_eq!(fs::read_dir(fixture.path("small")).unwrap().count(), 0);

    fs::create_dir_all(fixture.path(".new.restoring/_data/left")).unwrap();
    assert_same(&fixture.path("volume"), &fixture.restore(&old, "new").unwrap());
    assert!(!fixture.path(".new.restoring").exists());
}

#[test]
fn restic_cannot_prune_during_a_backup_and_a_backup_that_lost_its_lock_does_not_count() {
    let fixture = Fixture::new();
    let (old, _) = first_backup(&fixture);
    // A hook's backup holds its lock until the output ends.
    let while_saving = |meanwhile: &dyn Fn()| {
        let (output, mut writer) = std::io::pipe().unwrap();
        let job = fixture.dump_job();
        let saving = std::thread::spawn(move || execute(&job, output));
        wait_until("the backup has its lock", || fixture.locks() == 1);
        meanwhile();
        writer.write_all(&[hook::frames(b"dump"), hook::end(0)].concat()).unwrap();
        saving.join().unwrap()
    };
    let saved = while_saving(&|| {
        output_of(&mut fixture.restic(&["unlock"]));
        let refusal = fixture.restic(&["prune"]).output().unwrap().stderr;
        assert!(String::from_utf8_lossy(&refusal).contains("already locked by PID"), "{}", refusal.escape_ascii());
        assert_fails(fixture.keep_last(), ErrorKind::Locked, "try again later");
    });
    let saved = snapshot_of(saved.unwrap());
    assert_eq!(fixture.locks(), 0);

    let unlocked = while_saving(&|| drop(output_of(&mut fixture.restic(&["unlock", "--remove-all"]))));
    assert_fails(unlocked, ErrorKind::Locked, "lock was removed");
    assert_eq!(fixture.snapshots(), [old, saved]);
}

#[test]
fn nothing_is_pruned_while_restic_backs_up() {
    let fixture = Fixture::new();
    first_backup(&fixture);
    let mut restic = Process(fixture.restic(&["backup", "--stdin"]).stdin(Stdio::piped()).spawn().unwrap());
    let folder = fixture.path("target").join(NAME).join("locks");
    let is_whole = |entry: std::io::Result<fs::DirEntry>| entry.unwrap().file_name().len() == 64;
    wait_until("restic has its lock", || fs::read_dir(&folder).unwrap().any(is_whole));
    fixture.back_up().unwrap();
    assert_fails(fixture.keep_last(), ErrorKind::Locked, &format!("process {} on", restic.0.id()));

    restic.0.stdin.take().unwrap().write_all(b"text").unwrap();
    assert!(restic.0.wait().unwrap().success());
    fs::write(fixture.path("target").join(NAME).join("tmp/of-a-killed-job"), "draft").unwrap();
    fixture.keep_last().unwrap();
    assert_eq!(files_in(&fixture.path("target").join(NAME).join("tmp")), [] as [PathBuf; 0]);
    fixture.check_by_restic();
}

/// The volume's own folder is the first.
#[test]
fn folders_are_saved_and_restored_256_deep_and_no_deeper() {
    let fixture = Fixture::new();
    let deepest = fixture.path("volume").join("a/".repeat(255));
    fs::create_dir_all(&deepest).unwrap();
    fs::write(deepest.join("file"), "text").unwrap();
    let snapshot = fixture.back_up_live().unwrap();
    let restored = fixture.restore(&snapshot, "restored").unwrap();
    assert_eq!(fs::read_to_string(restored.join("a/".repeat(255)).join("file")).unwrap(), "text");
    fs::create_dir(deepest.join("a")).unwrap();
    assert_fails(fixture.back_up_live(), ErrorKind::Source, "nested more than 256 deep");
}
