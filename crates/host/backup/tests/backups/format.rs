//! Tests that backups succeed on each kind of target, and that restic can read them.

use std::fs;
use std::io::Cursor;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use aes256ctr_poly1305aes::Aes256CtrPoly1305Aes;
use aes256ctr_poly1305aes::aead::Aead;
use rustic_cdc::{Rabin64, RollingHash64};
use rustic_core::repofile::MasterKey;
use skep_backup::{Action, Backup, ErrorKind, Outcome, Source, hook};
use skep_model::Timestamp;
use skep_model::data::backup::{Consistency, Credential, Details, S3Target, SftpTarget, Target};

use crate::files::{SPARSE_BYTES, assert_same, files_in, make_awkward, noise};
use crate::fixture::{Fixture, NAME, assert_fails, execute, output_of, snapshot_of};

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

    let counts = fixture.catalog(&[]).into_iter().map(|(name, listing)| (name, listing.unwrap().snapshots.len()));
    assert_eq!(Vec::from_iter(counts), [("_swarm".to_owned(), 0), (NAME.to_owned(), 1)]);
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

    fixture.target = Target::S3(S3Target { secret_key: Credential::new("wrong"), ..good.clone() });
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
        (SftpTarget { private_key: Credential::new("no key"), ..good.clone() }, ErrorKind::Denied, "private key"),
        (SftpTarget { host_key, ..good.clone() }, ErrorKind::Denied, "host key is not"),
        (SftpTarget { path: format!("{}/absent", good.path), ..good.clone() }, ErrorKind::Unavailable, "No such file"),
    ];
    for (target, kind, text) in faults {
        fixture.target = Target::Sftp(target);
        assert_fails(fixture.back_up(), kind, text);
    }
    fixture.target = Target::Sftp(good);
    fixture.servers.clear();
    assert_fails(fixture.back_up(), ErrorKind::Unreachable, "Connection refused");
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
        release: String::new(),
        is_on_own_disk: false,
        is_set_aside: false,
        excluded: ["cache".to_owned()].into(),
        supersedes: Vec::new(),
        is_extra: true,
        folder: Some("/srv".to_owned()),
        is_file: false,
        began_at: Some(Timestamp(5)),
        ancestors: vec!["lost".to_owned()],
        images: vec![Default::default()],
        unsaved_images: [("app".to_owned(), "gone".to_owned())].into(),
        swarm: "s1".to_owned(),
        labels: [("team".to_owned(), "a, b".to_owned())].into(),
        stack: Some("shop".to_owned()),
        revision: 7,
        companions: vec!["shop_wal".to_owned()],
        stack_volumes: vec!["db".to_owned()],
    };
    let moment = Timestamp(1_700_000_000_123_456_789);
    let source = Source::Live { folder: fixture.path("volume"), moment };
    let backup = Backup { source, host: "node-1".to_owned(), details: details.clone() };
    fixture.run(Action::Backup { repository: fixture.repository(), backup }).unwrap();

    let [snapshot] = &fixture.snapshots()[..] else { panic!() };
    assert_eq!((&snapshot.details, snapshot.consistency), (&details, Some(Consistency::Live)));
    assert_eq!((snapshot.moment, &*snapshot.host, snapshot.files, snapshot.bytes), (moment, "node-1", 1, 5));

    // This is a format: targets keep it for years. restic would drop the description, so the file is read as it is.
    let stored = stored_snapshot(&fixture, &snapshot.id);
    assert_eq!(stored["tags"], serde_json::json!(["skep.consistency=live", "skep.stack=shop"]));
    assert_eq!(stored["paths"], serde_json::json!(["/_data"]));
    assert_eq!(
        stored["description"],
        r#"{"swarm":"s1","labels":{"team":"a, b"},"stack":"shop","revision":7,"companions":["shop_wal"],"stack_volumes":["db"],"disk_bytes":8192,"is_extra":true,"folder":"/srv","ancestors":["lost"],"began_at":5,"images":[{"name":"","id":"","snapshot":"","bytes":0}],"unsaved_images":{"app":"gone"},"excluded":["cache"]}"#
    );
    let paused = fixture.back_up().unwrap();
    let dump = snapshot_of(execute(&fixture.dump_job(), Cursor::new(hook::end(0))).unwrap());
    for (snapshot, tag) in [(paused, "skep.consistency=paused"), (dump, "skep.consistency=hook")] {
        let listed = output_of(&mut fixture.restic(&["--no-lock", "snapshots", "--tag", tag]));
        assert!(listed.contains(snapshot.short_id()) && listed.contains("1 snapshots"), "{listed}");
    }
}

/// Returns a snapshot's file, decrypted by the library alone.
fn stored_snapshot(fixture: &Fixture, id: &str) -> serde_json::Value {
    let master = output_of(&mut fixture.restic(&["--no-lock", "--quiet", "cat", "masterkey"]));
    let master: MasterKey = serde_json::from_str(&master).unwrap();
    let cipher = Aes256CtrPoly1305Aes::new([master.encrypt, master.mac.k, master.mac.r].concat().as_slice().into());
    let sealed = fs::read(fixture.path("target").join(NAME).join("snapshots").join(id)).unwrap();
    serde_json::from_slice(&cipher.decrypt(sealed[..16].into(), &sealed[16..]).unwrap()).unwrap()
}

#[test]
fn a_test_restore_writes_only_to_a_disk_with_twice_the_room_and_holes_need_none() {
    let mut fixture = Fixture::new();
    fixture.write("file", noise(300_000));
    fs::File::create(fixture.path("volume/hole")).unwrap().set_len(SPARSE_BYTES).unwrap();
    let snapshot = fixture.back_up_live().unwrap();
    let verified = |was_written| Ok(Outcome::Verified { snapshot: snapshot.clone(), was_written });
    assert_eq!(fixture.verify(&snapshot, None), verified(false));
    for (size, was_written) in [("700k", true), ("500k", false)] {
        fixture.mount(&fixture.path("disk"), size);
        assert_eq!(fixture.verify(&snapshot, Some("disk/trial")), verified(was_written));
        assert_eq!(fs::read_dir(fixture.path("disk")).unwrap().count(), 0, "the test restore left files");
    }
    assert_same(&fixture.path("volume"), &fixture.restore(&snapshot, "disk/restored").unwrap());
}

#[test]
fn the_chunkers_hash_is_the_remainder_of_its_window() {
    let polynomial: u64 = 0x003d_a335_8b4d_c173;
    let remainder = |window: &[u8]| {
        let bits = window.iter().flat_map(|byte| (0..8).rev().map(move |bit| u64::from(byte >> bit & 1)));
        bits.fold(0, |rest: u64, bit| (rest << 1 | bit) ^ if rest >> 52 == 1 { polynomial } else { 0 })
    };
    let mut rabin = Rabin64::new_with_polynom(6, &polynomial);
    for data in [noise(500), noise(500)] {
        assert_eq!(rabin.reset_and_prefill_window(&mut data.iter().copied()), 63);
        for window in data.windows(64) {
            rabin.slide(window[63]);
            assert_eq!(rabin.hash, remainder(window));
        }
    }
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
