//! Tests of what `explain` says about the nodes that hold a service's volumes.

use skep_model::data::volume::{Home, MoveFailure, Volume, VolumeStatus};
use skep_model::monitoring::explain::Explanation;
use skep_model::nodes::node::Availability;
use skep_model::services::service::ServiceSpec;
use skep_store::Change;

use crate::tests::away::volume;
use crate::tests::{World, replicas};

/// Two nodes that report their volumes, and the service `db` with the volume `data` on `n1`.
fn world_with(edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let mut world = World::new(2);
    world.apply(vec![Change::Migrate]);
    world.disks = world.hosts.keys().map(|node| (node.clone(), Default::default())).collect();
    world.work();
    world.create("db", |spec| {
        volume(spec);
        edit(spec);
    });
    world
}

fn explain(world: &World) -> Explanation {
    super::explain(world.view(), world.view().find_service("db").unwrap(), world.now)
}

fn findings(world: &World) -> Vec<String> {
    explain(world).findings.iter().map(|finding| format!("{} {}", finding.says, finding.advice)).collect()
}

fn edit_status(world: &mut World, edit: impl FnOnce(&mut VolumeStatus)) {
    let stored = world.view().get::<Volume>("data").unwrap();
    let mut status = stored.status.clone();
    edit(&mut status);
    world.apply(vec![world.view().put(stored.with_status(status))]);
}

#[test]
fn the_home_is_named_and_a_task_that_waits_for_it_has_one_finding() {
    let mut world = world_with(|_| ());
    while world.lead() {}
    assert_eq!(findings(&world), ["db.1 was assigned to n1, and waits until that node has prepared its volumes. "]);
    world.settle();
    let told = explain(&world);
    assert_eq!(told.volumes, ["The volume data has its home on n1."]);
    assert!(told.as_asked && told.risks.is_empty(), "{told:?}");

    world.cut_off("n1");
    let [finding] = &findings(&world)[..] else { panic!("{:?}", findings(&world)) };
    assert!(finding.starts_with("db.1 waits for its data: the volume data is on n1, which is down"), "{finding}");
    assert!(finding.contains("It is left alone on n1"), "{finding}");
}

#[test]
fn a_move_is_a_finding_while_it_runs_or_must_be_repeated() {
    let mut world = world_with(|_| ());
    world.settle();
    world.availability("n1", Availability::Drain);
    world.settle();
    assert!(findings(&world)[0].starts_with("The volume data has been moving to n2"), "{:?}", findings(&world));

    let failure = |retry_at| Some(MoveFailure { at: world.now, reason: "no room".into(), attempts: 2, retry_at });
    let [repeated, given_up] = [Some(world.now), None].map(failure);
    edit_status(&mut world, |status| (status.moving, status.failure) = (None, repeated));
    assert!(findings(&world)[0].starts_with("The volume data could not be moved (2 attempts): no room."));
    edit_status(&mut world, |status| status.failure = given_up);
    assert_eq!(findings(&world), [""; 0]);
    assert!(explain(&world).volumes[0].ends_with("Its last move failed: no room."));
}

#[test]
fn a_copy_on_each_node_is_a_risk_unless_the_label_asks_for_it() {
    let risks = |world: &World| Vec::from_iter(explain(world).risks.into_iter().map(|risk| risk.advice));
    let settled = |edit: fn(&mut ServiceSpec)| {
        let mut world = world_with(edit);
        world.settle();
        world
    };
    let several = risks(&settled(|spec| replicas(spec, 2)));
    assert!(matches!(&several[..], [advice] if advice.contains("data-{{.Task.Slot}}")), "{several:?}");
    let mut world = settled(|_| ());
    edit_status(&mut world, |status| status.home = Home::EveryHost);
    assert!(matches!(&risks(&world)[..], [advice] if advice.contains("skep volume promote data NODE")));
    assert_eq!(risks(&settled(|spec| _ = spec.labels.insert("skep.volume.scope".into(), "node".into()))), [""; 0]);
}
