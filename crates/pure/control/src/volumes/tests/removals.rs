//! Tests that a removed volume is kept for a day, and is then deleted.

use skep_model::data::volume::{SetAsideCopy, Volume};

use super::{DAY, SECOND, swarm};
use crate::tests::World;

impl World {
    /// Does what `docker volume rm` does on a home.
    fn remove_volume(&mut self, node: &str, name: &str) {
        let report = &mut self.disk(node).report;
        let marker = report.volumes.remove(name).unwrap().marker.unwrap();
        let copy = SetAsideCopy { name: name.into(), marker: Some(marker.clone()), ..SetAsideCopy::default() };
        report.set_aside.insert(marker.key(), copy);
        report.removed.insert(marker);
        self.settle();
    }
}

#[test]
fn a_removed_volume_is_kept_for_a_day_and_then_deleted_with_its_record() {
    let mut world = swarm(1);
    let db = world.database("db", "data", |_| {});
    world.remove(&db);
    world.remove_volume("n1", "data");
    world.pass(DAY - SECOND * 60);
    assert_eq!((world.home("data"), world.disk("n1").report.set_aside.len()), (String::new(), 1));
    world.pass(SECOND * 120);
    assert!(world.disk("n1").report.set_aside.is_empty() && world.view().get::<Volume>("data").is_none());
}

#[test]
fn a_removed_volume_keeps_its_day_beside_a_volume_on_a_file_server_that_takes_its_name() {
    let mut world = swarm(1);
    let db = world.database("db", "data", |_| {});
    world.remove(&db);
    world.remove_volume("n1", "data");
    world.disk("n1").write("data").is_homeless = true;
    let db = world.database("db", "data", |_| {});
    assert_eq!((world.spread(&db), world.status("data").spent.len()), ("n1:1".into(), 1));
    world.pass(DAY + SECOND * 60);
    assert!(world.disk("n1").report.set_aside.is_empty() && world.view().get::<Volume>("data").is_none());
}
