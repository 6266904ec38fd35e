//! Tests of deploys that turn a volume into a replicated volume with two copies.

use skep_model::data::volume::replication::labels::{COPIES_LABEL, MIN_COPIES_LABEL};
use skep_model::data::volume::replication::{DrbdSupport, Replication};
use skep_model::data::volume::{Arrival, ArrivalState, HostVolumes, LocalVolume, Volume};

use super::*;

fn replication(world: &World) -> &Replication {
    &world.view().get::<Volume>("data").unwrap().status.replication
}

/// The home reports its data, and the state of the conversion.
fn report(world: &mut World, state: Option<ArrivalState>) {
    let volume = world.view().get::<Volume>("data").unwrap();
    let local = LocalVolume { marker: Some(volume.spec.marker(1)), bytes: Some(1), ..LocalVolume::default() };
    let arrival = state.map(|state| ("data".to_owned(), Arrival { epoch: replication(world).epoch, state }));
    let report = HostVolumes {
        volumes: [("data".to_owned(), local)].into(),
        arriving: arrival.into_iter().collect(),
        drbd: Some(DrbdSupport::Ready { address: [10, 0, 0, 1].into() }),
        ..HostVolumes::default()
    };
    world.apply(vec![world.view().put(Resource::new(volume.status.home.node().unwrap().as_str(), report))]);
    world.settle();
}

/// Returns a swarm with a database, and its next revision, which sets these labels to 2.
fn database(labels: &[&str]) -> (World, Content) {
    let mut world = world();
    world.deploy(content([writing("db", "db")]));
    report(&mut world, None);
    let mut next = content([writing("db", "db:2")]);
    spec(&mut next, "db").labels.extend(labels.iter().map(|key| ((*key).to_owned(), "2".to_owned())));
    (world, next)
}

#[test]
fn a_conversion_stops_the_tasks_only_after_its_deploy() {
    let (mut world, next) = database(&[COPIES_LABEL]);
    world.begin(next);
    report(&mut world, Some(ArrivalState::CaughtUp { total_bytes: 1, expected_pause: Duration::ZERO }));
    assert!(!replication(&world).is_finishing_conversion());
    assert_eq!(world.finish(), Outcome::Deployed);
    assert!(replication(&world).is_finishing_conversion());
}

#[test]
fn a_task_that_waits_for_the_second_copy_fails_neither_the_plan_nor_the_deploy() {
    let (mut world, next) = database(&[COPIES_LABEL, MIN_COPIES_LABEL]);
    let planned = world.plan(next.clone()).services.remove(0);
    assert_eq!((planned.starts.len(), planned.problems), (1, Vec::new()));
    world.begin(next);
    world.pass(30 * MINUTE);
    assert!(world.running_ids("db").is_empty());
    assert_eq!(world.outcome(2), None);
}
