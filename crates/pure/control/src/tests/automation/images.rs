//! Tests of automatic image updates. There is no registry and no running leader here: the tests supply the registry's
//! answers and carry out each step by hand.

use super::*;
use crate::automation::images::{Found, Step, after_look, after_outage, content, is_news, next};

pub(crate) const HOURLY: &str = "skep.image.update=0 * * * *";

/// Images whose numbers differ only in the last digit have the same manifest for the nodes' platform.
pub(crate) fn pushed(number: u32) -> String {
    format!("app:1@sha256:{number:064}")
}

impl World {
    /// Takes the steps that are due, and returns the first that needs time or a backup.
    pub(crate) fn follow_registry(&mut self, id: &ServiceId, newest: u32) -> Step {
        for _ in 0..20 {
            let view = self.store.view();
            let (service, image) = (view.service(id).unwrap(), pushed(newest));
            let content_of = |image: &String| {
                content(&view, &[("amd64".into(), image[..image.len() - 1].into()), ("s390x".into(), image.clone())])
            };
            match next(&view, service, self.now) {
                Step::Write(change) => self.apply(vec![change]),
                Step::Look { due } => {
                    let contents = [&image, &service.spec.task.container.image].map(content_of);
                    let found = Found { contents: is_news(&view, service, &image).then_some(contents), image };
                    self.apply(vec![after_look(&view, service, due, &Ok(found), self.now)]);
                }
                Step::Install => self.ask_admission(&Intent::InstallImage { service_id: id.clone() }),
                other @ (Step::Wait(_) | Step::BackUp(_)) => return other,
            }
            self.settle();
        }
        panic!("the steps do not end");
    }

    /// Returns the service's running images after so many hours.
    pub(crate) fn after_hours(&mut self, hours: u32, id: &ServiceId, newest: u32) -> String {
        for _ in 0..hours * 2 {
            self.pass(HOUR / 2);
            self.follow_registry(id, newest);
        }
        self.serving_images(id)
    }
}

/// Its clock shows half past.
fn following(labels: &str) -> (World, ServiceId) {
    let mut world = swarm(2);
    let id = world.automate("app", &format!("{HOURLY}; {labels}"), |spec| spec.task.container.image = pushed(10));
    world.pass(HOUR / 2);
    world.follow_registry(&id, 10);
    (world, id)
}

#[test]
fn the_age_of_an_image_counts_from_its_first_sight_and_other_platforms_do_not_count() {
    let (mut world, id) = following("skep.image.min-age=2h");
    for (hours, newest, running) in [(4, 11, 10), (2, 20, 10), (2, 30, 10), (1, 31, 31)] {
        assert_eq!(world.after_hours(hours, &id, newest), pushed(running), "{newest}");
    }
    assert!(world.last_note(&id).starts_with("Updated from"));
}

#[test]
fn an_outage_of_the_registry_at_the_due_time_does_not_cost_the_update() {
    for (outage, running) in [(HOUR / 60, 20), (HOUR - HOUR / 60, 10)] {
        let (mut world, id) = following("");
        world.pass(HOUR / 2 + outage);
        let view = world.store.view();
        let service = view.service(&id).unwrap();
        let Step::Look { due } = next(&view, service, world.now) else { panic!("a look is due") };
        world.apply(vec![after_outage(&view, service, due, "503".into(), world.now)]);
        world.follow_registry(&id, 20);
        assert_eq!(world.view().service(&id).unwrap().spec.task.container.image, pushed(running));
    }
}

#[test]
fn a_late_look_does_not_make_an_image_older() {
    let (mut world, id) = following("skep.image.min-age=1h");
    world.pass(HOUR);
    world.follow_registry(&id, 20);
    assert_eq!([world.after_hours(1, &id, 20), world.after_hours(1, &id, 20)], [10, 20].map(pushed));
}

#[test]
fn an_image_that_fails_is_rolled_back_and_not_tried_again() {
    let (mut world, id) = following("");
    world.exits.insert(pushed(20), 1);
    assert_eq!(world.after_hours(1, &id, 20), pushed(10));
    assert!(world.last_note(&id).contains("is not tried again"));
    world.exits.clear();
    assert_eq!([20, 21, 30].map(|newest| world.after_hours(2, &id, newest)), [10, 10, 30].map(pushed));
}

#[test]
fn an_image_that_a_user_rolls_back_is_not_installed_again() {
    let (mut world, id) = following("");
    assert_eq!(world.after_hours(1, &id, 20), pushed(20));
    world.undo_update(&id);
    assert_eq!([20, 30].map(|newest| world.after_hours(2, &id, newest)), [10, 30].map(pushed));
}

#[test]
fn a_failed_pull_stops_no_task_and_is_repeated_at_the_next_due_time() {
    let (mut world, id) = following("");
    world.missing.insert(pushed(20));
    assert_eq!((world.after_hours(1, &id, 20), world.tasks(&id).len()), (pushed(10), 1));
    world.missing.clear();
    assert_eq!(world.after_hours(1, &id, 20), pushed(20));
}

#[test]
fn nothing_is_pulled_while_a_paused_update_waits_for_a_user() {
    let (mut world, id) = following("");
    world.amend(&id, |spec| spec.task.force_update += 1);
    world.pass(3 * SECOND);
    world.exit(&world.running(&id)[0].id, 1);
    assert_eq!((world.after_hours(3, &id, 20), world.record_of(&id).notes.len()), (pushed(10), 1));
    world.undo_update(&id);
    assert_eq!(world.after_hours(1, &id, 20), pushed(20));
}

#[test]
fn with_notify_a_newer_image_is_only_recorded() {
    let (mut world, id) = following("skep.image.action=notify");
    assert_eq!((world.after_hours(3, &id, 20), world.record_of(&id).notes.len()), (pushed(10), 1));
}
