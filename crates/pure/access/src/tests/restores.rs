//! Tests of how a restore chooses its snapshots and describes its effect.

use skep_model::data::backup::{Consistency, Details, SWARM_STATE, Snapshot, Work};
use skep_model::data::volume::LocalVolume;

use super::backups::with_target;
use super::volumes::DATA;
use super::*;
use crate::{Selection, VolumeRestoreRequest};

const WAL: &str = "shop_wal";

/// A paused snapshot of the stack `shop`.
pub(super) fn snapshot(id: &str, second: i64) -> Snapshot {
    Snapshot {
        id: id.into(),
        moment: Timestamp::from_secs(second),
        host: "n1".into(),
        consistency: Some(Consistency::Paused),
        details: Details { stack: Some("shop".into()), ..Details::default() },
        files: 1,
        bytes: 2048,
    }
}

fn with_group_member(mut snapshot: Snapshot, companion: &str) -> Snapshot {
    snapshot.details.companions.push(companion.into());
    snapshot
}

fn in_stack(mut snapshot: Snapshot, stack: Option<&str>) -> Snapshot {
    snapshot.details.stack = stack.map(Into::into);
    snapshot
}

fn requested(selection: Selection, edit: impl FnOnce(&mut VolumeRestoreRequest)) -> Intent {
    let mut requested = VolumeRestoreRequest { selection, ..VolumeRestoreRequest::default() };
    edit(&mut requested);
    Intent::Restore(Box::new(requested))
}

pub(super) fn restore(name: &str, edit: impl FnOnce(&mut VolumeRestoreRequest)) -> Intent {
    requested(Selection::Volumes([name.to_owned()].into()), edit)
}

pub(super) fn shop(snapshot: &str) -> Intent {
    requested(Selection::Stack("shop".into()), |requested| requested.snapshot = snapshot.into())
}

impl Swarm {
    pub(super) fn save(&mut self, name: &str, snapshot: Snapshot) {
        let empty = Listing { name: name.into(), ..Listing::default() };
        self.repositories.entry(name.into()).or_insert(empty).snapshots.push(snapshot);
    }

    pub(super) fn listings(&self, names: Vec<String>) -> Vec<Listing> {
        let names = if names.is_empty() { self.repositories.keys().cloned().collect() } else { names };
        let listing =
            |name: String| self.repositories.get(&name).cloned().unwrap_or(Listing { name, ..Listing::default() });
        names.into_iter().map(listing).collect()
    }

    /// Returns `VOLUME=SNAPSHOT` for each volume of the run that the request makes, and its warnings.
    #[track_caller]
    fn restores(&mut self, intent: &Intent) -> (String, String) {
        let reply = self.ask(ADMIN, intent).unwrap().reply;
        let Work::Restore { volumes, .. } = self.run_named(&reply.id).work else { panic!("no restore") };
        self.end_runs();
        let chosen = volumes.iter().map(|(name, source)| format!("{name}={}", source.snapshot.id));
        (Vec::from_iter(chosen).join(" "), reply.warnings.join(" "))
    }
}

/// Data and log were saved at the seconds 1 and 2. At second 3 the backup of the log failed.
fn with_database() -> Swarm {
    let mut swarm = with_target();
    for second in 1..=3 {
        swarm.save(DATA, with_group_member(snapshot(&format!("d{second}"), second), WAL));
    }
    for second in 1..=2 {
        swarm.save(WAL, with_group_member(snapshot(&format!("w{second}"), second), DATA));
    }
    swarm
}

#[test]
fn a_restore_in_place_says_what_it_replaces_and_stops() {
    let mut swarm = with_target();
    swarm.refuses(&restore(DATA, |_| ()), "the target has no backup of it");
    swarm.save(DATA, snapshot("old", 1));
    swarm.save(DATA, snapshot("new", 2));
    swarm.save(DATA, Snapshot { consistency: None, ..snapshot("foreign", 3) });
    swarm.run_task("shop_web", "n1");
    let (chosen, told) = swarm.restores(&restore(DATA, |_| ()));
    assert_eq!(chosen, "shop_data=new");
    for part in
        ["Snapshot new (2 KiB) of shop_data", "seconds ago), replaces its data on n1", "shop_web.1", "for a day"]
    {
        assert!(told.contains(part), "{told}");
    }
    assert_eq!(swarm.restores(&restore(DATA, |requested| requested.snapshot = "for".into())).0, "shop_data=foreign");
}

