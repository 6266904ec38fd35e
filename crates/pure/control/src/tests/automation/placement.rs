//! Tests of rebalancing, affinity and priority.

use skep_model::nodes::node::Availability;
use skep_model::services::service::UpdateOrder;

use super::*;
use crate::membership;

/// A node has four cores.
fn reserving(count: u64, cores: i64) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        replicas(spec, count);
        spec.task.resources.get_or_insert_default().reservations.get_or_insert_default().nano_cpus =
            cores * 1_000_000_000;
    }
}

#[test]
fn a_group_goes_where_all_of_it_fits_and_follows_after_the_loss_of_its_node() {
    let mut world = swarm(1);
    let filler = world.automate("filler", "", reserving(1, 2));
    world.join("n2");
    world.automate("idle", "skep.place.apart=filler", reserving(3, 0));
    let cache = world.automate("cache", "skep.place.with=db", reserving(1, 2));
    assert!(world.tasks(&cache)[0].status.error.contains("skep.place.with"));
    let db = world.automate("db", "", reserving(1, 2));
    assert_eq!([&filler, &db, &cache].map(|id| world.spread(id)), ["n1:1", "n2:1", "n2:1"]);
    world.join("n3");
    world.kill("n2");
    world.pass(MINUTE);
    assert_eq!([&db, &cache].map(|id| world.spread(id)), ["n3:1", "n3:1"]);
}

#[test]
fn services_that_name_each_other_start_together() {
    let mut world = swarm(3);
    let one = world.automate("one", "skep.place.with=other", |_| ());
    let other = world.automate("other", "skep.place.with=one", |_| ());
    assert_eq!((world.containers(), world.spread(&one)), (2, world.spread(&other)));
}

#[test]
fn an_update_keeps_a_service_with_its_followers_and_moves_none_of_them() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut world = swarm(3);
        let db = world.automate("db", "", |spec| {
            replicas(spec, 2);
            spec.update.get_or_insert_default().order = order;
        });
        let cache = world.automate("cache", "skep.place.with=db", reserving(2, 0));
        world.release(&db, "new");
        world.pass(MINUTE);
        assert_eq!((world.spread(&db), world.last_note(&cache)), (world.spread(&cache), String::new()), "{order:?}");
    }
}

#[test]
fn a_new_label_parts_services_with_one_move() {
    let mut world = swarm(1);
    let ids = ["db", "batch"].map(|name| world.automate(name, "", |_| ()));
    world.join("n2");
    world.amend(&ids[1], |spec| set_labels(spec, "skep.place.apart=db"));
    world.pass(MINUTE);
    assert_ne!(world.spread(&ids[0]), world.spread(&ids[1]));
    assert_eq!((world.containers(), world.view().tasks().count()), (2, 3));
}

#[test]
fn rebalancing_evens_out_zones_before_nodes() {
    let mut world = swarm(1);
    let id = world.automate("web", "skep.rebalance=1m", |spec| {
        replicas(spec, 8);
        spec.task.placement.get_or_insert_default().preferences = vec!["node.labels.zone".into()];
    });
    for name in ["n2", "n3"] {
        world.join(name);
        let mut spec = world.view().node(&node_id(name)).unwrap().spec.clone();
        spec.labels.insert("zone".into(), "east".into());
        world.apply(vec![Change::SetNodeSpec { node_id: node_id(name), spec }]);
    }
    world.pass(59 * SECOND);
    assert_eq!(world.spread(&id), "n1:8");
    world.pass(HOUR);
    assert_eq!((world.spread(&id).as_str(), world.tasks(&id).len()), ("n1:4 n2:2 n3:2", 12));
}

#[test]
fn a_failed_move_keeps_the_old_task_and_is_not_repeated() {
    let mut world = swarm(1);
    let id = world.automate("web", "skep.rebalance=1m", reserving(4, 0));
    let before = world.running(&id);
    world.missing.insert("ok".into());
    world.join("n2");
    world.pass(HOUR);
    assert_eq!((world.running(&id), world.tasks(&id).len()), (before, 5));
    assert!(world.last_note(&id).starts_with("The move to n2 failed"));
}

#[test]
fn a_move_ends_if_its_target_is_drained_as_the_new_task_starts() {
    let mut world = swarm(1);
    let id = world.automate("web", "skep.rebalance=1s", |spec| {
        replicas(spec, 2);
        spec.update.get_or_insert_default().order = UpdateOrder::StartFirst;
    });
    world.join("n2");
    world.now = world.now.plus(MINUTE);
    world.lead();
    while world.work() {}
    assert_eq!(world.spread(&id), "n1:2 n2:1");
    world.availability("n2", Availability::Drain);
    world.pass(MINUTE);
    assert_eq!(world.spread(&id), "n1:2");
}

#[test]
fn the_lowest_priority_makes_room_for_the_task_of_a_lost_node_and_returns_later() {
    let mut world = swarm(1);
    let db = world.automate("db", "skep.priority=10", reserving(1, 3));
    world.join("n2");
    world.join("n3");
    let web = world.automate("web", "", reserving(1, 4));
    let batch = world.automate("batch", "skep.priority=-1", reserving(1, 4));
    let nodes = [&batch, &web].map(|id| world.spread(id));
    world.kill("n1");
    world.pass(MINUTE);
    assert_eq!([&db, &web].map(|id| world.spread(id)), nodes);
    world.come_up("n1");
    world.pass(MINUTE);
    assert_eq!(world.spread(&batch), "n1:1");
}

#[test]
fn a_new_leader_evicts_nothing_before_it_has_heard_from_every_node() {
    let mut world = swarm(1);
    let batch = world.automate("batch", "", reserving(1, 4));
    world.join("n2");
    world.apply(membership::unknown(world.view(), world.now));
    world.come_up("n1");
    let db = world.automate("db", "skep.priority=10", reserving(1, 4));
    world.come_up("n2");
    world.pass(MINUTE);
    assert_eq!((world.spread(&db).as_str(), world.tasks(&batch).len()), ("n2:1", 1));
}
