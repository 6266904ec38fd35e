//! Tests of backups to S3 and SFTP servers that have outages, refuse requests or break connections.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use skep_backup::ErrorKind;
use skep_model::data::backup::{Retention, S3Target, SftpTarget, Target};

use crate::files::{assert_same, noise};
use crate::fixture::{Fixture, NAME, assert_fails, snapshot_of, wait_until};
use crate::{keys, relay};

const NO_OBJECTS: &str = "200 OK\r\n\r\n<ListBucketResult></ListBucketResult>";

fn behind(target: &S3Target, judge: impl Fn(&str) -> Option<&'static str> + Send + Sync + 'static) -> Target {
    let port = relay::http(target.endpoint.rsplit(':').next().unwrap().parse().unwrap(), judge);
    Target::S3(S3Target { endpoint: format!("http://127.0.0.1:{port}"), ..target.clone() })
}

/// Adds a file, and checks a backup and a restore into a folder of that name.
fn round_trip(fixture: &Fixture, name: &str) {
    fixture.write(name, noise(1000));
    let snapshot = fixture.back_up_live().unwrap();
    assert_same(&fixture.path("volume"), &fixture.restore(&snapshot, name).unwrap());
}

/// The cases share a test because the server takes long to start.
#[test]
fn s3_works_through_outages_with_object_lock_in_another_region_and_with_few_requests() {
    let mut fixture = Fixture::new();
    let target = fixture.start_s3();

    let faults = Arc::new(Mutex::new(BTreeSet::from([
        ("list-type", "429 Too Many Requests"),
        ("list-type", "200 OK\r\ncontent-length: 99"),
        ("/data/", "503 Slow Down"),
        ("/snapshots/", "no status"),
        ("range: bytes", "502 Bad Gateway"),
    ])));
    let left = faults.clone();
    fixture.target = behind(&target, move |head| {
        let mut left = left.lock().unwrap();
        let fault = *left.iter().find(|(sign, _)| head.contains(sign))?;
        left.take(&fault).map(|(_, answer)| answer)
    });
    round_trip(&fixture, "outages");
    assert_eq!(*faults.lock().unwrap(), BTreeSet::new());

    let requests = AtomicUsize::new(0);
    fixture.target = behind(&target, move |_| {
        if requests.fetch_add(1, Ordering::Relaxed) > 0 {
            return None;
        }
        // The first request stalls, and fails the backup if that still waits for it.
        std::thread::sleep(std::time::Duration::from_mins(1));
        Some("403 Forbidden")
    });
    round_trip(&fixture, "stall");

    let lacks_checksum = |head: &str| head.starts_with("PUT") && !head.contains("SignedHeaders=content-md5;");
    fixture.target = behind(&target, move |head| lacks_checksum(head).then_some("400 Bad Request"));
    round_trip(&fixture, "object-lock");

    let refusal = "400 Bad Request\r\nx-amz-bucket-region: eu-central-1";
    fixture.target = behind(&target, move |head| (!head.contains("/eu-central-1/s3/")).then_some(refusal));
    round_trip(&fixture, "region");

    for number in 0..200 {
        fs::create_dir_all(fixture.path(&format!("volume/{number}/{number}"))).unwrap();
    }
    fixture.back_up_live().unwrap();
    let reads = Arc::new(AtomicUsize::new(0));
    let counter = reads.clone();
    fixture.target = behind(&target, move |head| {
        counter.fetch_add(usize::from(head.starts_with("GET") && head.contains("/data/")), Ordering::Relaxed);
        None
    });
    round_trip(&fixture, "folders");
    fixture.keep_last().unwrap();
    assert!((1..40).contains(&reads.load(Ordering::Relaxed)), "{reads:?} reads of packs");
    fixture.check_by_restic();

    let newest = fixture.snapshots().pop().unwrap();
    for wrong_listings in [0..1, 1..2, 0..usize::MAX] {
        let listings = AtomicUsize::new(0);
        fixture.target = behind(&target, move |head| {
            let lists_snapshots = head.contains("list-type") && head.contains("snapshots");
            (lists_snapshots && wrong_listings.contains(&listings.fetch_add(1, Ordering::Relaxed)))
                .then_some(NO_OBJECTS)
        });
        let outcome = fixture.forget(Retention::USUAL, vec![newest.id.clone()], false);
        assert!(outcome.err().is_none_or(|error| error.message.contains("did not list it")));
        fixture.verify(&newest, None).expect("its whole id needs no listing");
    }

    fixture.target = Target::S3(target.clone());
    keys::change_key_and_outlive_the_first_repository(&mut fixture, |fixture| {
        let hides_folders =
            |head: &str| (head.contains("list-type") && head.contains("delimiter")).then_some(NO_OBJECTS);
        let direct = std::mem::replace(&mut fixture.target, behind(&target, hides_folders));
        let unlisted = fixture.snapshots();
        fixture.target = direct;
        assert_eq!(unlisted, fixture.snapshots(), "the newest folder needs no listing");
    });

    fixture.target =
        behind(&target, |head| (head.starts_with("DELETE") && head.contains("/tmp/")).then_some("409 Conflict"));
    assert!(matches!(fixture.keep_last(), Ok(skep_backup::Outcome::AppendOnly)));

    fixture.target = behind(&target, |head| head.starts_with("DELETE").then_some("403 Forbidden"));
    round_trip(&fixture, "no-deletes");
    assert!(matches!(fixture.keep_last(), Ok(skep_backup::Outcome::AppendOnly)));
    round_trip(&fixture, "after-upkeep");

    let old_key = fixture.key.clone();
    assert!(fixture.change_key().concat().contains("allows no deletion"));
    round_trip(&fixture, "new-key");
    let listing = fixture.with_key(&old_key, |leaver| leaver.catalog(&[NAME]).remove(0).1);
    assert_fails(listing, ErrorKind::WrongKey, "use the newest recovery key");
}

