//! Tests of tasks whose node is down: which tasks are not replaced, which are replaced only after a delay, and which
//! fencing instructions the hosts get.

use std::time::Duration;

use skep_model::admin::settings::Settings;
use skep_model::nodes::node::{Availability, LEFT_THE_SWARM, NodeStatus};
use skep_model::resource::{ONLY, Resource};
use skep_model::services::service::{Mode, ServiceSpec, UpdateConfig, UpdateOrder, UpdateState};
use skep_model::services::task::{Mount, MountKind, Placement, Task, TaskState};
use skep_model::worker::assignment::{Guard, Predecessor};
use skep_model::{NodeId, ServiceId};
use skep_store::Change;

use super::{World, node_id, replicas};
use crate::dispatch::{LivenessTimeouts, Opening, Sessions, Tell, assignments};
use crate::membership;

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(crate) fn bind(spec: &mut ServiceSpec, source: &str) {
    spec.task.container.mounts = vec![Mount { kind: MountKind::Bind, source: source.into(), ..Mount::default() }];
}

pub(crate) fn shared(spec: &mut ServiceSpec) {
    bind(spec, "/mnt/nfs/db");
}

pub(crate) fn volume(spec: &mut ServiceSpec) {
    spec.task.container.mounts = vec![Mount { source: "data".into(), ..Mount::default() }];
}

pub(crate) fn pin(spec: &mut ServiceSpec, node: &str) {
    let constraints = vec![format!("node.hostname=={node}")];
    spec.task.placement = Some(Placement { constraints, ..Placement::default() });
}

pub(crate) fn start_first(spec: &mut ServiceSpec) {
    spec.update = Some(UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() });
}

fn label(spec: &mut ServiceSpec, delay: &str) {
    spec.labels.insert("skep.failover-delay".into(), delay.into());
}

/// A swarm of three nodes with the service `db`, and that service's first task.
fn swarm_with(edit: impl FnOnce(&mut ServiceSpec)) -> (World, ServiceId, Task) {
    let mut world = World::new(3);
    let db = world.create("db", edit);
    world.settle();
    let first = world.running(&db).remove(0);
    (world, db, first)
}

fn node_of(task: &Task) -> NodeId {
    task.node_id.clone().unwrap()
}

fn guard_of(world: &World, task: &Task) -> Option<Guard> {
    assignments(world.view(), &node_of(task)).guards.get(&task.id).copied()
}

fn successor(world: &World, old: &Task) -> Option<Task> {
    let mut tasks = world.view().tasks().filter(|task| task.id != old.id && task.slot == old.slot && task.is_live());
    tasks.next().map(|task| (**task).clone())
}

/// Lets time pass until another task runs in the slot. Returns the whole seconds that this took.
fn seconds_until_replaced(world: &mut World, old: &Task) -> u64 {
    let is_replaced = |world: &World| successor(world, old).is_some_and(|new| new.status.state == TaskState::Running);
    let began = world.now;
    world.settle();
    while !is_replaced(world) {
        assert!(world.now.since(began) < secs(600), "it is not replaced");
        world.pass(secs(1));
    }
    world.now.since(began).as_secs()
}

#[test]
fn a_task_that_can_run_nowhere_else_is_left_alone_and_runs_on_when_its_node_returns() {
    let one_per_node = |spec: &mut ServiceSpec| {
        replicas(spec, 3);
        spec.task.placement = Some(Placement { max_replicas: 1, ..Placement::default() });
    };
    let cases: [fn(&mut ServiceSpec); 3] = [|spec| pin(spec, "n2"), |spec| spec.mode = Mode::Global, one_per_node];
    for edit in cases {
        let (mut world, db, _) = swarm_with(edit);
        let before = world.tasks(&db);
        world.cut_off("n2");
        world.forgetful = true;
        world.pass(secs(48 * 3600));
        assert_eq!(world.tasks(&db), before);
        world.come_up("n2");
        world.pass(secs(60));
        assert_eq!((world.tasks(&db), world.containers()), (before.clone(), before.len()));
    }
}

#[test]
fn a_task_that_was_left_alone_moves_when_another_node_can_take_it() {
    let (mut world, _, old) = swarm_with(|_| {});
    let others: Vec<&str> = ["n1", "n2", "n3"].into_iter().filter(|name| node_id(name) != node_of(&old)).collect();
    others.iter().for_each(|name| world.availability(name, Availability::Drain));
    world.cut_off(node_of(&old).as_str());
    assert_eq!(successor(&world, &old), None);
    world.availability(others[0], Availability::Active);
    assert_eq!(seconds_until_replaced(&mut world, &old), 0);
}