#[test]
fn a_group_is_restored_at_one_moment_or_not_at_all() {
    let mut swarm = with_database();
    let (chosen, told) = swarm.restores(&restore(DATA, |_| ()));
    assert_eq!(chosen, "shop_data=d2 shop_wal=w2");
    assert!(told.contains("passed over, because shop_wal lacks their moment"), "{told}");
    let by_id = |id: &str| restore(DATA, |requested| requested.snapshot = id.into());
    assert_eq!(swarm.restores(&by_id("d1")).0, "shop_data=d1 shop_wal=w1");
    swarm.refuses(&by_id("d3"), "shop_wal belongs with snapshot d3");
    swarm.refuses(&by_id("d"), "several snapshots");
    swarm.refuses(&by_id("w1"), "no snapshot's id begins with w1");
    swarm.repositories.get_mut(WAL).unwrap().snapshots.clear();
    swarm.refuses(&restore(DATA, |_| ()), "no backup has all of shop_data, shop_wal");
    swarm.repositories.get_mut(WAL).unwrap().problem = Some("no access".into());
    for intent in [restore(DATA, |_| ()), shop(""), requested(Selection::All, |_| ())] {
        swarm.refuses(&intent, "the backups of shop_wal cannot be read: no access");
    }
}

#[test]
fn a_new_swarm_restores_each_stack_at_the_newest_moment_that_all_its_volumes_have() {
    let mut swarm = Swarm::new();
    swarm.ask(ADMIN, &backup_target::set("/backups", |_| ())).unwrap();
    swarm.repositories = with_database().repositories;
    swarm.save("shop_files", snapshot("f1", 1));
    swarm.save("bank_data", in_stack(snapshot("b5", 5), Some("bank")));
    swarm.save("loose", in_stack(snapshot("l6", 6), None));
    swarm.save("other", in_stack(snapshot("o7", 7), None));
    swarm.save(SWARM_STATE, in_stack(snapshot("s7", 7), None));
    let (chosen, told) = swarm.restores(&shop(""));
    assert_eq!(chosen, "shop_data=d1 shop_files=f1 shop_wal=w1");
    assert!(told.contains("becomes the new volume shop_data") && told.contains("up to 1970-01-01T00:00:03Z"), "{told}");
    let (all, _) = swarm.restores(&requested(Selection::All, |_| ()));
    assert_eq!(all, format!("bank_data=b5 loose=l6 other=o7 {chosen}"));
    let (chosen, told) = swarm.restores(&shop("w2"));
    assert_eq!(chosen, "shop_data=d2 shop_wal=w2");
    assert!(told.contains("for lack of a snapshot of that moment: shop_files"), "{told}");
    swarm.refuses(&requested(Selection::Stack("blog".into()), |_| ()), "no such backups");
    swarm.refuses(&restore(SWARM_STATE, |_| ()), "skep backup state import");
}

#[test]
fn a_new_name_is_valid_and_unused_and_takes_no_group_members() {
    let mut swarm = with_database();
    let named = |name: &str| restore(DATA, |requested| requested.new_name = name.into());
    swarm.report("n2", |report| drop(report.volumes.insert("local".into(), LocalVolume::default())));
    for (name, text) in [("../up", "invalid volume name"), (DATA, "the swarm has a volume"), ("local", "n2 has a")] {
        swarm.refuses(&named(name), text);
    }
    swarm.refuses(&requested(Selection::All, |requested| requested.new_name = "copy".into()), "for one volume only");
    let (chosen, told) = swarm.restores(&named("copy"));
    assert_eq!(chosen, "copy=d3");
    assert!(told.contains("together with shop_wal, which this does not restore") && !told.contains("a day"), "{told}");
    swarm.ask(ADMIN, &named("copy")).unwrap();
    swarm.refuses(&named("copy"), "is being restored already");
}

