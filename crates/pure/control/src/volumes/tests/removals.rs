//! Tests that a removed volume is kept for a day and until a backup has it, and is then deleted.

use skep_model::data::backup::{Job, JobState};
use skep_model::data::volume::{SetAsideCopy, Volume};

use super::{DAY, SECOND, label, swarm};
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

/// A swarm of the newest format, in which the volume `data` has just been removed.
fn with_removed_volume(backups: &str) -> World {
    let mut world = swarm(1);
    world.use_newest_format();
    world.disk("n1").report.knows_new_jobs = true;
    let db = world.database("db", "data", |spec| label(spec, "skep.backup", backups));
    world.remove(&db);
    world.remove_volume("n1", "data");
    world
}

#[test]
fn the_only_copy_of_removed_data_ends_by_age_only_when_a_backup_has_it() {
    let mut world = with_removed_volume("@daily");
    world.pass(DAY * 30);
    assert_eq!(world.disk("n1").report.set_aside.len(), 1, "the swarm has no target");

    world.set_target("/backups", None);
    assert!(matches!(world.job("data"), Some((_, Job::SaveSetAside { details, .. })) if details.is_set_aside));
    world.report_job("data", JobState::Failed("the target is full".into()));
    world.pass(SECOND * 3_600);
    assert_eq!((world.job("data"), world.disk("n1").report.set_aside.len()), (None, 1));

    world.pass(SECOND * (5 * 3_600 + 10));
    world.save("data");
    world.pass(SECOND);
    assert!(world.disk("n1").report.set_aside.is_empty());
}

#[test]
fn removed_data_whose_backups_are_off_ends_after_a_day() {
    let mut world = with_removed_volume("off");
    world.pass(DAY + SECOND * 60);
    assert!(world.disk("n1").report.set_aside.is_empty());
}
