//! Tests of setting and removing the backup target.

use skep_model::data::backup::{BackupRun, BackupTarget, RecoveryKey, Retention, TargetSlot, Work};
use skep_model::resource::{ONLY, Resource};

use super::backups::{back_up, with_target};
use super::volumes::DATA;
use super::*;
use crate::{TargetAddress, TargetRequest};

pub(super) fn set(url: &str, edit: impl FnOnce(&mut TargetRequest)) -> Intent {
    let address = TargetAddress { url: url.into(), ..TargetAddress::default() };
    let mut requested = TargetRequest { address, ..TargetRequest::default() };
    edit(&mut requested);
    Intent::SetBackupTarget(Box::new(requested))
}

fn stored(swarm: &Swarm) -> BackupTarget {
    swarm.view().get::<BackupTarget>(ONLY).unwrap().spec.clone()
}

#[test]
fn the_recovery_key_is_returned_once_and_no_key_is_audited() {
    let mut swarm = Swarm::new();
    let url = "s3:https://s3.test/bucket";
    let first = set(url, |requested| {
        requested.address.access_key = "access".into();
        requested.address.secret_key = "secret".into();
        requested.schedule = "@daily".into();
    });
    let admitted = swarm.ask(ADMIN, &first).unwrap();
    let before = stored(&swarm);
    assert_eq!(admitted.reply.recovery_key, Some(before.key.printable()));
    assert_eq!((admitted.audit[0].action.as_str(), admitted.audit[0].name.as_str()), ("backup-target.set", url));
    assert_eq!(before.retention, Retention::USUAL);

    let again = swarm.ask(ADMIN, &set(url, |requested| requested.retention = "last=2".into())).unwrap();
    assert_eq!((again.reply.recovery_key, again.reply.warnings), (None, Vec::new()));
    assert_eq!(stored(&swarm), BackupTarget { retention: "last=2".parse().unwrap(), ..before });
    swarm.ask(ADMIN, &set(url, |requested| requested.schedule = "off".into())).unwrap();
    assert_eq!((stored(&swarm).schedule, stored(&swarm).retention.last), (None, 2));
}

#[test]
fn a_target_that_has_backups_needs_their_key() {
    let mut swarm = Swarm::new();
    let key = swarm.ask(ADMIN, &set("/first", |_| ())).unwrap().reply.recovery_key.unwrap();
    let replaced = swarm.ask(ADMIN, &set("/second", |_| ())).unwrap().reply;
    assert!(replaced.warnings.join(" ").contains("The backups in /first stay there"), "{:?}", replaced.warnings);
    let other_key = replaced.recovery_key.unwrap();
    swarm.refuses(&set("/first", |_| ()), "give their recovery key");
    swarm.refuses(&set("/first", |requested| requested.recovery_key = other_key.expose().into()), "wrong recovery key");
    let reply =
        swarm.ask(ADMIN, &set("/first", |requested| requested.recovery_key = key.expose().into())).unwrap().reply;
    assert_eq!((reply.recovery_key, stored(&swarm).key.printable()), (None, key));
}

#[test]
fn a_target_is_not_touched_for_a_request_that_is_refused() {
    let mut swarm = Swarm::new();
    forbidden(swarm.ask(SHOP, &set("/backups", |_| ())));
    swarm.refuses(&set("/backups", |requested| requested.schedule = "often".into()), "invalid schedule");
    swarm.refuses(&set("/backups", |requested| requested.retention = "all".into()), "invalid retention");
    swarm.refuses(&set("/backups", |requested| requested.recovery_key = "SKEP1-0".into()), "invalid recovery key");
    assert!(swarm.target_keys.is_empty());
}

#[test]
fn a_target_in_use_gets_new_settings_but_is_neither_replaced_nor_removed() {
    let mut swarm = with_target();
    swarm.ask(ADMIN, &back_up(&[DATA])).unwrap();
    swarm.refuses(&Intent::RemoveBackupTarget(TargetSlot::First), "in use for shop_data");
    swarm.refuses(&set("/other", |_| ()), "in use for shop_data");
    let new_key = Intent::ChangeRecoveryKey { key: RecoveryKey::new([9; 32]), author: String::new() };
    assert!(matches!(swarm.ask(ADMIN, &new_key), Err(Denied::Busy(_))));
    swarm.ask(ADMIN, &set("/backups", |requested| requested.schedule = "@hourly".into())).unwrap();
    swarm.end_runs();
    let told = swarm.ask(ADMIN, &Intent::RemoveBackupTarget(TargetSlot::First)).unwrap().reply.warnings.join(" ");
    assert!(told.contains("needs their recovery key"), "{told}");
    swarm.refuses(&back_up(&[DATA]), "has no backup target");
}

#[test]
fn a_first_target_means_daily_backups_unless_its_owner_says_otherwise() {
    for (given, expected) in [("", Some("@daily")), ("@hourly", Some("@hourly")), ("off", None)] {
        let mut swarm = Swarm::new();
        swarm.ask(ADMIN, &set("/backups", |requested| requested.schedule = given.into())).unwrap();
        swarm.ask(ADMIN, &set("/backups", |_| ())).unwrap();
        assert_eq!(stored(&swarm).schedule, expected.map(|text| text.parse().unwrap()));
    }
}

#[test]
fn a_schedule_without_a_target_is_warned_of() {
    let told = |mut swarm: Swarm, schedule: &str| {
        let scheduled =
            swarm.update(ADMIN, "shop_web", |spec| _ = spec.labels.insert("skep.backup".into(), schedule.into()));
        scheduled.unwrap().reply.warnings.join(" ")
    };
    assert!(told(volumes::shop(), "@daily").contains("skep backup target set"));
    assert_eq!([told(volumes::shop(), "off"), told(with_target(), "@daily")], ["", ""]);
}

#[test]
fn only_another_target_counts_as_newly_created() {
    let mut swarm = with_target();
    let mut created_at = |url: &str| {
        swarm.ask(ADMIN, &set(url, |_| ())).unwrap();
        swarm.view().get::<BackupTarget>(ONLY).unwrap().meta.created_at
    };
    let [first, same, other] = ["/backups", "/backups/", "/other"].map(&mut created_at);
    assert!(first == same && same < other, "{first} {same} {other}");
}

#[test]
fn the_swarms_own_upkeep_does_not_hold_the_target() {
    let mut swarm = with_target();
    swarm.ask(ADMIN, &back_up(&[DATA])).unwrap();
    let backup = swarm.view().all::<BackupRun>().next().unwrap().spec.clone();
    swarm.end_runs();
    let upkeep = BackupRun { work: Work::Upkeep(DATA.to_owned()), is_requested: false, ..backup };
    swarm.change(swarm.view().put(Resource::with_status("upkeep", upkeep, Default::default())));
    swarm.ask(ADMIN, &Intent::RemoveBackupTarget(TargetSlot::First)).unwrap();
}
