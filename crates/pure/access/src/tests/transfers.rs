//! Tests of importing, copying and renaming volumes.

use skep_model::VolumeId;
use skep_model::data::backup::Work;
use skep_model::data::volume::{Home, LocalVolume, Marker, Origin, SetAsideCopy, SpentCopy, Volume};

use super::volumes::{DATA, id, marker, shop};
use super::*;
use crate::{Destination, Transfer, plan_export, plan_transfer};

fn to(name: &str) -> Destination {
    Destination { name: name.into(), ..Destination::default() }
}

fn over(name: &str) -> Destination {
    Destination { replaces: true, ..to(name) }
}

fn staged() -> Marker {
    Marker::staged(VolumeId::from_bits(77))
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Denied>, text: &str) {
    let refusal = result.map(drop);
    assert!(matches!(&refusal, Err(Denied::BadRequest(reason)) if reason.contains(text)), "{refusal:?}");
}

impl Swarm {
    /// Plans a transfer and has its node report the files. Returns the intent that completes it.
    fn stage_transfer(&mut self, role: &str, transfer: Transfer) -> Result<Intent, Denied> {
        let plan = plan_transfer(self.view(), &caller(role), &transfer)?;
        let copy = SetAsideCopy { name: plan.name.clone(), marker: Some(staged()), ..SetAsideCopy::default() };
        self.report(plan.node.as_str(), |report| drop(report.set_aside.insert(staged().key(), copy)));
        Ok(Intent::CompleteTransfer { transfer: Box::new(transfer), plan: Box::new(plan), staged: staged() })
    }

    fn transfer(&mut self, role: &str, transfer: Transfer) -> Result<Admitted, Denied> {
        let intent = self.stage_transfer(role, transfer)?;
        self.ask(role, &intent)
    }
}

#[test]
fn data_is_replaced_only_with_consent_and_is_kept_for_a_day() {
    let mut swarm = shop();
    assert_refused(swarm.transfer(SHOP, Transfer::Import(to(DATA))), "--give-up");
    let now = swarm.transfer(SHOP, Transfer::Import(over(DATA))).unwrap().batch.at;
    let (_, status) = swarm.data();
    assert_eq!(status.home, Home::Node { node: id("n1"), epoch: 2, origin: Some(Origin::SetAside(staged().key())) });
    assert_eq!(status.spent, [SpentCopy { is_only_copy: true, ..SpentCopy::for_a_day(id("n1"), &marker(1), now) }]);
}

#[test]
fn data_that_appears_on_any_node_during_an_import_is_not_replaced() {
    let mut swarm = shop();
    let intent = swarm.stage_transfer(ADMIN, Transfer::Import(to("new"))).unwrap();
    swarm.report("n2", |report| drop(report.volumes.insert("new".into(), LocalVolume::default())));
    swarm.refuses(&intent, "it has data on n2");
}

#[test]
fn data_on_a_home_that_is_down_is_never_removed_by_itself() {
    let mut swarm = shop();
    swarm.lose("n1");
    assert_refused(swarm.transfer(ADMIN, Transfer::Import(over(DATA))), "n1 is down");
    swarm.transfer(ADMIN, Transfer::Import(Destination { node: "n2".into(), ..over(DATA) })).unwrap();
    assert_eq!(swarm.data().1.spent, []);
}

#[test]
fn a_kept_copy_leaves_the_home_alone() {
    let mut swarm = shop();
    let home = swarm.data().1.home;
    let now = swarm.transfer(SHOP, Transfer::KeepCopy { name: DATA.into() }).unwrap().batch.at;
    let (_, status) = swarm.data();
    assert_eq!(
        (status.home, status.spent),
        (home, vec![SpentCopy { is_only_copy: true, ..SpentCopy::for_a_day(id("n1"), &staged(), now) }])
    );
}

