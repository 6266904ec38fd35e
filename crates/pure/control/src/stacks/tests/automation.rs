//! Tests of deploys of services that have a canary, a schedule or automatic image updates.

use super::*;
use crate::tests::automation::images::{HOURLY, pushed};
use crate::tests::automation::set_labels;

fn web(image: &str, labels: &str) -> Content {
    let mut content = content([service("web", image, &[])]);
    set_labels(spec(&mut content, "web"), labels);
    content
}

#[test]
fn a_deploy_waits_for_its_canary_and_is_rolled_back_if_that_fails() {
    const CANARY: &str = "skep.canary=10%,30m";
    let mut world = world();
    world.deploy(web("one", CANARY));
    let id = world.named("web").unwrap().id.clone();
    world.begin(web("two", CANARY));
    world.pass(29 * MINUTE);
    assert_eq!((world.serving_images(&id).as_str(), world.outcome(2)), ("one two", None));
    world.pass(MINUTE);
    assert_eq!(world.finish(), Outcome::Deployed);
    let before = world.running_ids("web");
    let outcome = world.deploy(web("crash", CANARY));
    assert!(matches!(outcome, Outcome::TakenBack { .. }), "{outcome:?}");
    assert_eq!((world.image("web"), world.running_ids("web")), ("two", before));
}

#[test]
fn a_deploy_neither_runs_a_scheduled_service_nor_resets_a_count() {
    let mut world = world();
    assert_eq!(
        (world.deploy(web("crash", "skep.cron=0 0 1 6 *")), world.all_tasks("web")),
        (Outcome::Deployed, vec![])
    );
    world.deploy(web("one", "skep.scale=3..5; skep.scale.cpu=1"));
    assert_eq!(world.deploy(web("two", "skep.scale=1..5; skep.scale.cpu=1")), Outcome::Deployed);
    assert_eq!(world.serving_images(&world.named("web").unwrap().id), "two two two");
}

#[test]
fn a_newer_image_is_a_revision_whose_migration_runs_first_with_that_image() {
    let mut world = world();
    let mut content = shop(&pushed(10), &pushed(10), "web");
    set_labels(spec(&mut content, "api"), HOURLY);
    let end_migration = |world: &mut World, code| {
        let task = world.all_tasks("migrate").into_iter().find(Task::is_live).unwrap();
        world.exit(&task.id, code);
        world.finish();
        task.spec.container.image.clone()
    };
    world.begin(content);
    end_migration(&mut world, 0);
    let id = world.named("api").unwrap().id.clone();
    for (newest, code, running, note) in [(20, 1, 10, "is not tried again"), (30, 0, 30, "Updated from")] {
        assert_eq!(world.after_hours(2, &id, newest), pushed(10));
        assert_eq!(end_migration(&mut world, code), pushed(newest));
        assert_eq!(world.after_hours(1, &id, newest), pushed(running));
        assert!(world.last_note(&id).contains(note), "{}", world.last_note(&id));
    }
}
