//! Tests of moving a volume to another node: the data moves when its tasks must move, and after any failure one
//! complete copy is in use.

use skep_model::STACK_LABEL;
use skep_model::data::volume::{Home, HostVolumes, Origin};
use skep_model::data::volume_owner::CONFINED_LABEL;
use skep_model::nodes::node::Availability;
use skep_model::services::service::{Mode, UpdateConfig, UpdateOrder, UpdateState};
use skep_model::services::task::VolumeOptions;

use super::*;
use crate::tests::replicas;
use crate::volumes::plan_drain;

fn drain(world: &mut World, node: &str) {
    world.availability(node, Availability::Drain);
    world.settle();
}

/// A database that moved from n1 to n2.
fn moved() -> (World, ServiceId) {
    let mut world = swarm(2);
    let db = world.database("db", "data", |_| {});
    world.command("data", |record| record.spec.move_to = Some(node_id("n2")));
    world.copy();
    assert_eq!(world.containers(), 0, "the task is stopped for the last round");
    world.copy();
    assert_eq!(world.spread(&db), "n2:1");
    (world, db)
}

#[test]
fn a_drain_copies_while_the_task_runs_and_keeps_the_source_for_a_day() {
    let mut world = swarm(2);
    let db = world.database("db", "data", |spec| mount(spec, "wal"));
    let preview = plan_drain(world.view(), &node_id("n1"));
    assert_eq!(Vec::from_iter(preview.into_iter().map(|volume| volume.to)), vec![Ok(node_id("n2")); 2]);
    drain(&mut world, "n1");
    assert_eq!((world.spread(&db), world.tasks(&db).len()), ("n1:1".into(), 1));
    world.copy();
    assert_eq!((world.containers(), world.home("data")), (0, "n1".into()));
    world.copy();
    assert_eq!([world.spread(&db), world.home("data"), world.home("wal")], ["n2:1", "n2", "n2"]);
    world.pass(DAY - SECOND);
    assert_eq!(world.disk("n1").report.set_aside.len(), 2);
    world.pass(SECOND);
    assert_eq!((world.disk("n1").report.set_aside.len(), world.status("data").spent), (0, vec![]));
}

#[test]
fn a_drain_without_another_node_stops_the_task() {
    let mut world = swarm(1);
    let db = world.database("db", "data", |_| {});
    drain(&mut world, "n1");
    assert_eq!(world.containers(), 0);
    assert_eq!(world.obstacle(&db), "the volume data is on n1, which is drained; no other node can take it");
}

#[test]
fn a_target_that_is_paused_during_the_copy_gives_way_to_another() {
    let mut world = swarm(3);
    let db = world.database("db", "data", |_| {});
    drain(&mut world, "n1");
    assert_eq!(world.status("data").moving.unwrap().to, node_id("n2"));
    world.availability("n2", Availability::Pause);
    world.settle();
    assert_eq!((world.spread(&db), world.tasks(&db).len()), ("n1:1".into(), 1));
    world.copy();
    world.copy();
    assert_eq!(world.spread(&db), "n3:1");
}

#[test]
fn slots_that_do_not_run_move_without_waiting_for_the_start_of_others() {
    let mut world = swarm(2);
    world.availability("n2", Availability::Drain);
    world.database("etcd", "etcd-{{.Task.Slot}}", |spec| replicas(spec, 2));
    drain(&mut world, "n1");
    assert_eq!(world.containers(), 0);
    world.missing.insert("ok".into());
    world.availability("n2", Availability::Active);
    world.settle();
    (0..3).for_each(|_| world.copy());
    assert_eq!([world.home("etcd-1"), world.home("etcd-2")], ["n2", "n2"]);
}

#[test]
fn failed_requests_do_not_lengthen_the_delays_of_a_drain() {
    let mut world = swarm(2);
    world.database("db", "data", |_| {});
    world.disk("n2").is_full = true;
    drain(&mut world, "n1");
    world.copy();
    for _ in 0..3 {
        world.command("data", |record| record.spec.move_to = Some(node_id("n2")));
        world.copy();
    }
    world.pass(SECOND * 5);
    world.copy();
    assert_eq!(world.status("data").failure.unwrap().retry_at, Some(world.now.plus(SECOND * 20)));
}

