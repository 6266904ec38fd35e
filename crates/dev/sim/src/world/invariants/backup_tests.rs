//! Tests that the invariants of backups, restores and standbys detect violations. A standby is a volume's copy on a
//! second node.
//!
//! Bugs were also put into the real code on purpose, one at a time, and scripts like those of `tests/backups.rs` found
//! each bug. The list names each invariant, and then its bugs.
//!
//! - `one_instant`: A backup on two hosts skips the stage `Freezing`.
//! - `pauses`: A daemon keeps containers frozen beyond the time limit.
//! - `passwords`: Every node gets every backup job.
//! - `histories`: The record of a volume's backups is kept after the storage that held the backups is gone.
//! - `schedules`: A scheduled backup is still due after it has run. The leader waits for ever for a job that a
//!   restarted daemon has lost.
//! - `restores`: Data is replaced as soon as the first volume has been downloaded. The old data is discarded at once.
//! - `standbys`: A failover does not wait until the old tasks must have stopped. A failover ignores the standby's age.
//!   A failover ignores the other volumes that must fail over with it. A restore keeps the standby.
//!
//! The invariant `histories` also found a real bug, with seed 76 and the simplified replicated log (`--model`). Old
//! snapshots were removed while another volume of the same group was still being uploaded.

use std::collections::BTreeSet;
use std::time::Duration;

use super::one_instant::OneInstant;
use super::restores::Restores;
use super::standbys::Standbys;
use super::volume_tests::{folder, task};
use super::{Holds, Invariant};
use crate::HostId;
use crate::world::volumes::{Capture, CopyEvent, DataEvent, Folder, Restored};

const NAME: &str = "data";

/// Shows the last write of `folder`, by the task with this number.
fn write(invariant: &mut dyn Invariant, number: u128, folder: &Folder) -> Holds {
    let write = *folder.writes.last().unwrap();
    invariant.data(&DataEvent::Written { name: NAME, writer: &task(number, 0), folder, write, elsewhere: Vec::new() })
}

fn discard(invariant: &mut dyn Invariant, id: u64) -> Holds {
    invariant.data(&DataEvent::Discarded { name: NAME, host: HostId(0), folder: &folder(id, &[]), rest: Vec::new() })
}

fn capture(id: u64, writes: &[u64]) -> Capture {
    Capture::of(NAME, &folder(id, writes), Duration::ZERO)
}

#[test]
fn copies_of_different_instants_are_noticed() {
    let mut instant = OneInstant::default();
    for (id, number) in [(1, 1), (2, 2), (1, 3), (2, 4)] {
        write(&mut instant, 1, &folder(id, &[number])).unwrap();
    }
    let mut show = |first: &[u64], second: &[u64]| {
        instant.copies(&CopyEvent::OneInstant { what: "they", copies: vec![&capture(1, first), &capture(2, second)] })
    };
    show(&[1], &[2]).unwrap();
    show(&[1, 3], &[2]).unwrap();
    show(&[1], &[2, 4]).unwrap_err();
}

#[test]
fn other_data_after_a_restore_a_second_swap_and_an_early_removal_are_noticed() {
    let mut restores = Restores::default();
    let copy = Restored { run: "run".to_owned(), snapshot: "snapshot".to_owned(), day: 0 };
    let (restored, earlier) = (folder(2, &[1]), BTreeSet::from([task(1, 0).id]));
    let swap = CopyEvent::Restored {
        name: NAME,
        copy: &copy,
        folder: &restored,
        serial: 5,
        earlier: &earlier,
        replaced: Some(1),
    };
    restores.copies(&swap).unwrap();
    write(&mut restores, 1, &folder(1, &[1, 2, 6])).unwrap();
    write(&mut restores, 2, &folder(2, &[1, 7])).unwrap();
    write(&mut restores, 2, &folder(1, &[1, 2, 6, 8])).unwrap_err();
    discard(&mut restores, 1).unwrap_err();
    restores.copies(&CopyEvent::NextDay).unwrap();
    discard(&mut restores, 1).unwrap();
    assert!(restores.copies(&swap).unwrap_err().contains("twice"));
}

#[test]
fn an_overwritten_standby_and_an_unsafe_promotion_are_noticed() {
    let mut standbys = Standbys::default();
    let mut round = |new: &[u64]| {
        standbys.copies(&CopyEvent::Mirrored { host: HostId(1), old: &[1, 2].into(), new: &capture(1, new) })
    };
    round(&[1, 2, 3]).unwrap();
    round(&[3]).unwrap_err();
    let mut promote = |writers: &[&str], loss: u64| {
        standbys.copies(&CopyEvent::FailedOver {
            name: NAME,
            writers: writers.iter().map(|name| (*name).to_owned()).collect(),
            loss: Duration::from_secs(loss),
            allowed: Duration::from_secs(8),
            is_older_than_stated: false,
            replaced: Some(1),
        })
    };
    promote(&[], 8).unwrap();
    promote(&[], 9).unwrap_err();
    promote(&["db.1#1"], 0).unwrap_err();
    discard(&mut standbys, 2).unwrap();
    discard(&mut standbys, 1).unwrap_err();
}