#[test]
fn only_as_many_tasks_are_given_up_as_other_nodes_have_room_for() {
    let (mut world, db, _) = swarm_with(|spec| {
        replicas(spec, 5);
        spec.task.placement = Some(Placement { max_replicas: 2, ..Placement::default() });
    });
    assert_eq!(world.spread(&db), "n1:2 n2:2 n3:1");
    world.cut_off("n1");
    assert_eq!(world.spread(&db), "n1:1 n2:2 n3:2");
    world.update(&db, |spec| replicas(spec, 4));
    world.settle();
    assert_eq!(world.spread(&db), "n2:2 n3:2", "scaling down takes the one that is away");
}

#[test]
fn a_task_is_given_up_when_its_node_leaves_is_drained_or_is_removed() {
    let leave = |world: &mut World| {
        let left = membership::down(world.view(), &node_id("n2"), LEFT_THE_SWARM, world.now);
        world.apply(left.into_iter().collect());
    };
    let drain = |world: &mut World| {
        world.cut_off("n2");
        world.availability("n2", Availability::Drain);
    };
    let remove = |world: &mut World| {
        world.cut_off("n2");
        world.apply(vec![Change::RemoveNode { node_id: node_id("n2") }]);
    };
    let leave_late = |world: &mut World| {
        world.cut_off("n2");
        leave(world);
    };
    let deeds: [&dyn Fn(&mut World); 4] = [&leave, &leave_late, &drain, &remove];
    for deed in deeds {
        let (mut world, _, old) = swarm_with(|spec| pin(spec, "n2"));
        deed(&mut world);
        world.settle();
        assert!(world.view().task(&old.id).is_none_or(|task| !task.is_wanted()));
    }
}

#[test]
fn an_update_of_a_global_service_does_not_fail_on_a_node_that_is_away() {
    let (mut world, db, _) = swarm_with(|spec| {
        spec.mode = Mode::Global;
        spec.update = Some(UpdateConfig { delay: secs(900), ..UpdateConfig::default() });
    });
    world.update(&db, |spec| spec.task.force_update += 1);
    world.lead();
    let first = world.tasks(&db).into_iter().find(|task| task.status.state < TaskState::Running).unwrap();
    world.cut_off(node_of(&first).as_str());
    world.pass(secs(3600));
    assert_eq!(world.view().service(&db).unwrap().update_status.as_ref().unwrap().state, UpdateState::Completed);
}

#[test]
fn only_the_only_writer_of_shared_storage_waits_for_the_failover_delay() {
    type Edit = fn(&mut ServiceSpec);
    let cases: [(&str, Edit, Edit, u64); 10] = [
        ("no storage", |_| {}, |_| {}, 0),
        ("a local volume", volume, |_| {}, 0),
        ("a socket", |spec| bind(spec, "/var/run/docker.sock"), |_| {}, 0),
        ("shared storage", shared, |_| {}, 30),
        ("several writers", shared, |spec| replicas(spec, 2), 0),
        ("a folder for each slot", |spec| bind(spec, "/mnt/{{.Task.Slot}}"), |spec| replicas(spec, 2), 30),
        ("start-first", shared, start_first, 0),
        ("the label switches it off", shared, |spec| label(spec, "0s"), 0),
        ("the label counts without mounts", |_| {}, |spec| label(spec, "2m"), 120),
        ("stop-after ends it sooner", shared, |spec| _ = spec.labels.insert("skep.stop-after".into(), "5s".into()), 7),
    ];
    for (what, mount, edit, seconds) in cases {
        let (mut world, _, old) = swarm_with(|spec| {
            mount(spec);
            edit(spec);
        });
        world.cut_off(node_of(&old).as_str());
        assert_eq!(seconds_until_replaced(&mut world, &old), seconds, "{what}");
    }
}

#[test]
fn the_setting_changes_the_failover_delay() {
    let (mut world, _, old) = swarm_with(shared);
    let mut settings = Settings::default();
    assert!(settings.set("failover.delay", Some("3s".into())).is_err());
    settings.set("failover.delay", Some("45s".into())).unwrap();
    world.apply(vec![Change::Migrate, Change::Put(Box::new(Resource::new(ONLY, settings)))]);
    world.cut_off(node_of(&old).as_str());
    assert_eq!(seconds_until_replaced(&mut world, &old), 45);
}

