//! Backups that succeed, on each kind of target, and restic's view of them.

use std::fs;
use std::io::Cursor;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use skep_backup::{
    Action, Backup, Consistency, Details, ErrorKind, Outcome, Repository, S3Target, Secret, SftpTarget, Source, Target,
    hook,
};

use crate::files::{SPARSE_BYTES, assert_same, files_in, make_awkward, noise};
use crate::fixture::{Fixture, NAME, assert_fails, execute, output_of, snapshot_of, wait_until};

/// Makes two backups and forgets the first. Both skep and restic must restore the second.
fn round_trip(fixture: &Fixture) {
    let volume = fixture.path("volume");
    make_awkward(&volume);
    fixture.write("transient", noise(200_000));
    let first = fixture.back_up().unwrap();
    fs::remove_file(volume.join("transient")).unwrap();
    fixture.write("a/b/7", "changed");
    let second = fixture.back_up().unwrap();
    assert_eq!(fixture.snapshots(), [first.clone(), second.clone()]);
    assert_eq!(fixture.keep_last(), Ok(Outcome::Forgotten { removed: vec![first.id], kept: vec![second.clone()] }));

    fixture.check_by_restic();
    assert_same(&volume, &fixture.restore_by_restic(&second).join("_data"));
    fs::create_dir(fixture.path("parent")).unwrap();
    // The restored files must not inherit this.
    output_of(Command::new("setfacl").args(["-d", "-m", "u:55:rwx"]).arg(fixture.path("parent")));
    let restored = fixture.restore(&second, "parent/restored").unwrap();
    assert_same(&volume, &restored);
    assert!(restored.join("sparse").metadata().unwrap().blocks() * 512 < SPARSE_BYTES / 8, "the holes are filled");

    let backup = fixture.backup_of(Source::Live { folder: volume.join("empty") });
    fixture.run(Action::Backup { repository: Repository::new(&fixture.key, "_swarm"), backup }).unwrap();
    let names = vec!["_swarm".to_owned(), NAME.to_owned()];
    assert_eq!(fixture.run(Action::Repositories), Ok(Outcome::Repositories { names }));
}

#[test]
fn restic_and_skep_restore_every_kind_of_file_from_a_folder() {
    let fixture = Fixture::new();
    fs::create_dir(fixture.path("target/unrelated")).unwrap();
    round_trip(&fixture);
    let stored: u64 = files_in(&fixture.path("target")).iter().map(|file| file.metadata().unwrap().len()).sum();
    assert!(stored < 800_000, "the forgotten file still takes room: {stored}");
}

#[test]
fn s3_holds_backups_and_a_wrong_bucket_or_key_is_named() {
    let mut fixture = Fixture::new();
    let good = fixture.start_s3();
    round_trip(&fixture);

    fixture.target = Target::S3(S3Target { secret_key: Secret::new("wrong"), ..good.clone() });
    assert_fails(fixture.back_up(), ErrorKind::Denied, "SignatureDoesNotMatch");
    fixture.target = Target::S3(S3Target { bucket: "absent".to_owned(), ..good });
    assert_fails(fixture.back_up(), ErrorKind::Unavailable, "NoSuchBucket");
}

#[test]
fn sftp_holds_backups_and_a_wrong_host_or_key_is_named() {
    let mut fixture = Fixture::new();
    let good = fixture.start_sftp();
    round_trip(&fixture);

    let (private_key, host_key) = fixture.new_ssh_key("other");
    let faults = [
        (SftpTarget { private_key, ..good.clone() }, ErrorKind::Denied, "Permission denied"),
        (SftpTarget { private_key: Secret::new("no key"), ..good.clone() }, ErrorKind::Denied, "private key"),
        (SftpTarget { host_key, ..good.clone() }, ErrorKind::Denied, "host key is not"),
        (SftpTarget { path: format!("{}/absent", good.path), ..good.clone() }, ErrorKind::Unavailable, "No such file"),
    ];
    for (target, kind, text) in faults {
        fixture.target = Target::Sftp(target);
        assert_fails(fixture.back_up(), kind, text);
    }
    fixture.target = Target::Sftp(good);
    fixture.servers.clear();
    assert_fails(fixture.back_up(), ErrorKind::Unavailable, "Connection refused");
}

