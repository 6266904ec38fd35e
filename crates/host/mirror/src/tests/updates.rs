//! Tests of transactional updates of a copied folder when nothing interrupts them: how much they read and record, the
//! order of their steps, and the callbacks that run on the sending side.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::sync::mpsc;
use std::time::Duration;

use super::interruptions::observed;
use super::rig::{Connection, Disks, journal_of, noise, settle};
use super::snapshot::{Snapshot, assert_same};
use crate::{Error, Hooks, Receiver, RoundKind, recover, serve};

const BLOCK: u64 = 64 << 10;

#[test]
fn updates_on_one_connection_read_and_record_only_what_changed() {
    let disks = Disks::new();
    let source = disks.ext4();
    let target = disks.ext4();
    let journal = journal_of(&target);
    for name in ["changed", "unchanged"] {
        fs::write(source.join(name), noise(0, 10 * BLOCK as usize)).unwrap();
        fs::hard_link(source.join(name), source.join(format!("{name} link"))).unwrap();
    }
    settle();
    let mut connection = Connection::open(&source, &target);
    connection.live();
    for number in 1..=3 {
        File::options().write(true).open(source.join("changed")).unwrap().write_all_at(b"\0", number * BLOCK).unwrap();
        settle();
        connection.receiver.begin_update(&journal, number).unwrap();
        let live = connection.live();
        assert_eq!((live.read_bytes, live.sent_bytes, connection.last().read_bytes), (11 * BLOCK, BLOCK, 0));
        let recorded = fs::metadata(journal.join("log")).unwrap().len();
        assert!((BLOCK..BLOCK + 200).contains(&recorded), "{recorded}");
        connection.receiver.commit().unwrap();
        assert!(!journal.exists());
        assert_same(&source, &target);
    }
}

#[test]
fn an_update_of_several_batches_is_rolled_back() {
    let disks = Disks::new();
    let source = disks.tmpfs("");
    let target = disks.tmpfs("");
    let fill = |folder: &str| {
        fs::create_dir(source.join(folder)).unwrap();
        (0..2100).for_each(|number| fs::write(source.join(format!("{folder}/{number}")), "").unwrap());
    };
    fill("emptied");
    let mut connection = Connection::open(&source, &target);
    connection.last();
    let before = Snapshot::of(&target);
    fs::remove_dir_all(source.join("emptied")).unwrap();
    fs::create_dir(source.join("emptied")).unwrap();
    fill("new");
    connection.receiver.begin_update(&journal_of(&target), 1).unwrap();
    connection.last();
    assert_same(&source, &target);
    drop(connection);
    recover(&target, &journal_of(&target), 0).unwrap();
    before.assert_shown_by(&target);
}

#[test]
fn steps_out_of_order_are_refused() {
    let disks = Disks::new();
    let source = disks.tmpfs("");
    let target = disks.tmpfs("");
    let journal = journal_of(&target);
    let assert_refused = |result: crate::Result<()>, reason: &str| {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    };
    let mut connection = Connection::open(&source, &target);
    assert_refused(connection.receiver.commit(), "successful last round");
    assert_refused(connection.receiver.begin_update(&journal, 0), "start at 1");
    assert_refused(connection.receiver.begin_update(&target.join("journal"), 1), "inside the copy");
    connection.receiver.begin_update(&journal, 1).unwrap();
    assert_refused(connection.receiver.begin_update(&journal, 2), "not committed");
    assert_refused(recover(&target, &journal, 0), "still uses it");
    connection.last();
    connection.live();
    assert_refused(connection.receiver.commit(), "successful last round");
    connection.last();
    connection.receiver.commit().unwrap();
    assert_refused(connection.round(RoundKind::Live).map(drop), "outside an update");
    connection.receiver.begin_update(&journal, 2).unwrap();
    drop(connection);
    assert_refused(Connection::open(&source, &target).receiver.begin_update(&journal, 2), "recover the copy first");
}

#[test]
fn a_journal_that_is_damaged_or_of_another_version_is_reported_and_kept() {
    let disks = Disks::new();
    let source = disks.tmpfs("");
    let target = disks.tmpfs("");
    let journal = journal_of(&target);
    fs::write(source.join("..x"), "new").unwrap();
    fs::write(target.with_file_name("x"), "outside").unwrap();
    let mut connection = Connection::open(&source, &target);
    connection.receiver.begin_update(&journal, 1).unwrap();
    connection.last();
    drop(connection);

    let log = fs::read(journal.join("log")).unwrap();
    let with_byte = |position: usize, byte| [&log[..position], &[byte], &log[position + 1..]].concat();
    let name = log.windows(3).position(|bytes| bytes == b"..x").unwrap();
    for (damaged, reason) in [
        (with_byte(15, 2), "has version 2"),
        (with_byte(0, 0), "damaged"),
        (with_byte(name + 2, b'/'), "damaged"),
        (with_byte(log.len() - 4, 0xff), "damaged"),
        (log[..log.len() - 1].to_vec(), "damaged"),
    ] {
        fs::write(journal.join("log"), damaged).unwrap();
        let error = recover(&target, &journal, 0).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    fs::write(journal.join("log"), log).unwrap();
    recover(&target, &journal, 0).unwrap();
    assert_eq!(fs::read_dir(&target).unwrap().count(), 0);
}

/// Reports the end of each reading, and refuses the first.
struct Freezer {
    has_read: mpsc::Sender<()>,
    has_held: bool,
}

impl Hooks for Freezer {
    fn before_round(&mut self, _: RoundKind) -> Result<(), String> {
        Ok(())
    }

    fn after_reading(&mut self, _: RoundKind) -> Result<(), String> {
        self.has_read.send(()).unwrap();
        if std::mem::replace(&mut self.has_held, true) { Ok(()) } else { Err("the freeze did not hold".to_owned()) }
    }
}

#[test]
fn the_source_ends_its_reading_before_the_target_writes_and_can_still_refuse_the_round() {
    let disks = Disks::new();
    let source = disks.tmpfs("");
    let target = disks.tmpfs("");
    fs::write(source.join("file"), "content").unwrap();
    let (near, far) = UnixStream::pair().unwrap();
    let (has_read, readings) = mpsc::channel();
    std::thread::scope(|scope| {
        scope.spawn(|| serve(&source, far, Freezer { has_read, has_held: false }).unwrap());
        let mut receiver = Receiver::new(&target, near).unwrap();
        receiver.begin_update(&journal_of(&target), 1).unwrap();
        let readings = Rc::new(readings);
        let mut first_write = Some(readings.clone());
        let wait_for_the_source = move || {
            if let Some(readings) = first_write.take() {
                readings.recv_timeout(Duration::from_secs(30)).unwrap();
            }
            false
        };
        let refused = observed(wait_for_the_source, || receiver.round(RoundKind::Last, &mut |_| {}));
        assert!(matches!(&refused, Err(Error::Refused(text)) if text == "the freeze did not hold"), "{refused:?}");
        assert!(matches!(receiver.commit(), Err(Error::Update(_))));
        receiver.round(RoundKind::Last, &mut |_| {}).unwrap();
        receiver.commit().unwrap();
        assert_eq!(readings.try_iter().count(), 1);
    });
    assert_same(&source, &target);
}