#[test]
fn a_host_that_joins_again_and_mounts_its_data_late_is_the_home_again() {
    let (mut world, db) = moved();
    world.kill("n2");
    world.settle();
    world.apply(vec![Change::RemoveNode { node_id: node_id("n2") }]);
    // n1 stands for that host: its old copy makes the leader send it an order.
    let data = world.disk("n2").report.volumes["data"].clone();
    world.disk("n1").report.volumes.insert("data".into(), data);
    world.work();
    world.pass(SECOND * 120);
    assert_eq!([world.home("data"), world.spread(&db)], ["n1", "n1:1"]);
}

#[test]
fn a_drain_that_is_undone_ends_the_move() {
    let mut world = swarm(2);
    let db = world.database("db", "data", |_| {});
    drain(&mut world, "n1");
    world.availability("n1", Availability::Active);
    world.copy();
    assert_eq!((world.status("data").moving, world.tasks(&db).len()), (None, 1));
}

#[test]
fn a_changed_constraint_moves_the_slots_one_at_a_time_before_they_are_updated() {
    let mut world = swarm(3);
    let etcd = world.database("etcd", "etcd-{{.Task.Slot}}", |spec| {
        replicas(spec, 3);
        constrain(spec, "node.hostname==n1");
    });
    world.update(&etcd, |spec| constrain(spec, "node.hostname!=n1"));
    world.pass(SECOND * 3600);
    assert_eq!((world.spread(&etcd), world.tasks(&etcd).len()), ("n1:3".into(), 3));
    for _ in 0..4 {
        world.copy();
        assert!(world.containers() >= 2);
    }
    world.pass(SECOND * 10);
    assert_eq!(world.spread(&etcd), "n2:2 n3:1");
    assert_eq!(world.view().service(&etcd).unwrap().update_status.as_ref().unwrap().state, UpdateState::Completed);
}

#[test]
fn a_slot_with_a_withdrawn_constraint_keeps_its_data_and_runs_when_the_paused_update_goes_on() {
    let mut world = swarm(3);
    let etcd = world.database("etcd", "etcd-{{.Task.Slot}}", |spec| replicas(spec, 2));
    let home = world.home("etcd-2");
    world.kill(&home);
    world.update(&etcd, |spec| constrain(spec, &format!("node.hostname!={home}")));
    world.pass(SECOND);
    world.come_up(&home);
    world.missing.insert("ok".into());
    world.update(&etcd, |spec| constrain(spec, "node.hostname!=n9"));
    world.pass(SECOND);
    world.missing.clear();
    world.pass(SECOND * 3600);
    assert_eq!(world.view().service(&etcd).unwrap().update_status.as_ref().unwrap().state, UpdateState::Paused);
    assert_eq!((world.running(&etcd).len(), world.status("etcd-2").moving), (1, None));
    let reason = &world.view().waiting_tasks().next().unwrap().status.error;
    assert!(reason.contains("earlier constraints exclude; if the service's update is paused"), "{reason}");
    world.update(&etcd, |_| {});
    world.pass(SECOND * 60);
    assert_eq!((world.running(&etcd).len(), world.home("etcd-2")), (2, home));
}

#[test]
fn a_slot_that_has_moved_and_does_not_run_yet_holds_up_the_next_for_a_minute() {
    let mut world = swarm(2);
    let etcd = world.database("etcd", "etcd-{{.Task.Slot}}", |spec| {
        replicas(spec, 2);
        constrain(spec, "node.hostname==n1");
    });
    world.missing.insert("ok".into());
    world.update(&etcd, |spec| constrain(spec, "node.hostname==n2"));
    world.settle();
    world.copy();
    world.copy();
    world.pass(SECOND * 59);
    assert_eq!([world.home("etcd-1"), world.spread(&etcd)], ["n2", "n1:1"]);
    world.pass(SECOND);
    assert!(world.status("etcd-2").moving.unwrap().is_finishing());
}

