//! Tests of placement for two cases from Compose files: services that share a bind mount, and replicas that share a
//! volume.

use skep_model::STACK_LABEL;
use skep_model::data::backup;
use skep_model::data::volume::mounts::{FOLDERS_LABEL, REPLICAS_LABEL, marker_name};
use skep_model::nodes::node::Availability;
use skep_model::services::task::MountKind;

use super::*;
use crate::tests::replicas;
use crate::volumes::plan_drain;

fn use_folder(spec: &mut ServiceSpec) {
    let bind = Mount { kind: MountKind::Bind, source: "/srv/data".into(), target: "/data".into(), ..Mount::default() };
    spec.task.container.mounts.push(bind);
    label(spec, FOLDERS_LABEL, "/srv/data");
    label(spec, STACK_LABEL, "shop");
}

#[test]
fn services_that_share_a_folder_stay_on_its_host_also_when_it_is_drained() {
    let mut world = swarm(3);
    let db = world.database("db", "rows", |spec| {
        use_folder(spec);
        label(spec, backup::policy::STANDBY_LABEL, "1m");
    });
    let dump = world.create("dump", use_folder);
    world.settle();
    assert_eq!([world.spread(&db), world.spread(&dump)], ["n1:1", "n1:1"]);
    assert_eq!(world.status("rows").standby, None);
    let reason = plan_drain(world.view(), &node_id("n1")).remove(0).to.unwrap_err();
    assert!(reason.starts_with("the folder /srv/data stays on its host"), "{reason}");

    world.availability("n1", Availability::Drain);
    world.settle();
    world.copy();
    world.copy();
    assert_eq!((world.containers(), world.home(&marker_name("shop", "/srv/data"))), (0, "n1".into()));
    assert!(world.obstacle(&dump).contains("the folder /srv/data stays"), "{}", world.obstacle(&dump));
    world.availability("n1", Availability::Active);
    world.pass(10 * SECOND);
    assert_eq!(world.spread(&db), "n1:1");
}

#[test]
fn replicas_that_share_a_volume_run_on_its_home_and_move_with_it() {
    let mut world = swarm(2);
    let web = world.database("web", "uploads", |spec| {
        replicas(spec, 3);
        label(spec, REPLICAS_LABEL, "together");
    });
    assert_eq!(world.spread(&web), "n1:3");
    world.availability("n1", Availability::Drain);
    world.settle();
    world.copy();
    world.copy();
    assert_eq!([world.spread(&web), world.home("uploads")], ["n2:3", "n2"]);
}