#[test]
fn an_operator_reads_and_fills_only_volumes_of_the_own_stack() {
    let mut swarm = shop();
    swarm.settle("shop_lent", "bank");
    swarm.report("n2", |report| drop(report.volumes.insert("shop_stray".into(), LocalVolume::default())));
    for name in ["shop_lent", "shop_stray", "bank_new"] {
        forbidden(plan_export(swarm.view(), &caller(SHOP), name, ""));
        forbidden(swarm.transfer(SHOP, Transfer::Copy { from: DATA.into(), to: over(name) }));
        forbidden(swarm.transfer(SHOP, Transfer::Copy { from: name.into(), to: to("shop_new") }));
    }
    forbidden(swarm.transfer(SHOP, Transfer::Import(Destination { labels: of_stack("bank"), ..to("shop_new") })));
    let labels = [("com.docker.compose.project".to_owned(), "bank".to_owned())].into();
    forbidden(swarm.transfer(SHOP, Transfer::Copy { from: DATA.into(), to: Destination { labels, ..to("shop_new") } }));
    swarm.transfer("operator:blog", Transfer::Import(to("blog_files.pg"))).unwrap();
}

#[test]
fn no_service_starts_empty_under_the_old_name_of_a_volume() {
    let mut swarm = shop();
    let rename = || Transfer::Rename { from: DATA.into(), to: to("shop_rows") };
    assert_refused(swarm.transfer(SHOP, rename()), "the service shop_web mounts it");
    swarm.ask(ADMIN, &Intent::RemoveService { reference: "shop_web".into() }).unwrap();
    swarm.transfer(SHOP, rename()).unwrap();
    let old_spec = || web("shop", |spec| _ = add_mount(spec, DATA));
    assert_refused(swarm.deploy(ADMIN, old_spec()), "was renamed to shop_rows");
    swarm.transfer(SHOP, Transfer::Import(to(DATA))).unwrap();
    swarm.deploy(ADMIN, old_spec()).unwrap();
}

#[test]
fn an_undo_does_not_take_the_files_of_an_import_that_failed() {
    let mut swarm = shop();
    swarm.stage_transfer(ADMIN, Transfer::Import(over(DATA))).unwrap();
    swarm.refuses(&Intent::UndoVolume { name: DATA.into(), copy: None }, "no copy of it is set aside");
}

#[test]
fn a_renamed_volume_returns_to_a_snapshot_of_its_former_name() {
    let mut swarm = shop();
    swarm.ask(ADMIN, &backup_target::set("/backups", |_| ())).unwrap();
    swarm.save(DATA, super::restores::snapshot("early", 1));
    swarm.ask(ADMIN, &Intent::RemoveService { reference: "shop_web".into() }).unwrap();
    swarm.transfer(SHOP, Transfer::Rename { from: DATA.into(), to: to("shop_rows") }).unwrap();
    let of_volume = super::restores::restore("shop_rows", |requested| requested.snapshot = "early".into());
    for restore in [of_volume, super::restores::shop("early"), super::restores::shop("")] {
        let run = swarm.ask(ADMIN, &restore).unwrap().reply.id;
        let Work::Restore { volumes, .. } = swarm.run_named(&run).work else { panic!("no restore") };
        assert_eq!((volumes.len(), volumes["shop_rows"].from.as_str()), (1, DATA));
        swarm.end_runs();
    }
}

#[test]
fn a_service_goes_on_with_a_copy_only_if_that_has_its_last_writes() {
    let mut swarm = shop();
    let switch = |spec: &mut ServiceSpec| spec.task.container.mounts[0].source = "shop_new".into();
    swarm.transfer(ADMIN, Transfer::Copy { from: DATA.into(), to: to("shop_new") }).unwrap();
    let copy = swarm.view().get::<Volume>("shop_new").unwrap();
    let (whole, mut stale) = (copy.status.clone(), copy.status.clone());
    stale.copy_of.as_mut().unwrap().whole_at = None;
    swarm.change(swarm.view().put(copy.with_status(stale)));
    assert_refused(swarm.update(ADMIN, "shop_web", switch), "skep volume copy shop_data shop_new --give-up shop_new");
    let copy = swarm.view().get::<Volume>("shop_new").unwrap();
    swarm.change(swarm.view().put(copy.with_status(whole)));
    swarm.update(ADMIN, "shop_web", switch).unwrap();
}
