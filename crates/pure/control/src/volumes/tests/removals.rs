//! The day for which a removed volume is kept.

use skep_model::volume::{SetAsideCopy, Volume};

use super::{DAY, SECOND, swarm};

#[test]
fn a_removed_volume_is_kept_for_a_day_and_then_deleted_with_its_record() {
    let mut world = swarm(1);
    let db = world.database("db", "data", |_| {});
    world.remove(&db);
    let report = &mut world.disk("n1").report;
    let marker = report.volumes.remove("data").unwrap().marker.unwrap();
    let copy = SetAsideCopy { name: "data".into(), marker: Some(marker.clone()), ..SetAsideCopy::default() };
    report.set_aside.insert(marker.key(), copy);
    report.removed.insert(marker);
    world.settle();
    world.pass(DAY - SECOND * 60);
    assert_eq!((world.home("data"), world.disk("n1").report.set_aside.len()), (String::new(), 1));
    world.pass(SECOND * 120);
    assert!(world.disk("n1").report.set_aside.is_empty() && world.view().get::<Volume>("data").is_none());
}