#[test]
fn a_task_runs_on_while_its_data_leaves_a_node_that_lost_a_label() {
    let mut world = swarm(2);
    let db = world.database("db", "data", |spec| constrain(spec, "node.labels.disk!=slow"));
    let mut spec = world.view().node(&node_id("n1")).unwrap().spec.clone();
    spec.labels.insert("disk".into(), "slow".into());
    world.apply(vec![Change::SetNodeSpec { node_id: node_id("n1"), spec }]);
    world.settle();
    assert_eq!((world.spread(&db), world.tasks(&db).len()), ("n1:1".into(), 1));
    world.copy();
    world.copy();
    assert_eq!(world.spread(&db), "n2:1");
}

#[test]
fn a_move_waits_for_a_running_job() {
    let mut world = swarm(2);
    let db = world.database("db", "data", |_| {});
    let job = world.database("migrate", "data", |spec| {
        spec.mode = Mode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    });
    drain(&mut world, "n1");
    world.copy();
    assert_eq!(world.containers(), 2);
    world.exit(&world.wanted_task(&job).id, 0);
    world.settle();
    world.copy();
    assert_eq!((world.spread(&db), world.tasks(&job).len()), ("n2:1".into(), 1));
}

#[test]
fn a_copy_that_was_finished_for_a_move_that_failed_is_removed() {
    let mut world = swarm(2);
    let db = world.database("db", "data", |_| {});
    world.command("data", |record| record.spec.move_to = Some(node_id("n2")));
    world.copy();
    let marker = world.view().get::<Volume>("data").unwrap().spec.marker(world.status("data").last_epoch);
    world.cut_off("n2");
    world.disk("n2").write("data").marker = Some(marker);
    world.come_up("n2");
    world.settle();
    assert_eq!((world.spread(&db), &world.disk("n2").report), ("n1:1".into(), &HostVolumes::default()));
}

#[test]
fn a_target_that_dies_in_any_phase_leaves_the_task_running_on_its_source() {
    for rounds in [0, 1] {
        let mut world = swarm(2);
        let db = world.database("db", "data", |_| {});
        drain(&mut world, "n1");
        (0..rounds).for_each(|_| world.copy());
        world.kill("n2");
        world.pass(SECOND * 60);
        assert_eq!([world.spread(&db), world.home("data")], ["n1:1", "n1"]);
        world.come_up("n2");
        world.settle();
        world.copy();
        world.copy();
        assert_eq!((world.spread(&db), world.status("data").failure), ("n2:1".into(), None));
    }
}

#[test]
fn a_source_that_dies_in_the_last_round_stays_the_home() {
    let mut world = swarm(2);
    let db = world.database("db", "data", |_| {});
    world.command("data", |record| record.spec.move_to = Some(node_id("n2")));
    world.copy();
    world.kill("n1");
    world.settle();
    world.copy();
    assert_eq!((world.containers(), world.home("data")), (0, "n1".into()));
    world.come_up("n1");
    world.pass(SECOND * 10);
    assert_eq!(world.spread(&db), "n1:1");
}

#[test]
fn a_last_round_that_hangs_is_given_up() {
    let mut world = swarm(2);
    let db = world.database("db", "data", |_| {});
    world.command("data", |record| record.spec.move_to = Some(node_id("n2")));
    world.copy();
    world.pass(SECOND * 400);
    assert_eq!(world.spread(&db), "n1:1");
    assert!(world.status("data").failure.unwrap().reason.contains("did not finish"));
}

#[test]
fn after_a_full_target_another_node_is_tried() {
    let mut world = swarm(3);
    let db = world.database("db", "data", |_| {});
    world.disk("n2").is_full = true;
    drain(&mut world, "n1");
    world.copy();
    let failure = world.status("data").failure.unwrap();
    assert_eq!(failure.reason, "n2 cannot copy the volume data: no space left on device");
    world.pass(SECOND * 5);
    world.copy();
    world.copy();
    assert_eq!((world.spread(&db), world.tasks(&db).len()), ("n3:1".into(), 2));
}

#[test]
fn a_requested_move_against_a_constraint_is_refused() {
    let mut world = swarm(2);
    world.database("db", "data", |spec| constrain(spec, "node.hostname==n1"));
    world.command("data", |record| record.spec.move_to = Some(node_id("n2")));
    let failure = world.status("data").failure.unwrap();
    assert_eq!((&*failure.reason, failure.retry_at), ("n2 cannot run db: scheduling constraints not satisfied", None));
}

