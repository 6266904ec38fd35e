//! Tests that a task runs on the node that has its volume, or waits for that node.

use skep_model::data::volume::mounts::SCOPE_LABEL;
use skep_model::data::volume::{Home, Origin, SetAsideCopy};

use super::*;
use crate::tests::replicas;

fn remove(world: &mut World, service: &ServiceId) {
    world.apply(vec![Change::RemoveService { service_id: service.clone() }]);
    world.settle();
}

#[test]
fn a_task_waits_for_its_home_and_is_not_restarted_by_a_cut() {
    let mut world = swarm(3);
    let db = world.database("db", "data", |_| {});
    let task = world.wanted_task(&db).id;
    world.cut_off("n1");
    world.pass(DAY / 2);
    assert!(world.obstacle(&db).starts_with("the volume data is on n1, which is down"));
    world.come_up("n1");
    world.settle();
    assert_eq!((world.tasks(&db).len(), world.wanted_task(&db).id), (1, task));
    assert_eq!(world.obstacle(&db), "");
}

#[test]
fn a_service_that_is_made_again_finds_its_data() {
    let mut world = swarm(2);
    let db = world.database("db", "data", |_| {});
    remove(&mut world, &db);
    world.create("busy", |spec| constrain(spec, "node.hostname==n1"));
    let again = world.database("other", "data", |_| {});
    assert_eq!(world.spread(&again), "n1:1");
}

#[test]
fn each_slot_keeps_its_own_volume() {
    let mut world = swarm(3);
    let etcd = world.database("etcd", "etcd-{{.Task.Slot}}", |spec| replicas(spec, 3));
    let nodes = |world: &World| Vec::from_iter(world.running(&etcd).into_iter().map(|task| task.node_id));
    let before = nodes(&world);
    assert_eq!(world.spread(&etcd), "n1:1 n2:1 n3:1");
    for count in [0, 3] {
        world.update(&etcd, |spec| replicas(spec, count));
        world.create(&format!("busy{count}"), |_| {});
        world.settle();
    }
    assert_eq!(nodes(&world), before);
}

#[test]
fn services_that_share_a_volume_run_together_by_the_constraints_of_all() {
    let mut world = swarm(3);
    let services = ["node.hostname!=n2", "node.hostname!=n1"].map(|constraint| {
        world.create(&constraint[15..], |spec| {
            mount(spec, "files");
            constrain(spec, constraint);
        })
    });
    world.settle();
    assert_eq!(services.map(|service| world.spread(&service)), ["n3:1", "n3:1"]);
    let apart = world.database("apart", "files", |spec| constrain(spec, "node.hostname==n1"));
    assert!(world.obstacle(&apart).contains("no node meets the constraints of all"), "{}", world.obstacle(&apart));
    assert_eq!((world.containers(), world.home("files")), (2, "n3".into()));
}

#[test]
fn a_cache_and_several_replicas_keep_a_copy_on_each_host() {
    let mut world = swarm(2);
    let web = world.database("web", "static", |spec| replicas(spec, 2));
    let cache = world.database("cache", "pages", |spec| drop(spec.labels.insert(SCOPE_LABEL.into(), "node".into())));
    assert_eq!((world.spread(&web), world.view().all::<Volume>().count()), ("n1:1 n2:1".into(), 0));
    world.kill("n1");
    world.settle();
    assert_eq!(world.spread(&cache), "n2:1");
}

#[test]
fn a_volume_that_a_host_has_on_a_server_gets_no_home() {
    let mut world = swarm(2);
    world.disk("n2").write("nfs").is_homeless = true;
    world.work();
    let db = world.database("db", "nfs", |_| {});
    assert_eq!((world.running(&db).len(), world.view().all::<Volume>().count()), (1, 0));
}

#[test]
fn an_upgrade_takes_the_copy_in_use_and_leaves_the_others() {
    let mut world = World::new(3);
    let db = world.create("db", |spec| mount(spec, "data"));
    let pinned = ["n2", "n3"].map(|node| {
        world.create(node, |spec| {
            mount(spec, "etcd");
            constrain(spec, &format!("node.hostname=={node}"));
        })
    });
    world.settle();
    let home = world.wanted_task(&db).node_id.unwrap();
    for node in ["n1", "n2", "n3"] {
        world.disk(node).write("data");
    }
    world.upgrade();
    world.pass(DAY * 2);
    assert_eq!((world.status("data").home.node(), world.status("etcd").home), (Some(&home), Home::EveryHost));
    assert!(world.disks.values().all(|disk| disk.has_data("data")));
    assert_eq!(pinned.iter().chain([&db]).map(|service| world.tasks(service).len()).sum::<usize>(), 3, "no restart");
}

