//! Tests of restoring a volume from a backup: on the volume's own node, on another node, and before the volume's
//! service is deployed.

use skep_model::data::backup::{BackupRun, Job, JobResult, JobState, Restoration, Work};
use skep_model::data::volume::SetAsideCopy;
use skep_model::resource::Resource;
use skep_model::{MAX_CHANGES_PER_BATCH, TaskId};
use skep_store::Change;

use super::backups::{snapshot, swarm_with_target};
use super::{DAY, SECOND, mount};
use crate::split;
use crate::tests::World;

impl World {
    fn restore(&mut self, volumes: &[&str]) {
        let source = |name: &str| Restoration::new(name, snapshot(self.now));
        let volumes = volumes.iter().map(|name| ((*name).to_owned(), source(name))).collect();
        self.request("restore", Work::Restore { volumes, node: None });
    }

    /// Lets a volume's job end well, and returns the node.
    fn complete_copy(&mut self, volume: &str) -> String {
        let node = self.put_copy(volume);
        self.report_job(volume, JobState::Done(JobResult::Restored));
        node
    }

    fn put_copy(&mut self, volume: &str) -> String {
        let part = self.run("restore").parts[volume].clone();
        let Job::Restore { marker, .. } = part.job else { panic!("no restore") };
        let copy = SetAsideCopy { name: volume.to_owned(), marker: Some(marker.clone()), ..SetAsideCopy::default() };
        self.disk(part.node.as_str()).report.set_aside.insert(marker.key(), copy);
        part.node.to_string()
    }
}

#[test]
fn tasks_run_until_every_copy_is_whole_and_the_old_data_stays_for_a_day() {
    let mut world = swarm_with_target(3);
    let db = world.database("db", "data", |spec| mount(spec, "wal"));
    let (before, home) = (world.running(&db)[0].id.clone(), world.home("data"));
    let old = world.disk(&home).report.marker("data").unwrap().key();
    world.restore(&["data", "wal"]);
    assert_eq!(world.complete_copy("data"), home);
    assert_eq!(world.running(&db)[0].id, before);
    world.complete_copy("wal");
    world.pass(10 * SECOND);
    assert_ne!(world.running(&db)[0].id, before);
    assert_eq!(world.run("restore").results.len(), 2);
    world.pass(DAY - 11 * SECOND);
    assert!(world.disk(&home).report.set_aside.contains_key(&old));
    world.pass(SECOND);
    assert!(world.disk(&home).report.set_aside.is_empty());
}

#[test]
fn a_restore_ends_only_when_its_home_has_the_data_in_place() {
    let mut world = swarm_with_target(2);
    world.restore(&["data"]);
    let part = world.run("restore").parts["data"].clone();
    world.put_copy("data");
    world.work();
    world.lead();
    assert_eq!(world.home("data"), part.node.as_str());
    world.lead();
    assert!(!world.run("restore").stage.has_ended());
    world.settle();
    assert!(world.run("restore").stage.has_ended() && world.disk(part.node.as_str()).has_data("data"));
}

#[test]
fn a_restore_that_fails_or_is_cancelled_changes_no_volume_and_leaves_no_copy() {
    for is_cancelled in [false, true] {
        let mut world = swarm_with_target(2);
        let db = world.database("db", "data", |spec| mount(spec, "wal"));
        let (task, home) = (world.running(&db)[0].id.clone(), world.status("data").home);
        world.restore(&["data", "wal"]);
        let node = world.complete_copy("data");
        if is_cancelled {
            let run = world.view().get::<BackupRun>("restore").unwrap();
            let spec = BackupRun { is_cancelled, ..run.spec.clone() };
            world.apply(vec![world.view().put(Resource::with_status("restore", spec, run.status.clone()))]);
            world.settle();
        } else {
            world.report_job("wal", JobState::Failed("wrong key".into()));
        }
        assert_eq!(world.run("restore").failures.len(), 2);
        assert_eq!((&world.running(&db)[0].id, world.status("data").home), (&task, home));
        assert!(world.disk(&node).report.set_aside.is_empty());
    }
}

#[test]
fn a_volume_whose_home_is_down_is_restored_elsewhere_and_the_homes_data_is_never_removed() {
    let mut world = swarm_with_target(3);
    let db = world.database("db", "data", |spec| mount(spec, "wal"));
    let old_home = world.home("data");
    world.kill(&old_home);
    world.restore(&["data", "wal"]);
    assert_eq!(world.obstacle(&db), "the volume data is being restored from a backup");
    let node = world.complete_copy("data");
    assert_eq!(world.complete_copy("wal"), node);
    world.come_up(&old_home);
    world.pass(3 * DAY);
    assert_eq!(world.spread(&db), format!("{node}:1"));
    assert_eq!(world.disk(&old_home).report.set_aside.len(), 2);
}

#[test]
fn a_service_that_is_deployed_during_the_restore_of_its_volume_waits_for_it() {
    let mut world = swarm_with_target(2);
    world.restore(&["data"]);
    let db = world.create("db", |spec| mount(spec, "data"));
    world.pass(10 * SECOND);
    assert!(world.running(&db).is_empty());
    let node = world.complete_copy("data");
    assert_eq!(world.spread(&db), format!("{node}:1"));
    assert!(world.disk(&node).has_data("data"));
}

#[test]
fn the_changes_of_a_restore_are_not_split_between_batches() {
    let world = swarm_with_target(1);
    let other = Change::RemoveTask { task_id: TaskId::from_bits(1) };
    let run = |name| world.view().put(Resource::new(name, BackupRun::new(Work::Upkeep(String::new()), false)));
    let changes = std::iter::repeat_n(other, MAX_CHANGES_PER_BATCH - 1).chain(["a", "b", "c"].map(run));
    let lengths = Vec::from_iter(split(changes.collect(), world.now, 1).iter().map(|batch| batch.changes.len()));
    assert_eq!(lengths, [MAX_CHANGES_PER_BATCH - 1, 3]);
}

#[test]
fn a_claim_that_is_restored_for_another_namespace_belongs_to_that() {
    let mut world = swarm_with_target(1);
    let source = Restoration::new("default_pvc.data", snapshot(world.now));
    world.request("restore", Work::Restore { volumes: [("test_pvc.data".to_owned(), source)].into(), node: None });
    let volume = world.view().get::<skep_model::data::volume::Volume>("test_pvc.data").unwrap();
    assert_eq!(volume.spec.labels[skep_model::STACK_LABEL], "test");
}