#[test]
fn a_hooks_output_is_one_file_for_restic_and_skep() {
    let fixture = Fixture::new();
    let dump = noise(600_000);
    let mut stream: Vec<u8> = dump.chunks(70_001).flat_map(hook::frames).collect();
    stream.extend(hook::frames(b""));
    stream.extend(hook::end(0));
    let save = || snapshot_of(execute(&fixture.dump_job(), Cursor::new(stream.clone())).unwrap());
    save();
    let snapshot = save();
    assert_eq!((snapshot.consistency, snapshot.files, snapshot.bytes), (Some(Consistency::Hook), 1, 600_000));
    fixture.keep_last().unwrap();

    fixture.check_by_restic();
    assert!(fs::read(fixture.restore_by_restic(&snapshot).join("dump.sql")).unwrap() == dump);
    assert!(fs::read(fixture.restore(&snapshot, "restored").unwrap().join("dump.sql")).unwrap() == dump);
}

#[test]
fn a_snapshot_says_how_and_when_it_was_made_and_of_which_volume() {
    let fixture = Fixture::new();
    fixture.write("file", "12345");
    let details = Details {
        labels: [("team".to_owned(), "a, b".to_owned())].into(),
        options: [("o".to_owned(), "size=1g".to_owned())].into(),
        stack: Some("shop".to_owned()),
        revision: Some(7),
    };
    let live = fixture.backup_of(Source::Live { folder: fixture.path("volume") });
    fixture.save(Backup { details: details.clone(), moment_ms: 1_700_000_000_123, ..live }).unwrap();

    let [snapshot] = &fixture.snapshots()[..] else { panic!() };
    assert_eq!((&snapshot.details, snapshot.consistency), (&details, Some(Consistency::Live)));
    assert_eq!(
        (snapshot.moment_ms, &*snapshot.host, snapshot.files, snapshot.bytes),
        (1_700_000_000_123, "node-1", 1, 5)
    );
    let listed = output_of(&mut fixture.restic(&["snapshots", "--tag", "skep.consistency=live,skep.stack=shop"]));
    assert!(listed.contains(&snapshot.id[..8]), "{listed}");
    assert_eq!(fixture.verify(snapshot, None).as_ref(), Ok(snapshot));
    assert_eq!(fixture.verify(snapshot, Some("target/scratch")).as_ref(), Ok(snapshot));
    assert_eq!(fs::read_dir(fixture.path("target")).unwrap().count(), 1, "the trial left files");
}

#[test]
fn a_snapshot_that_restic_made_is_restored_and_never_forgotten() {
    let fixture = Fixture::new();
    fixture.back_up().unwrap();
    make_awkward(&fixture.path("volume"));
    let mut by_hand = fixture.restic(&["backup", "--time", "2001-01-01 00:00:00", "volume"]);
    output_of(by_hand.current_dir(fixture.path("")));
    fixture.keep_last().unwrap();

    let [foreign, _] = &fixture.snapshots()[..] else { panic!() };
    assert_eq!(foreign.consistency, None);
    assert_same(&fixture.path("volume"), &fixture.restore(foreign, "restored").unwrap().join("volume"));
}

#[test]
fn a_backup_builds_on_the_last_one_and_tells_files_with_equal_times_apart() {
    let fixture = Fixture::new();
    let path = |name: &str| fixture.path("volume").join(name);
    let times = |name: &str| path(name).metadata().map(|stat| (stat.modified().unwrap(), stat.ctime_nsec())).unwrap();
    // The twins differ only in their content and inode.
    let make_twins = |_| {
        for folder in ["a", "b"] {
            let _ = fs::remove_dir_all(path(folder));
            fs::create_dir(path(folder)).unwrap();
        }
        fixture.write("a/twin", "a");
        fixture.write("b/twin", "b");
        times("a/twin") == times("b/twin")
    };
    assert!((0..1000).any(make_twins), "no two files got the same times");
    fixture.write("still", "still");
    wait_until("the files count as settled", || times("still").0.elapsed().unwrap().as_millis() > 2100);
    fixture.back_up().unwrap();
    for (from, to) in [("a", "c"), ("b", "a"), ("c", "b")] {
        fs::rename(path(from), path(to)).unwrap();
    }
    let snapshot = fixture.save(Backup { host: "node-2".to_owned(), ..fixture.paused() }).unwrap();

    assert_same(&fixture.path("volume"), &fixture.restore(&snapshot, "restored").unwrap());
    let parent = output_of(&mut fixture.restic(&["cat", "snapshot", &snapshot.id]));
    assert!(parent.contains("\"parent\""), "{parent}");
}