#[test]
fn an_outage_within_the_failover_delay_restarts_nothing() {
    let (mut world, db, old) = swarm_with(shared);
    for _ in 0..3 {
        world.cut_off(node_of(&old).as_str());
        world.pass(secs(29));
        world.come_up(node_of(&old).as_str());
    }
    world.pass(secs(60));
    assert_eq!(world.tasks(&db), [old]);
}

#[test]
fn nothing_that_happens_during_the_outage_brings_the_replacement_sooner() {
    type Deed = fn(&mut World, &ServiceId, &NodeId);
    let deeds: [(&str, Deed); 5] = [
        ("the node is removed", |world, _, node| world.apply(vec![Change::RemoveNode { node_id: node.clone() }])),
        ("the node is drained", |world, _, node| world.availability(node.as_str(), Availability::Drain)),
        ("the service is updated", |world, db, _| world.update(db, |spec| spec.task.force_update += 1)),
        ("the service is scaled away and back", |world, db, _| {
            world.update(db, |spec| replicas(spec, 0));
            world.settle();
            world.update(db, |spec| replicas(spec, 1));
        }),
        ("another leads, whose clock is ahead", |world, _, _| {
            world.now = world.now.plus(secs(3600));
            (world.steady_since, world.forgetful) = (world.now, true);
        }),
    ];
    let mounts: [fn(&mut ServiceSpec); 2] = [shared, volume];
    for ((what, deed), mount) in deeds.into_iter().flat_map(|deed| mounts.map(|mount| (deed, mount))) {
        let (mut world, db, old) = swarm_with(mount);
        world.has_shared_volumes = true;
        world.cut_off(node_of(&old).as_str());
        let hosts_keep_the_delay = successor(&world, &old).is_some();
        // In this world the hosts have the leader's clock.
        if hosts_keep_the_delay && what.contains("clock") {
            continue;
        }
        deed(&mut world, &db, &node_of(&old));
        assert_eq!(seconds_until_replaced(&mut world, &old), 30, "{what}");
    }
}

#[test]
fn the_label_ends_the_wait_during_an_outage() {
    let (mut world, db, old) = swarm_with(shared);
    world.cut_off(node_of(&old).as_str());
    world.update(&db, |spec| label(spec, "0s"));
    assert_eq!(seconds_until_replaced(&mut world, &old), 0);
}

#[test]
fn a_writer_on_a_node_that_is_up_is_awaited_until_it_reports_its_end() {
    type Deed = fn(&mut World, &ServiceId, &Task);
    let deeds: [(&str, Deed); 3] = [
        ("a drain", |_, _, _| {}),
        ("the node no longer fits", |world, _, old| {
            let mut spec = world.view().node(&node_of(old)).unwrap().spec.clone();
            spec.availability = Availability::Active;
            spec.labels.insert("db".into(), "no".into());
            world.apply(vec![Change::SetNodeSpec { node_id: node_of(old), spec }]);
        }),
        ("the service is removed and created again", |world, db, _| {
            let spec = world.view().service(db).unwrap().spec.clone();
            world.apply(vec![Change::RemoveService { service_id: db.clone() }]);
            world.create("db", |new| *new = spec);
        }),
    ];
    let mounts: [fn(&mut ServiceSpec); 2] = [shared, volume];
    for ((what, deed), mount) in deeds.into_iter().flat_map(|deed| mounts.map(|mount| (deed, mount))) {
        let (mut world, db, old) = swarm_with(|spec| {
            mount(spec);
            let constraints = vec!["node.labels.db!=no".into()];
            spec.task.placement = Some(Placement { constraints, ..Placement::default() });
        });
        world.has_shared_volumes = true;
        world.hosts.get_mut(&node_of(&old)).unwrap().up = false;
        world.availability(node_of(&old).as_str(), Availability::Drain);
        deed(&mut world, &db, &old);
        world.pass(secs(500));
        assert_eq!(successor(&world, &old).unwrap().status.state, TaskState::Ready, "{what}");
        world.come_up(node_of(&old).as_str());
        assert_eq!(seconds_until_replaced(&mut world, &old), 0, "{what}");
    }
}

#[test]
fn the_leader_waits_for_a_long_grace_period() {
    let (mut world, _, old) = swarm_with(|spec| spec.task.container.stop_grace_period = Some(secs(300)));
    world.hosts.get_mut(&node_of(&old)).unwrap().up = false;
    world.availability(node_of(&old).as_str(), Availability::Drain);
    assert_eq!(seconds_until_replaced(&mut world, &old), 350);
}