#[test]
fn a_dump_never_replaces_a_volumes_files() {
    let mut swarm = with_target();
    swarm.save(DATA, Snapshot { consistency: Some(Consistency::Hook), ..snapshot("dump", 1) });
    let advice = "`skep backup restore shop_data --as shop_data-dump`";
    for intent in [restore(DATA, |_| ()), restore(DATA, |requested| requested.snapshot = "dump".into()), shop("")] {
        swarm.refuses(&intent, advice);
    }
    swarm.save("shop_files", snapshot("f1", 1));
    let (chosen, told) = swarm.restores(&shop(""));
    assert!(chosen == "shop_files=f1" && told.contains(advice), "{chosen}: {told}");
    assert_eq!(swarm.restores(&restore(DATA, |requested| requested.new_name = "copy".into())).0, "copy=dump");
}

#[test]
fn a_restore_takes_only_the_snapshots_that_were_shown_and_a_node_that_is_up() {
    let mut swarm = with_target();
    swarm.save(DATA, snapshot("shown", 1));
    let plan = swarm.admit(&Caller::OWNER, &restore(DATA, |_| ())).unwrap().reply.plan;
    let confirmed = restore(DATA, |requested| requested.plan = plan);
    assert_eq!(swarm.restores(&confirmed).0, "shop_data=shown");
    swarm.save(DATA, snapshot("newer", 2));
    swarm.refuses(&confirmed, "have changed since they were shown");
    swarm.lose("n2");
    swarm.refuses(&restore(DATA, |requested| requested.node = "n2".into()), "n2 is down");
}

#[test]
fn a_volume_that_holds_its_stack_back_is_named_with_the_way_round_it() {
    let mut swarm = with_target();
    for (name, id, second) in [("shop_retired", "r1", 1), (DATA, "d1", 1), (DATA, "d2", 2)] {
        swarm.save(name, snapshot(id, second));
    }
    let (_, told) = swarm.restores(&shop(""));
    assert!(told.ends_with("shop_retired lacks their moment. `--snapshot d2` restores them without it."), "{told}");
    assert_eq!(swarm.restores(&shop("d2")).0, "shop_data=d2");
    let (_, told) = with_database().restores(&shop(""));
    assert!(!told.contains("--snapshot"), "a companion cannot be left out: {told}");
}

#[test]
fn a_volume_that_its_stack_has_given_up_does_not_hold_the_restore_back() {
    let mut swarm = with_target();
    swarm.save("shop_old", snapshot("o1", 1));
    swarm.save(DATA, snapshot("d1", 1));
    let mut newest = snapshot("d2", 2);
    newest.details.stack_volumes = vec![DATA.into()];
    swarm.save(DATA, newest);
    let (chosen, warnings) = swarm.restores(&shop(""));
    assert_eq!(chosen, format!("{DATA}=d2"));
    assert!(warnings.contains("had given them up: shop_old."), "{warnings}");
}

#[test]
fn the_restore_of_a_stack_leaves_out_a_volume_that_was_removed() {
    let mut swarm = with_target();
    swarm.settle("shop_old", "shop");
    swarm.save("shop_old", snapshot("o1", 1));
    swarm.save(DATA, snapshot("d1", 1));
    assert_eq!(swarm.restores(&shop("")).0, "shop_data=d1 shop_old=o1");
    swarm.ask(ADMIN, &Intent::ForgetVolume { name: "shop_old".into() }).unwrap();
    let (chosen, warnings) = swarm.restores(&shop(""));
    assert_eq!(chosen, "shop_data=d1");
    assert!(warnings.contains("had given them up: shop_old."), "{warnings}");
    assert_eq!(swarm.restores(&shop("d1")).0, "shop_data=d1 shop_old=o1");
}
