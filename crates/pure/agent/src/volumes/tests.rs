//! Tests of how a host carries out the leader's instructions for a volume, and of when the host refuses to start a task
//! because of the task's volumes.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_model::VolumeId;
use skep_model::data::volume::{Grant, LocalVolume, SetAsideCopy, StandbyCopy};

use super::*;

fn marker(epoch: u64) -> Marker {
    Marker { id: VolumeId::from_bits(1), epoch }
}

fn order(kind: OrderKind) -> VolumeOrder {
    VolumeOrder::new(VolumeId::from_bits(1), kind)
}

fn keep(origin: Option<Origin>) -> VolumeOrder {
    order(OrderKind::Keep { epoch: 5, origin, labels: Labels::new(), grant: None, standby: None })
}

fn disk_with(marker: Option<Marker>) -> HostVolumes {
    let volumes = BTreeMap::from([("db".to_owned(), LocalVolume { marker, ..LocalVolume::default() })]);
    HostVolumes { volumes, ..HostVolumes::default() }
}

fn with_copy(mut disk: HostVolumes, name: &str) -> HostVolumes {
    disk.set_aside.insert("old".into(), SetAsideCopy { name: name.into(), ..SetAsideCopy::default() });
    disk
}

#[test]
fn a_volume_is_created_only_for_a_new_home() {
    let nothing = HostVolumes::default();
    let first_use = keep(Some(Origin::FirstUse));
    assert_eq!(next_step("db", &first_use, &nothing), Some(Step::Create(Labels::new())));
    assert_eq!(next_step("db", &first_use, &disk_with(None)), Some(Step::Mark(marker(5))));
    assert_eq!(next_step("db", &first_use, &disk_with(Some(marker(5)))), None);
    assert_eq!(next_step("db", &keep(None), &nothing), None);
    assert_eq!(next_step("db", &keep(None), &disk_with(None)), None);
}

#[test]
fn data_that_is_in_the_way_is_set_aside() {
    let promoted = keep(Some(Origin::SetAside("old".into())));
    assert_eq!(next_step("db", &keep(Some(Origin::Empty)), &disk_with(None)), Some(Step::SetAside));
    assert_eq!(next_step("db", &promoted, &with_copy(disk_with(None), "db")), Some(Step::SetAside));
    assert_eq!(next_step("db", &promoted, &disk_with(None)), None, "nothing would take its place");
    let brought_back = Step::BringBack { key: "old".into(), marker: marker(5) };
    assert_eq!(next_step("db", &promoted, &with_copy(HostVolumes::default(), "db")), Some(brought_back));
}

#[test]
fn a_promoted_copy_is_found_before_it_is_set_aside() {
    let promoted = keep(Some(Origin::SetAside(marker(3).key())));
    assert_eq!(next_step("db", &promoted, &disk_with(Some(marker(3)))), Some(Step::Mark(marker(5))));
    assert_eq!(next_step("db", &promoted, &HostVolumes::default()), None);
}

#[test]
fn a_host_gives_up_only_a_copy_that_the_leader_knows() {
    let release = order(OrderKind::Release { up_to: 5 });
    assert_eq!(next_step("db", &release, &disk_with(Some(marker(5)))), Some(Step::SetAside));
    let of_another_volume = Marker { id: VolumeId::from_bits(2), epoch: 1 };
    for kept in [None, Some(marker(6)), Some(of_another_volume)] {
        assert_eq!(next_step("db", &release, &disk_with(kept)), None);
    }
}

fn standby(epoch: u64) -> VolumeOrder {
    order(OrderKind::Standby {
        from: None,
        epoch,
        group: BTreeSet::from(["db".to_owned()]),
        every: Duration::from_secs(60),
        labels: Labels::new(),
        images: Vec::new(),
        up_to: 2,
    })
}

#[test]
fn a_standby_ends_under_any_other_order_and_before_any_other_step() {
    let copy =
        StandbyCopy { marker: marker(3), moment: None, bytes: None, done_bytes: None, pause: None, problem: None };
    let disk = HostVolumes { standbys: BTreeMap::from([("db".to_owned(), copy)]), ..HostVolumes::default() };
    assert_eq!(next_step("db", &standby(3), &disk), None);
    assert_eq!(next_step("files", &standby(4), &disk), None);
    let of_another_volume = VolumeOrder { id: VolumeId::from_bits(2), ..standby(3) };
    let promoted = keep(Some(Origin::SetAside(marker(3).key())));
    let released = order(OrderKind::Release { up_to: 1 });
    for ending in [standby(4), of_another_volume, promoted, released, keep(Some(Origin::Empty))] {
        assert_eq!(next_step("db", &ending, &disk), Some(Step::EndStandby), "{ending:?}");
    }
}

#[test]
fn an_old_home_that_becomes_the_standby_sets_its_data_aside() {
    assert_eq!(next_step("db", &standby(3), &disk_with(Some(marker(2)))), Some(Step::SetAside));
    assert_eq!(next_step("db", &standby(3), &disk_with(Some(marker(4)))), None);
    assert!(may_use("db", Some(&standby(3)), Some(&marker(3))).is_err());
}

#[test]
fn an_order_discards_only_copies_of_its_own_volume() {
    let discarding = VolumeOrder { discard: BTreeSet::from(["old".to_owned()]), ..keep(None) };
    let step = |name| next_step("db", &discarding, &with_copy(HostVolumes::default(), name));
    assert_eq!([step("db"), step("files")], [Some(Step::Discard { key: "old".into() }), None]);
}

#[test]
fn a_removal_is_remembered_while_the_leader_takes_this_host_for_the_home() {
    let disk = HostVolumes { removed: BTreeSet::from([marker(4), marker(5)]), ..HostVolumes::default() };
    assert_eq!(settled_removals(&BTreeMap::from([("db".to_owned(), keep(None))]), &disk), [marker(4)]);
}

#[test]
fn a_task_starts_only_on_the_copy_with_its_homes_epoch() {
    assert_eq!(may_use("db", Some(&keep(None)), Some(&marker(5))), Ok(()));
    for found in [None, Some(marker(4)), Some(marker(6))] {
        assert!(may_use("db", Some(&keep(None)), found.as_ref()).unwrap_err().contains("skep volume forget db"));
    }
    assert!(may_use("db", None, Some(&marker(5))).is_err());
    let stop_within = Some(Duration::from_secs(1));
    let grant = Some(Grant { node: "n2".parse().unwrap(), epoch: 6, services: BTreeSet::new(), stop_within });
    let sealed = order(OrderKind::Keep { epoch: 5, origin: None, labels: Labels::new(), grant, standby: None });
    assert!(may_use("db", Some(&sealed), Some(&marker(5))).unwrap_err().contains("being moved"));
}