#[test]
fn a_first_task_goes_to_a_filled_volume_and_waits_if_there_are_several() {
    let mut world = swarm(3);
    world.disk("n3").write("one");
    world.disk("n2").write("two");
    world.disk("n3").write("two");
    world.work();
    let (one, two) = (world.database("one", "one", |_| {}), world.database("two", "two", |_| {}));
    assert_eq!([world.spread(&one), world.spread(&two)], ["n3:1", ""]);
    assert!(world.wanted_task(&two).status.error.contains("skep volume promote two NODE"));
    world.command("two", |record| record.status.promote(node_id("n2"), Origin::Existing));
    assert_eq!(world.spread(&two), "n2:1");
}

#[test]
fn a_task_is_rejected_while_its_data_is_missing_and_starts_empty_only_when_told() {
    let mut world = swarm(2);
    let db = world.database("db", "data", |_| {});
    world.disk("n1").report.volumes.clear();
    world.exit(&world.wanted_task(&db).id, 1);
    world.pass(SECOND * 30);
    assert_eq!(world.containers(), 0);
    assert!(world.obstacle(&db).contains("skep volume forget data"));
    world.command("data", |record| record.status.forget());
    world.pass(SECOND * 10);
    assert_eq!((world.containers(), world.obstacle(&db)), (1, String::new()));
}

#[test]
fn a_volume_that_was_removed_on_purpose_starts_afresh() {
    let mut world = swarm(1);
    let db = world.database("db", "data", |_| {});
    remove(&mut world, &db);
    let report = &mut world.disk("n1").report;
    report.removed.extend(report.volumes.remove("data").unwrap().marker);
    world.settle();
    assert!(world.view().get::<Volume>("data").is_none() && world.disk("n1").report.removed.is_empty());
    let again = world.database("db", "data", |_| {});
    assert_eq!(world.spread(&again), "n1:1");
}

#[test]
fn a_host_that_joins_again_is_known_by_its_marker() {
    let mut world = swarm(2);
    let db = world.database("db", "data", |_| {});
    world.kill("n1");
    let disk = world.disks.remove(&node_id("n1")).unwrap();
    world.join("n7");
    world.disks.insert(node_id("n7"), disk);
    // The host is sent its assignments before the leader has looked at its report.
    world.work();
    world.work();
    world.settle();
    assert_eq!(world.home("data"), "n1", "the old node may return");
    world.apply(vec![Change::RemoveNode { node_id: node_id("n1") }]);
    world.settle();
    assert_eq!([world.home("data"), world.spread(&db)], ["n7", "n7:1"]);
}

#[test]
fn a_home_that_returns_after_its_data_was_given_up_keeps_it_aside() {
    let mut world = swarm(2);
    let db = world.database("db", "data", |_| {});
    world.disk("n2").write("data");
    world.cut_off("n1");
    world.command("data", |record| record.status.forget());
    assert!(!world.disk("n2").has_data("data"), "the new home's own files are not taken for the data");
    world.come_up("n1");
    world.pass(DAY * 2);
    assert_eq!((world.spread(&db), world.containers()), ("n2:1".into(), 1));
    let report = &world.disk("n1").report;
    assert_eq!((report.volumes.len(), report.set_aside.len()), (0, 1));
}

#[test]
fn a_node_that_dies_before_it_has_made_the_volume_does_not_become_its_home() {
    let mut world = swarm(2);
    let db = world.create("db", |spec| mount(spec, "data"));
    world.lead();
    world.work();
    world.lead();
    assert_eq!(world.home("data"), "n1");
    assert!(crate::dispatch::assignments(world.view(), &node_id("n1")).tasks.is_empty());
    world.kill("n1");
    world.settle();
    assert_eq!(world.spread(&db), "n2:1");
}

#[test]
fn a_host_has_the_networks_of_a_task_that_is_held_back_for_its_volume() {
    let mut world = swarm(1);
    world.apply(vec![crate::tests::overlay("back", "back", "10.9.0.0/24")]);
    let db = world.create("db", |spec| {
        mount(spec, "data");
        crate::tests::join(spec, "back");
    });
    world.lead();
    while world.wanted_task(&db).node_id.is_none() {
        assert!(world.work() | world.lead());
    }
    let told = crate::dispatch::assignments(world.view(), &node_id("n1"));
    assert!(told.tasks.is_empty() && told.networks.values().any(|network| network.spec.name == "back"));
}

#[test]
fn the_copy_of_a_home_that_went_down_is_as_old_as_its_outage() {
    let mut world = swarm(2);
    let newest = Batch::new(world.now, vec![Change::Migrate]);
    world.try_apply(newest.needing(Format::FOURTH)).unwrap();
    world.database("db", "data", |_| ());
    let home = world.home("data");
    let marker = world.view().get::<Volume>("data").map(|it| it.spec.marker(it.status.last_epoch));
    let copy_at = |since| SetAsideCopy { marker: marker.clone(), since, ..Default::default() };
    world.kill(&home);
    world.settle();
    world.come_up(&home);
    world.pass(DAY);
    assert_eq!(world.status("data").in_use_until(&copy_at(world.now)), world.now);

    world.kill(&home);
    world.settle();
    let outage = world.now;
    world.command("data", |record| record.status.forget());
    world.pass(DAY);
    assert_eq!(world.status("data").in_use_until(&copy_at(world.now)), outage);
}
