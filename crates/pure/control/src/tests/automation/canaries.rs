//! Tests of canary releases, which try a new spec on some of a service's tasks: when the new spec is kept, and when it
//! is rolled back.

use skep_model::routing::load::{Attempts, Comparison, Reading, RequestLoad};
use skep_model::services::service::{EndpointSpec, PortConfig, UpdateState};

use super::*;
use crate::{Dirty, IdSource, SeededIds, tick};

fn on_trial() -> (World, ServiceId) {
    let mut world = swarm(2);
    let id = world.automate("web", "skep.canary=25%,10m", |spec| replicas(spec, 2));
    world.release(&id, "two");
    assert_eq!(world.serving_images(&id), "ok ok two");
    (world, id)
}

fn state(world: &World, id: &ServiceId) -> UpdateState {
    world.view().service(id).unwrap().update_status.as_ref().unwrap().state
}

#[test]
fn a_canary_without_requests_passes_after_its_time_and_is_kept() {
    let (mut world, id) = on_trial();
    world.pass(9 * MINUTE);
    assert_eq!(world.serving_images(&id), "ok ok two");
    world.pass(2 * MINUTE);
    assert_eq!((world.serving_images(&id).as_str(), world.tasks(&id).len()), ("two two", 4));
    assert_eq!(state(&world, &id), UpdateState::Completed);
    assert!(world.last_note(&id).contains("by its health alone"));
    world.undo_update(&id);
    world.pass(MINUTE);
    assert_eq!(world.serving_images(&id), "ok ok", "a rollback has no trial");
}

#[test]
fn errors_add_up_across_leaders_until_the_canary_is_rolled_back() {
    let (mut world, id) = on_trial();
    let counts = Comparison { new: Attempts { requests: 25, errors: 5 }, old: Attempts { requests: 75, errors: 0 } };
    let canary = Some((world.view().service(&id).unwrap().spec_version, counts));
    let requests = [(id.clone(), RequestLoad { canary, ..RequestLoad::default() })].into();
    let report = LoadReport::Reading(Reading { requests, ..Reading::default() });
    for images in ["ok ok two", "ok ok"] {
        world.hear(&mut Loads::default(), [(node_id("n1"), report.clone())]);
        world.pass(MINUTE);
        assert_eq!(world.serving_images(&id), images);
    }
    assert_eq!((state(&world, &id), world.tasks(&id).len()), (UpdateState::RollbackCompleted, 3));
}

#[test]
fn old_tasks_that_die_or_are_added_during_a_trial_get_the_old_template() {
    let (mut world, id) = on_trial();
    for task in world.running(&id).iter().filter(|task| task.spec.container.image == "ok") {
        world.exit(&task.id, 1);
    }
    world.pass(MINUTE);
    assert_eq!(world.serving_images(&id), "ok ok two");
    world.amend(&id, |spec| replicas(spec, 5));
    world.kill("n1");
    world.pass(MINUTE);
    assert_eq!(world.serving_images(&id), "ok ok ok ok ok two two");
    world.amend(&id, |spec| replicas(spec, 1));
    world.pass(MINUTE);
    assert_eq!(world.serving_images(&id), "ok two");
    world.ask_admission(&Intent::PromoteCanary { reference: "web".into() });
    assert_eq!(world.serving_images(&id), "two");
}

#[test]
fn an_update_during_a_trial_is_compared_with_the_old_tasks_and_returns_to_them() {
    let (mut world, id) = on_trial();
    world.release(&id, "three");
    assert_eq!(world.serving_images(&id), "ok ok three");
    world.release(&id, "crash");
    world.pass(MINUTE);
    assert_eq!((world.serving_images(&id).as_str(), state(&world, &id)), ("ok ok", UpdateState::RollbackCompleted));
}

#[test]
fn a_write_that_overtakes_the_start_of_a_trial_leaves_no_endless_decisions() {
    let mut world = swarm(2);
    let id = world.automate("web", "skep.canary=25%,10m", |spec| replicas(spec, 2));
    world.update(&id, |spec| spec.task.container.image = "two".into());
    let mut ctx = Ctx { now: world.now, steady_since: world.steady_since, ids: &mut world.ids };
    let overtaken = tick(world.store.read(), &Dirty::all(), &mut ctx);
    world.update(&id, |spec| replicas(spec, 3));
    world.apply(overtaken.changes);
    world.pass(MINUTE);
    assert_eq!(world.serving_images(&id), "two two two");
}

#[test]
fn scaling_does_not_roll_out_a_failed_canary_that_could_not_be_rolled_back() {
    let publish = |spec: &mut ServiceSpec| {
        let ports = vec![PortConfig { target_port: 80, published_port: 8080, ..PortConfig::default() }];
        spec.endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
    };
    let mut world = swarm(1);
    let id = world.automate("web", "skep.canary=25%,10m", publish);
    world.amend(&id, |spec| (spec.endpoint, spec.task.container.image) = (None, "two".into()));
    world.automate("other", "", publish);
    let canary = world.running(&id).into_iter().find(|task| task.spec.container.image == "two").unwrap();
    world.exit(&canary.id, 1);
    world.amend(&id, |spec| replicas(spec, 2));
    world.pass(MINUTE);
    assert_eq!((world.serving_images(&id).as_str(), state(&world, &id)), ("ok ok", UpdateState::Paused));
}

#[test]
fn an_operators_canary_does_not_keep_a_privilege_that_an_admin_takes_away() {
    for is_on_trial in [false, true] {
        let mut world = swarm(1);
        let role = "operator:shop".parse().unwrap();
        world.ask_admission(&Intent::CreateToken {
            name: "ci".into(),
            role,
            digest: String::new(),
            life: None,
            made_by: String::new(),
        });
        let id = world.automate("shop_web", "com.docker.stack.namespace=shop; skep.canary=1%,24h", |spec| {
            spec.task.container.capability_add.push("CAP_SYS_ADMIN".into());
        });
        if is_on_trial {
            world.release(&id, "two");
            assert_eq!(world.serving_images(&id), "ok two");
        }
        world.amend(&id, |spec| spec.task.container.capability_add.clear());
        world.pass(MINUTE);
        assert_eq!(Vec::from_iter(world.running(&id).iter().map(|task| task.spec.container.capability_add.len())), [0]);
    }
}

/// Returns how many of 2,000 canaries fail within 200 errors, if the score is read after each.
fn failures(percent: u64, times_worse: u64) -> usize {
    let mut random = SeededIds(percent);
    let fails = |_: &u32| {
        let mut counts = Comparison::default();
        (counts.new.requests, counts.old.requests) = (percent * 1000, (100 - percent) * 1000);
        (0..200).any(|_| {
            let is_old = random.next_id() as u64 % (100 - percent + percent * times_worse) < 100 - percent;
            counts.old.errors += u64::from(is_old);
            counts.new.errors += u64::from(!is_old);
            counts.score() >= Comparison::FAILING_SCORE
        })
    };
    (0..2000).filter(fails).count()
}

#[test]
fn the_score_seldom_fails_an_equal_canary_and_nearly_always_a_worse_one() {
    for percent in [5, 10, 50] {
        let [equal, worse] = [1, 10].map(|times_worse| failures(percent, times_worse));
        assert!(equal <= 5 && worse >= 1995, "{percent}%: {equal} and {worse}");
    }
}