#[test]
fn a_requested_move_of_an_unused_volume_fails_when_its_target_is_drained() {
    let mut world = swarm(2);
    let db = world.database("db", "data", |_| {});
    world.apply(vec![Change::RemoveService { service_id: db }]);
    world.command("data", |record| record.spec.move_to = Some(node_id("n2")));
    drain(&mut world, "n2");
    let status = world.status("data");
    assert_eq!((status.moving, status.last_epoch), (None, 2));
    assert!(status.failure.unwrap().reason.starts_with("n2 is drained"));
}

#[test]
fn a_service_without_tasks_does_not_tie_the_volumes_of_others_together() {
    let mut world = swarm(3);
    world.database("db", "data", |spec| constrain(spec, "node.hostname!=n2"));
    world.database("cache", "keys", |spec| constrain(spec, "node.hostname==n2"));
    world.create("tool", |spec| {
        spec.mode = Mode::Replicated { replicas: 0 };
        mount(spec, "data");
        mount(spec, "keys");
    });
    drain(&mut world, "n1");
    assert_eq!(world.status("data").moving.map(|moving| moving.to), Some(node_id("n3")));
}

#[test]
fn a_start_first_update_stops_the_old_task_while_the_data_is_copied() {
    let mut world = swarm(2);
    let update = UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() };
    let db = world.database("db", "data", |spec| spec.update = Some(update));
    drain(&mut world, "n1");
    world.update(&db, |spec| spec.task.container.image = "db:2".into());
    world.settle();
    let images = Vec::from_iter(world.running(&db).iter().map(|task| task.spec.container.image.clone()));
    assert_eq!((images, world.containers()), (vec!["db:2".to_owned()], 1));
}

#[test]
fn the_source_is_kept_for_a_day_after_a_wrong_clock_was_corrected() {
    let right = skep_model::Timestamp::from_secs(1_800_000_000);
    for shown in [right.plus(DAY * 182), right.minus(DAY * 182)] {
        let mut world = swarm(2);
        world.set_clock(right);
        world.database("db", "data", |_| {});
        world.command("data", |record| record.spec.move_to = Some(node_id("n2")));
        world.copy();
        world.copy();
        world.set_clock(shown);
        world.pass(DAY / 2);
        world.set_clock(right.plus(DAY / 2));
        world.pass(DAY - SECOND);
        assert_eq!(world.disk("n1").report.set_aside.len(), 1, "{shown}");
        world.pass(SECOND);
        assert_eq!(world.disk("n1").report.set_aside.len(), 0, "{shown}");
    }
}

#[test]
fn the_source_is_kept_while_the_new_home_is_down_and_can_be_promoted() {
    let (mut world, db) = moved();
    world.kill("n2");
    world.pass(DAY * 2);
    let key = world.disk("n1").report.set_aside.keys().next().unwrap().clone();
    world.command("data", |record| record.status.promote(node_id("n1"), Origin::SetAside(key)));
    assert_eq!((world.spread(&db), world.disk("n1").has_data("data")), ("n1:1".into(), true));
}

#[test]
fn a_state_from_before_a_move_follows_the_data() {
    let (mut world, db) = moved();
    world.command("data", |record| {
        record.status = VolumeStatus::default();
        record.status.home = Home::Node { node: node_id("n1"), epoch: 1, origin: None };
        record.status.last_epoch = 1;
    });
    assert_eq!([world.home("data"), world.spread(&db)], ["n2", "n2:1"]);
}

#[test]
fn an_operators_constraint_does_not_move_another_stacks_volume() {
    let mut world = swarm(2);
    let db = world.database("db", "shop_data", |_| {});
    world.create("shop_thief", |spec| {
        mount(spec, "shop_data");
        let labels = [(CONFINED_LABEL.into(), "true".into()), (STACK_LABEL.into(), "shop".into())].into();
        spec.task.container.mounts[0].volume = Some(VolumeOptions { labels, ..VolumeOptions::default() });
        constrain(spec, "node.hostname==n2");
    });
    world.settle();
    assert_eq!((world.status("shop_data").moving, world.spread(&db)), (None, "n1:1".into()));
}
