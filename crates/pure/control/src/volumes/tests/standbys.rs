//! Tests of a volume's standby, a periodically updated copy on a second node: how that node is chosen, and when the
//! standby automatically replaces the volume.

use std::time::Duration;

use skep_model::ServiceId;
use skep_model::data::volume::StandbyCopy;
use skep_model::nodes::node::Availability;

use super::{DAY, SECOND, constrain, label, mount, swarm};
use crate::tests::{World, node_id};
use crate::volumes::record::Record;

const STOP_AFTER: Duration = Duration::from_secs(10);

impl World {
    /// Runs a database with two volumes, whose standby may lack a minute of writes.
    fn guarded_database(&mut self) -> ServiceId {
        self.database("db", "data", |spec| {
            mount(spec, "wal");
            label(spec, "skep.volume.standby", "5s");
            label(spec, "skep.volume.standby.promote", "1m");
            label(spec, "skep.stop-after", "10s");
        })
    }

    fn standby_node(&self) -> String {
        self.status("data").standby.map(|standby| standby.node.to_string()).unwrap_or_default()
    }

    /// Lets the standby of these volumes reach the present moment.
    fn update_standby(&mut self, volumes: &[&str]) {
        for name in volumes {
            let record = Record::of(&self.view().get(name).unwrap());
            let (node, marker) = record.standby().unwrap();
            let moment = Some(self.now);
            let copy = StandbyCopy { marker, moment, bytes: None, done_bytes: None, pause: None, problem: None };
            self.disk(node.as_str()).report.standbys.insert((*name).to_owned(), copy);
        }
        self.settle();
    }
}

#[test]
fn a_standby_takes_over_only_when_the_old_task_has_surely_stopped() {
    let mut world = swarm(3);
    let db = world.guarded_database();
    let (home, standby) = (world.home("data"), world.standby_node());
    assert_ne!(home, standby);
    world.update_standby(&["data", "wal"]);
    world.cut_off(&home);
    world.pass(STOP_AFTER + SECOND);
    assert_eq!(world.home("data"), home);
    world.pass(SECOND);
    assert_eq!([world.home("data"), world.home("wal")], [standby.as_str(); 2]);
    assert_eq!(world.spread(&db), format!("{standby}:1"));
    assert_eq!(world.status("data").failover.unwrap().from, node_id(&home));
    world.come_up(&home);
    world.pass(3 * DAY);
    assert_eq!(world.disk(&home).report.set_aside.len(), 2);
}

#[test]
fn a_standby_that_is_too_old_or_of_two_moments_or_has_a_writer_without_a_lease_waits_for_a_user() {
    let spoilers: [fn(&mut World); 3] = [
        |world| world.pass(51 * SECOND),
        |world| {
            world.pass(SECOND);
            world.update_standby(&["wal"]);
        },
        |world| drop(world.database("cleaner", "data", |_| {})),
    ];
    for spoil in spoilers {
        let mut world = swarm(2);
        let db = world.guarded_database();
        let home = world.home("data");
        world.update_standby(&["data", "wal"]);
        spoil(&mut world);
        world.kill(&home);
        world.pass(DAY);
        assert_eq!(world.home("data"), home);
        assert!(world.obstacle(&db).ends_with("with `skep volume promote data`"), "{}", world.obstacle(&db));
    }
}

#[test]
fn a_service_that_is_made_again_during_the_outage_still_waits_for_the_old_task() {
    let mut world = swarm(2);
    let db = world.guarded_database();
    let home = world.home("data");
    world.update_standby(&["data", "wal"]);
    world.cut_off(&home);
    world.remove(&db);
    world.guarded_database();
    world.pass(STOP_AFTER);
    assert_eq!(world.home("data"), home);
    world.pass(2 * SECOND);
    assert_ne!(world.home("data"), home);
}

#[test]
fn a_standby_is_never_updated_from_a_volume_that_started_empty() {
    let mut world = swarm(2);
    let db = world.guarded_database();
    let standby = world.standby_node();
    world.update_standby(&["data", "wal"]);
    let old = world.disk(&standby).report.standbys["data"].marker.key();
    world.update(&db, |spec| crate::tests::replicas(spec, 0));
    world.settle();
    world.command("data", |volume| volume.status.forget());
    world.update(&db, |spec| crate::tests::replicas(spec, 1));
    world.pass(3 * DAY);
    assert!(world.disk(&standby).report.set_aside.contains_key(&old));
    assert!(world.status("data").standby.is_some());
}

#[test]
fn a_drain_of_the_home_spares_the_standby_and_a_drain_of_the_standby_replaces_it() {
    let mut world = swarm(3);
    world.guarded_database();
    let (first_home, standby) = (world.home("data"), world.status("data").standby);
    world.availability(&first_home, Availability::Drain);
    world.settle();
    world.copy();
    world.copy();
    assert_ne!(world.home("data"), first_home);
    assert_eq!(world.status("data").standby, standby);
    world.availability(&world.standby_node(), Availability::Drain);
    world.settle();
    assert_eq!(world.status("data").standby, standby, "a standby on a drained node is better than none");
    world.availability(&first_home, Availability::Active);
    world.settle();
    assert_eq!(world.standby_node(), first_home);
}

#[test]
fn a_standby_outlasts_its_service_and_its_label_and_goes_a_day_after_it_is_ended() {
    let mut world = swarm(2);
    let db = world.guarded_database();
    let node = world.standby_node();
    world.update_standby(&["data", "wal"]);
    world.remove(&db);
    assert_eq!(world.standby_node(), node);
    world.database("db", "data", |spec| mount(spec, "wal"));
    assert_eq!(world.standby_node(), node);
    world.apply(Vec::from(["data", "wal"].map(|name| world.view().protect(name, Default::default()))));
    world.settle();
    assert_eq!((world.standby_node().as_str(), world.disk(&node).report.set_aside.len()), ("", 2));
    world.pass(DAY);
    assert!(world.disk(&node).report.set_aside.is_empty());
}

#[test]
fn a_pinned_service_is_told_why_it_has_no_standby() {
    let mut world = swarm(2);
    world.database("db", "data", |spec| {
        constrain(spec, "node.hostname==n1");
        label(spec, "skep.volume.standby", "1m");
    });
    assert_eq!(world.status("data").lacks_standby.unwrap(), "no other node can run all services that use it");
}

#[test]
fn a_volume_whose_mount_is_removed_leaves_the_group_of_its_standby() {
    let mut world = swarm(2);
    let db = world.guarded_database();
    world.update(&db, |spec| spec.task.container.mounts.truncate(1));
    world.pass(DAY);
    for name in ["data", "wal"] {
        assert_eq!(Vec::from_iter(world.status(name).standby.unwrap().group), [name]);
    }
}

#[test]
fn a_writer_without_a_lease_that_is_removed_during_the_outage_still_bars_the_promotion() {
    let removals: [fn(&mut World, &ServiceId); 2] =
        [World::remove, |world, cleaner| world.update(cleaner, |spec| crate::tests::replicas(spec, 0))];
    for remove in removals {
        let mut world = swarm(2);
        world.guarded_database();
        let cleaner = world.database("cleaner", "data", |_| {});
        let home = world.home("data");
        world.update_standby(&["data", "wal"]);
        world.cut_off(&home);
        remove(&mut world, &cleaner);
        world.pass(600 * SECOND);
        assert_eq!(world.home("data"), home);
        world.come_up(&home);
        world.pass(60 * SECOND);
        assert!(world.tasks(&cleaner).is_empty());
    }
}
