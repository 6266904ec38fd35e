//! Tests of placement when a node's disk is nearly full.

use std::time::Duration;

use skep_model::ServiceId;
use skep_model::nodes::disk::NEARLY_FULL_LABEL;
use skep_model::services::service::{EndpointSpec, Mode, PortConfig, PublishMode, ServiceSpec};
use skep_model::services::task::{Mount, Placement};
use skep_store::Change;

use crate::tests::{World, node_id, replicas};

fn fill(world: &mut World, node: &str) {
    let node_id = node_id(node);
    let mut description = world.view().node(&node_id).unwrap().description.clone();
    description.engine_labels.insert(NEARLY_FULL_LABEL.0.into(), NEARLY_FULL_LABEL.1.into());
    world.apply(vec![Change::SetNodeDescription { node_id, description: Box::new(description) }]);
}

fn pin(spec: &mut ServiceSpec) {
    spec.task.placement = Some(Placement { constraints: vec!["node.hostname == n1".into()], ..Placement::default() });
}

/// Returns the nodes of the running tasks, once restart delays are over.
fn nodes(world: &mut World, service: &ServiceId) -> String {
    world.pass(Duration::from_secs(30));
    let mut nodes: Vec<_> = world.running(service).iter().map(|it| it.node_id.clone().unwrap().to_string()).collect();
    nodes.sort();
    nodes.join(" ")
}

fn update(world: &mut World, service: &ServiceId) {
    world.update(service, |spec| spec.task.container.image.push('x'));
}

#[test]
fn a_nearly_full_node_gets_no_new_tasks_until_it_has_room() {
    let mut world = World::new(2);
    fill(&mut world, "n1");
    let web = world.create("web", |spec| replicas(spec, 2));
    let all = world.create("all", |spec| spec.mode = Mode::Global);
    let db = world.create("db", pin);
    assert_eq!([&web, &all, &db].map(|id| nodes(&mut world, id)), ["n2 n2", "n2", ""]);

    let explained = crate::explain(world.view(), world.view().service(&db).unwrap(), world.now);
    let reasons = "scheduling constraints not satisfied on 1 node; disk nearly full on 1 node";
    assert_eq!(explained.findings[0].says, format!("db.1 waits for a node: no suitable node ({reasons})."));
    assert!(explained.findings[0].advice.contains("The disk is nearly full on n1. Free some space"));

    update(&mut world, &db);
    assert_eq!(nodes(&mut world, &db), "", "an update does not make a waiting task an old one");
    world.come_up("n1");
    assert_eq!([&all, &db].map(|id| nodes(&mut world, id)), ["n1 n2", "n1"]);
}

#[test]
fn pinned_and_global_tasks_survive_updates_and_crashes_on_a_nearly_full_node() {
    // A task with a host port gets its node only after the one before it has ended.
    let pin_with_port = |spec: &mut ServiceSpec| {
        pin(spec);
        let port = PortConfig { target_port: 80, published_port: 80, mode: PublishMode::Host, ..PortConfig::default() };
        spec.endpoint = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
    };
    let kinds: [fn(&mut ServiceSpec); 3] = [pin, pin_with_port, |spec| spec.mode = Mode::Global];
    for history in [5, 1, 0] {
        for kind in kinds {
            let mut world = World::new(1);
            let mut spec = world.view().cluster().unwrap().spec.clone();
            spec.task_history_limit = history;
            world.apply(vec![Change::SetClusterSpec(Box::new(spec))]);
            let db = world.create("db", kind);
            world.settle();
            fill(&mut world, "n1");

            update(&mut world, &db);
            assert_eq!(nodes(&mut world, &db), "n1", "updated, with a history of {history}");
            let task = world.running(&db).remove(0);
            assert_eq!(task.spec.container.image, "okx");
            world.exit(&task.id, 1);
            assert_eq!(nodes(&mut world, &db), "n1", "crashed, with a history of {history}");
        }
    }
}

#[test]
fn an_update_moves_tasks_off_a_nearly_full_node_unless_their_volume_is_there() {
    let mut world = World::new(1);
    let web = world.create("web", |_| {});
    let volume = Mount { source: "data".into(), target: "/data".into(), ..Mount::default() };
    let db = world.create("db", |spec| spec.task.container.mounts = vec![volume]);
    world.settle();
    world.join("n2");
    fill(&mut world, "n1");
    assert_eq!([&web, &db].map(|id| nodes(&mut world, id)), ["n1", "n1"], "running tasks stay");
    update(&mut world, &web);
    update(&mut world, &db);
    assert_eq!([&web, &db].map(|id| nodes(&mut world, id)), ["n2", "n1"]);
}

#[test]
fn the_tasks_of_a_dead_node_do_not_move_to_a_nearly_full_one() {
    let mut world = World::new(2);
    fill(&mut world, "n1");
    let web = world.create("web", |_| {});
    world.settle();
    world.kill("n2");
    assert_eq!(nodes(&mut world, &web), "n2", "it is left alone");
}