#[test]
fn a_host_stops_a_writer_only_if_it_is_replaceable_and_the_host_can_tell() {
    let stops = |world: &World, task: &Task| guard_of(world, task).unwrap().stops_when_alone;
    let (mut world, _, task) = swarm_with(shared);
    assert!(stops(&world, &task));
    for other in ["n1", "n2", "n3"].into_iter().filter(|name| node_id(name) != node_of(&task)) {
        world
            .apply(vec![Change::SetNodeRole { node_id: node_id(other), role: skep_model::nodes::node::Role::Manager }]);
    }
    assert!(!stops(&world, &task), "all others are managers");

    let (world, _, task) = swarm_with(|spec| {
        shared(spec);
        pin(spec, "n2");
    });
    assert!(!stops(&world, &task));
}

#[test]
fn a_returning_host_learns_that_its_writer_was_replaced() {
    let (mut world, _, old) = swarm_with(shared);
    world.cut_off(node_of(&old).as_str());
    assert!(!guard_of(&world, &old).unwrap().is_replaced);
    seconds_until_replaced(&mut world, &old);
    assert!(guard_of(&world, &old).unwrap().is_replaced);
}

/// Found by the simulator.
#[test]
fn a_clock_that_jumps_a_day_does_not_end_the_delay_that_a_host_keeps() {
    let (mut world, _, old) = swarm_with(volume);
    world.has_shared_volumes = true;
    world.cut_off(node_of(&old).as_str());
    let is_given_up = |world: &World| world.view().task(&old.id).unwrap().status.state == TaskState::Orphaned;
    world.now = world.now.plus(Duration::from_hours(25));
    (world.steady_since, world.forgetful) = (world.now, true);
    world.pass(secs(1));
    assert!(!is_given_up(&world), "the next task's host would stop waiting");
    world.pass(skep_model::clock::DOUBT);
    assert!(is_given_up(&world));
}

#[test]
fn a_task_made_after_a_jump_of_the_clock_waits_until_the_delay_has_really_passed() {
    let (mut world, db, old) = swarm_with(volume);
    world.has_shared_volumes = true;
    world.cut_off(node_of(&old).as_str());
    let down_at = world.now;
    world.now = world.now.plus(secs(3600));
    world.update(&db, |spec| spec.task.force_update += 1);
    while world.lead() {}
    let view = world.view();
    let later = view.tasks_of_service(&db).find(|task| task.meta.created_at > down_at).unwrap();
    let node = view.node(&node_of(later)).unwrap();
    let mut sessions = Sessions::new(LivenessTimeouts::default(), secs(1), Duration::ZERO);
    let told = [1, 2, 120].map(|at| {
        let opening = Opening { description: &node.description, address: None, role: node.role };
        sessions.opened(view, &node.id, at, opening, (secs(at), world.now));
        let Some((_, Tell::Complete { set, .. })) = sessions.tell(view, secs(at)).pop() else {
            panic!("no assignments")
        };
        set.guards[&later.id].predecessor
    });
    assert_eq!(told, [Predecessor::Away(down_at), Predecessor::Away(down_at), Predecessor::Ended]);
}

#[test]
fn a_later_task_does_not_wait_again_for_a_node_that_stays_away() {
    let (mut world, db, old) = swarm_with(volume);
    world.has_shared_volumes = true;
    world.cut_off(node_of(&old).as_str());
    let second = successor(&world, &old).unwrap();
    assert_eq!(guard_of(&world, &second).unwrap().predecessor, Predecessor::Away(world.now));
    world.pass(secs(120));
    world.update(&db, |spec| spec.task.force_update += 1);
    assert_eq!(seconds_until_replaced(&mut world, &second), 0);
}

#[test]
fn an_only_writer_is_not_replaced_while_its_host_answers_and_the_delay_begins_with_its_silence() {
    let (mut world, _, old) = swarm_with(shared);
    let node_id = node_of(&old);
    world.cut_off(node_id.as_str());
    let status = NodeStatus { host_answers: true, ..world.view().node(&node_id).unwrap().status.clone() };
    world.apply(vec![Change::SetNodeStatus { node_id: node_id.clone(), status }]);
    world.pass(secs(48 * 3600));
    assert_eq!(successor(&world, &old), None);
    world.apply(vec![membership::fell_silent(world.view().node(&node_id).unwrap(), world.now)]);
    world.pass(secs(29));
    assert_eq!(successor(&world, &old), None);
    world.pass(secs(1));
    assert!(successor(&world, &old).is_some());
}