#[test]
fn sftp_connects_again_after_a_refusal_and_after_a_cut_upload() {
    let mut fixture = Fixture::new();
    let target = fixture.start_sftp();
    let limits = Arc::new(Mutex::new(vec![300_000, 0]));
    let left = limits.clone();
    let port = relay::listen(move |client| {
        let limit = left.lock().unwrap().pop();
        relay::forward(&client, target.port, limit.unwrap_or(u64::MAX));
    });
    fixture.target = Target::Sftp(SftpTarget { port, ..target });
    fixture.write("large", noise(600_000));
    round_trip(&fixture, "restored");
    assert!(limits.lock().unwrap().is_empty());
    fixture.check_by_restic();
}

#[test]
fn a_backup_that_waits_for_the_freeze_holds_no_sftp_connection() {
    let mut fixture = Fixture::new();
    let target = fixture.start_sftp();
    let open = Arc::new(AtomicUsize::new(0));
    let counter = open.clone();
    let port = relay::listen(move |client| {
        counter.fetch_add(1, Ordering::Relaxed);
        relay::forward(&client, target.port, u64::MAX);
        counter.fetch_sub(1, Ordering::Relaxed);
    });
    fixture.target = Target::Sftp(SftpTarget { port, ..target });
    fixture.write("file", "rows");
    let await_none = || wait_until("no connection is open", || open.load(Ordering::Relaxed) == 0);
    let snapshot = snapshot_of(fixture.back_up_paused(await_none, await_none).unwrap());
    assert_same(&fixture.path("volume"), &fixture.restore(&snapshot, "restored").unwrap());
}

#[test]
fn a_backup_fails_if_an_sftp_server_returns_without_the_files_that_it_has_acknowledged() {
    let mut fixture = Fixture::new();
    let target = fixture.start_sftp();
    let (connections, keys) = (AtomicUsize::new(0), fixture.path("target").join(NAME).join("keys"));
    let port = relay::listen(move |client| {
        if connections.fetch_add(1, Ordering::Relaxed) == 0 {
            return relay::forward(&client, target.port, 300_000);
        }
        let _ = fs::remove_dir_all(&keys);
        relay::forward(&client, target.port, u64::MAX);
    });
    fixture.target = Target::Sftp(SftpTarget { port, ..target });
    fixture.write("large", noise(600_000));
    assert_fails(fixture.back_up_live(), ErrorKind::Unavailable, "which it had acknowledged");
}
