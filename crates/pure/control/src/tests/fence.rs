//! Tests of the label `skep.stop-after`: a service with this label never runs two instances, whatever happens to a
//! host.

use std::time::Duration;

use skep_model::nodes::node::Availability;
use skep_model::services::task::{Placement, TaskState};
use skep_model::{NodeId, ServiceId, Timestamp};
use skep_store::{Batch, Change};

use super::{World, node_id, replicas};

const STOP_AFTER: Duration = Duration::from_secs(5);

fn single(world: &mut World) -> (ServiceId, NodeId) {
    let db = world.create("db", |s| {
        s.labels.insert("skep.stop-after".into(), "5s".into());
    });
    world.settle();
    let node = world.running(&db)[0].node_id.clone().unwrap();
    (db, node)
}

/// Lets ten seconds pass. The host that is cut off runs its task as long as it may, and afterwards one runs elsewhere.
#[track_caller]
fn never_two(world: &mut World, db: &ServiceId, cut_off: &NodeId) {
    let (began, step) = (world.now, Duration::from_millis(100));
    while world.now < began.plus(STOP_AFTER * 2) {
        if world.now >= began.plus(STOP_AFTER) {
            world.hosts.get_mut(cut_off).unwrap().running.clear();
        }
        assert!(world.containers() <= 1, "two run after {:?}", world.now.since(began));
        world.pass(step);
    }
    let running = world.running(db);
    assert_eq!((running.len(), world.containers()), (1, 1));
    assert_ne!(running[0].node_id.as_ref(), Some(cut_off));
}

#[test]
fn a_single_instances_replacement_waits_until_the_old_task_must_have_stopped() {
    let mut world = World::new(2);
    let (db, node) = single(&mut world);
    world.cut_off(node.as_str());
    let made: Vec<_> = world.tasks(&db).into_iter().filter(|t| t.node_id.as_ref() != Some(&node)).collect();
    assert_eq!((made.len(), made[0].status.state), (1, TaskState::Ready), "it is made ready meanwhile");
    never_two(&mut world, &db, &node);
}

#[test]
fn without_the_label_the_replacement_does_not_wait() {
    let mut world = World::new(2);
    let db = world.create("db", |_| {});
    world.settle();
    let node = world.running(&db)[0].node_id.clone().unwrap();
    world.cut_off(node.as_str());
    assert_eq!(world.containers(), 2);
}

fn another_clock(world: &mut World, shows: Timestamp) {
    (world.now, world.steady_since, world.forgetful) = (shows, shows, true);
}

#[test]
fn a_single_instance_never_runs_twice_whatever_changes_meanwhile() {
    type Deed = fn(&mut World, &ServiceId, &NodeId);
    let deeds: [(&str, Deed); 7] = [
        ("the node is removed", |world, _, node| world.apply(vec![Change::RemoveNode { node_id: node.clone() }])),
        ("the service is scaled away and back", |world, db, _| {
            world.update(db, |s| replicas(s, 0));
            world.settle();
            world.update(db, |s| replicas(s, 1));
        }),
        ("it is updated", |world, db, _| world.update(db, |s| s.task.force_update += 1)),
        ("the label is taken away", |world, db, _| world.update(db, |s| s.labels.clear())),
        ("another leads", |world, _, _| world.forgetful = true),
        ("another leads, whose clock is ahead", |world, _, _| another_clock(world, world.now.plus(STOP_AFTER * 10))),
        ("another leads, whose clock is behind", |world, _, _| {
            another_clock(world, Timestamp(world.now.0 - 10 * i64::try_from(STOP_AFTER.as_nanos()).unwrap()));
        }),
    ];
    for (what, deed) in deeds {
        println!("{what}");
        let mut world = World::new(2);
        let (db, node) = single(&mut world);
        world.cut_off(node.as_str());
        deed(&mut world, &db, &node);
        never_two(&mut world, &db, &node);
        // The other way round: the task is already stopping when its host is lost.
        println!("{what}, before");
        let mut world = World::new(2);
        let (db, node) = single(&mut world);
        world.hosts.get_mut(&node).unwrap().up = false;
        deed(&mut world, &db, &node);
        world.settle();
        if world.view().node(&node).is_some() {
            world.cut_off(node.as_str());
        }
        never_two(&mut world, &db, &node);
    }
}

#[test]
fn a_single_instance_that_no_longer_fits_its_node_stops_before_it_is_replaced() {
    let mut world = World::new(2);
    let label = |world: &mut World, node: &NodeId, value: &str| {
        let mut spec = world.view().node(node).unwrap().spec.clone();
        spec.labels.insert("disk".into(), value.into());
        world.apply(vec![Change::SetNodeSpec { node_id: node.clone(), spec }]);
    };
    for name in ["n1", "n2"] {
        label(&mut world, &node_id(name), "fast");
    }
    let db = world.create("db", |s| {
        s.labels.insert("skep.stop-after".into(), "5s".into());
        s.task.placement =
            Some(Placement { constraints: vec!["node.labels.disk==fast".into()], ..Placement::default() });
    });
    world.settle();
    let node = world.running(&db)[0].node_id.clone().unwrap();
    // The task stops slowly, and then its host is lost.
    world.hosts.get_mut(&node).unwrap().up = false;
    label(&mut world, &node, "slow");
    world.pass(Duration::from_secs(8));
    assert_eq!(world.containers(), 1);
    world.cut_off(node.as_str());
    never_two(&mut world, &db, &node);
}

/// Found by the simulator: the request may be seconds old, or come from a manager whose clock is behind.
#[test]
fn the_wait_for_a_removed_node_counts_from_when_the_leader_sees_the_removal() {
    let mut world = World::new(2);
    let (db, node) = single(&mut world);
    world.hosts.get_mut(&node).unwrap().up = false;
    let long_ago = Timestamp(world.now.0 / 2);
    world.try_apply(Batch::new(long_ago, vec![Change::RemoveNode { node_id: node.clone() }])).unwrap();
    never_two(&mut world, &db, &node);
}

#[test]
fn a_displaced_replacement_passes_on_what_it_waits_for() {
    let mut world = World::new(3);
    let (db, node) = single(&mut world);
    world.cut_off(node.as_str());
    let waiting = world.tasks(&db).into_iter().find(|t| t.status.state == TaskState::Ready).unwrap();
    world.availability(waiting.node_id.unwrap().as_str(), Availability::Drain);
    // The displaced task may run for longer than the others, until its host reports.
    never_two(&mut world, &db, &node);
}

#[test]
fn a_returning_host_reports_whether_the_task_runs() {
    let mut world = World::new(2);
    let (db, node) = single(&mut world);
    world.cut_off(node.as_str());
    world.come_up(&node.to_string());
    world.settle();
    let running = world.running(&db);
    assert_eq!((running.len(), world.containers()), (1, 1), "stopped there, and started here, at once");
    assert_ne!(running[0].node_id, Some(node_id(&node.to_string())));
}
