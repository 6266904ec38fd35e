//! Tests that the invariant `newest_data` detects histories in which a write is lost, and accepts histories in which
//! the loss is allowed.

use std::collections::BTreeSet;

use skep_model::{ServiceId, TaskId};

use super::newest_data::NewestData;
use super::{Holds, Invariant};
use crate::HostId;
use crate::world::volumes::{DataEvent, FirstHome, Folder, Mounter};

const NAME: &str = "data";

pub(super) fn task(number: u128, host: usize) -> Mounter {
    Mounter {
        id: TaskId::from_bits(number),
        service: ServiceId::from_bits(1),
        name: format!("db.1#{number}"),
        host: HostId(host),
        volumes: vec![NAME.to_owned()],
        needs_the_data: true,
        homed: BTreeSet::new(),
    }
}

pub(super) fn folder(id: u64, writes: &[u64]) -> Folder {
    Folder { id, marker: None, writes: writes.iter().copied().collect(), block_key: None }
}

/// Shows the last write of `folder`.
fn write(data: &mut NewestData, writer: &Mounter, folder: &Folder, elsewhere: Vec<Mounter>) -> Holds {
    let write = *folder.writes.last().unwrap();
    data.data(&DataEvent::Written { name: NAME, writer, folder, write, elsewhere })
}

/// Returns the invariant after the first task has made the writes 1 and 2 on the first host.
fn two_writes() -> NewestData {
    let mut data = NewestData::default();
    data.data(&DataEvent::Converted { earlier: &BTreeSet::new() }).unwrap();
    write(&mut data, &task(1, 0), &folder(1, &[1, 2]), Vec::new()).unwrap();
    data
}

#[test]
fn a_write_to_an_empty_or_older_copy_and_a_second_host_are_noticed() {
    let second = |writes: &[u64], elsewhere| write(&mut two_writes(), &task(2, 1), &folder(2, writes), elsewhere);
    second(&[1, 2, 3], Vec::new()).unwrap();
    assert!(second(&[3], Vec::new()).unwrap_err().contains("an empty copy"));
    assert!(second(&[1, 3], Vec::new()).unwrap_err().contains("an older copy"));
    assert!(second(&[1, 2, 3], vec![task(1, 0)]).unwrap_err().contains("and db.1#1 on n1"));
}

#[test]
fn only_tasks_from_before_a_promotion_may_use_another_copy() {
    let mut data = two_writes();
    let earlier = BTreeSet::from([task(1, 0).id]);
    data.data(&DataEvent::Chosen { name: NAME, folder: Some(&folder(2, &[1])), earlier: &earlier }).unwrap();
    write(&mut data, &task(2, 1), &folder(2, &[1, 3]), vec![task(1, 0)]).unwrap();
    write(&mut data, &task(1, 0), &folder(1, &[1, 2, 4]), vec![task(2, 1)]).unwrap();
    write(&mut data, &task(3, 0), &folder(1, &[1, 2, 4, 5]), Vec::new()).unwrap_err();
}

#[test]
fn discarding_the_last_whole_copy_is_noticed() {
    let (whole, older) = (folder(1, &[1, 2]), folder(2, &[1]));
    let discard = |folder, rest| two_writes().data(&DataEvent::Discarded { name: NAME, host: HostId(0), folder, rest });
    discard(&older, vec![&whole]).unwrap();
    discard(&whole, vec![&whole]).unwrap();
    discard(&whole, vec![&older]).unwrap_err();
}

#[test]
fn a_first_home_away_from_the_task_or_the_data_is_noticed() {
    let on = |hosts: &[usize]| BTreeSet::from_iter(hosts.iter().copied().map(HostId));
    let first_home = |running, data| {
        let home = FirstHome { host: HostId(0), placed_on: on(running), running_on: on(running), data_on: on(data) };
        two_writes().data(&DataEvent::FirstHome { name: NAME, home: &home, folder: None })
    };
    first_home(&[0], &[1]).unwrap();
    assert!(first_home(&[1], &[]).unwrap_err().contains("its task runs on n2"));
    assert!(first_home(&[], &[1]).unwrap_err().contains("starts empty"));
}
