//! Tests of what `explain` says about a service's data.

use skep_model::monitoring::explain::Explanation;
use skep_model::nodes::node::Role;
use skep_model::services::service::ServiceSpec;
use skep_store::Change;

use crate::tests::away::{pin, shared, start_first, volume};
use crate::tests::{World, node_id, replicas};

fn explain(world: &World) -> Explanation {
    super::explain(world.view(), world.view().find_service("db").unwrap(), world.now)
}

/// Three nodes, and the service `db` on `n1`.
fn world_with(edits: &[fn(&mut ServiceSpec)]) -> World {
    let mut world = World::new(3);
    world.create("db", |spec| edits.iter().for_each(|edit| edit(spec)));
    world.settle();
    world
}

fn risks(world: &World) -> String {
    let told = explain(world);
    assert!(told.as_asked, "a risk is no fault: {told:?}");
    told.risks.iter().map(|risk| format!("{} {}\n", risk.says, risk.advice)).collect()
}

#[test]
fn a_service_whose_data_is_safe_has_no_risks() {
    let pinned = |spec: &mut ServiceSpec| pin(spec, "n1");
    let stop_after = |spec: &mut ServiceSpec| _ = spec.labels.insert("skep.stop-after".into(), "30s".into());
    let cases: [&[fn(&mut ServiceSpec)]; 5] =
        [&[], &[volume, pinned], &[shared, pinned], &[shared, stop_after], &[shared, |spec| replicas(spec, 3)]];
    for edits in cases {
        assert_eq!(risks(&world_with(edits)), "");
    }
}

#[test]
fn two_writers_are_named_beforehand_with_the_label_that_rules_them_out() {
    let mut world = world_with(&[shared]);
    let told = risks(&world);
    assert!(
        told.starts_with("db.1 writes to /mnt/nfs/db, which other hosts may reach too. If its host is away for 30")
    );
    assert!(told.contains("unless its daemon hangs") && told.contains("--label-add skep.stop-after=30s db"), "{told}");
    world.apply(["n2", "n3"].map(|name| Change::SetNodeRole { node_id: node_id(name), role: Role::Manager }).into());
    assert!(risks(&world).contains("cannot tell a cut from the loss of the managers"));

    let no_delay = |spec: &mut ServiceSpec| _ = spec.labels.insert("skep.failover-delay".into(), "0s".into());
    assert!(risks(&world_with(&[shared, no_delay])).contains("it is replaced at once"));
    let overlapping = world_with(&[volume, start_first, |spec| pin(spec, "n1")]);
    assert!(risks(&overlapping).contains("--update-order stop-first db"));
}

#[test]
fn a_local_volume_that_would_be_left_behind_is_named() {
    let told = risks(&world_with(&[volume]));
    assert!(told.contains("its own volume data") && told.contains("--constraint-add node.hostname==n1 db"), "{told}");
}

#[test]
fn a_task_that_waits_for_its_node_is_explained() {
    let says = |edits| {
        let mut world = world_with(edits);
        world.cut_off("n1");
        let told = explain(&world);
        assert_eq!((told.summary.as_str(), told.as_asked), ("db: 0 of 1 replica running.", false));
        told.findings.into_iter().map(|finding| finding.says).collect::<Vec<_>>()
    };
    assert_eq!(
        says(&[volume, |spec| pin(spec, "n1")]),
        ["n1 is down, and no other node can take db.1. It is left alone, and counts as running again when n1 returns."]
    );
    assert_eq!(
        says(&[shared]),
        ["n1 is down, and db.1 may still write to its storage there. It is replaced if n1 stays away for 30 seconds."]
    );
}

#[test]
fn a_task_that_has_left_its_volume_behind_is_not_called_well() {
    let mut world = world_with(&[volume]);
    world.kill("n1");
    world.pass(std::time::Duration::from_mins(2));
    let told = explain(&world);
    let says = "with an empty or older copy of the volume data: it ran on n1 before, and the data stayed there.";
    assert!(!told.as_asked && told.findings[0].says.ends_with(says), "{told:?}");
}
