//! Table-driven tests of rolling updates that fail. The failure actions and status messages must match swarmkit's.

use skep_model::deploys::validate::UPDATE_DEADLINE_LABEL;
use skep_model::services::service::{FailureAction, UpdateConfig, UpdateOrder, UpdateState, UpdateStatus};
use skep_model::services::task::Placement;

use super::*;

fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// A service whose replicas run `ok`. Containers of `bad` exit at once, and `gone` cannot be pulled.
fn web(replicas: u64, update: UpdateConfig) -> (World, ServiceId) {
    let mut world = World::new(2);
    world.exits.insert("bad".into(), 1);
    world.missing.insert("gone".into());
    let web = world.create("web", |s| {
        super::replicas(s, replicas);
        s.update = Some(update);
    });
    world.pass(secs(100));
    (world, web)
}

fn image(world: &mut World, web: &ServiceId, image: &str) {
    world.update(web, |s| s.task.container.image = image.into());
}

fn status(world: &World, web: &ServiceId) -> UpdateStatus {
    world.view().service(web).unwrap().update_status.clone().unwrap()
}

fn running(world: &World, web: &ServiceId, image: &str) -> usize {
    world.running(web).iter().filter(|t| t.spec.container.image == image).count()
}

/// State and message. If the message ends with a task, that is left out.
fn said(world: &World, web: &ServiceId) -> (UpdateState, String) {
    let UpdateStatus { state, message, .. } = status(world, web);
    let text = message.split_once(" of task ").map_or(message.as_str(), |(text, _)| text).to_owned();
    (state, text)
}

#[test]
fn failing_updates_take_the_configured_action() {
    let config = UpdateConfig::default();
    let failed = "due to failure or early termination";
    let paused = (UpdateState::Paused, format!("update paused {failed}"));
    let completed = (UpdateState::Completed, "update completed".to_owned());
    let rolled_back = (UpdateState::RollbackCompleted, "rollback completed".to_owned());
    for (config, bad, expected, old_left) in [
        (config, "bad", &paused, 3),
        (config, "gone", &paused, 3),
        (UpdateConfig { order: UpdateOrder::StartFirst, ..config }, "bad", &paused, 4),
        // Every slot is tried once.
        (UpdateConfig { failure_action: FailureAction::Continue, ..config }, "bad", &completed, 0),
        // The old tasks stay where the new ones never ran.
        (
            UpdateConfig { failure_action: FailureAction::Continue, order: UpdateOrder::StartFirst, ..config },
            "bad",
            &completed,
            4,
        ),
        // One failure of four is tolerated, two are too many.
        (UpdateConfig { max_failure_ratio: 0.25, ..config }, "bad", &paused, 2),
        (UpdateConfig { max_failure_ratio: 0.5, ..config }, "bad", &paused, 1),
        (UpdateConfig { max_failure_ratio: 1.0, ..config }, "bad", &completed, 0),
        (UpdateConfig { parallelism: 0, ..config }, "bad", &paused, 0),
        (UpdateConfig { failure_action: FailureAction::Rollback, ..config }, "bad", &rolled_back, 4),
        (UpdateConfig { failure_action: FailureAction::Rollback, ..config }, "gone", &rolled_back, 4),
    ] {
        for forgetful in [false, true] {
            let (mut world, web) = web(4, config);
            world.forgetful = forgetful;
            image(&mut world, &web, bad);
            world.pass(secs(60));
            assert_eq!((&said(&world, &web), running(&world, &web, "ok")), (expected, old_left), "{config:?} {bad}");
            let status = status(&world, &web);
            assert_eq!(status.completed_at.is_some(), expected != &paused, "{config:?}");
            // There are few attempts.
            assert!(world.tasks(&web).len() <= 4 * 6, "{config:?}: {} tasks", world.tasks(&web).len());
        }
    }
}

#[test]
fn a_failure_counts_while_the_task_is_monitored_and_not_after() {
    for (monitor, after, state) in [
        (None, 4, UpdateState::Paused),
        (None, 6, UpdateState::Updating),
        (Some(secs(20)), 19, UpdateState::Paused),
        (Some(secs(20)), 21, UpdateState::Updating),
    ] {
        let (mut world, web) = web(2, UpdateConfig { monitor, delay: secs(60), ..UpdateConfig::default() });
        image(&mut world, &web, "new");
        world.pass(secs(after));
        let first = world.running(&web).into_iter().find(|t| t.spec.container.image == "new").unwrap();
        // A clean exit is an early termination as well.
        world.exit(&first.id, 0);
        world.settle();
        assert_eq!(status(&world, &web).state, state, "{monitor:?} {after}");
    }
}

#[test]
fn an_update_is_monitored_after_its_last_task() {
    for (delay, monitor, watched) in [(0, 5, 5), (2, 5, 5), (5, 5, 6), (30, 5, 31), (0, 60, 60)] {
        let config = UpdateConfig { delay: secs(delay), monitor: Some(secs(monitor)), ..UpdateConfig::default() };
        let (mut world, web) = web(1, config);
        image(&mut world, &web, "new");
        world.pass(secs(watched - 1));
        assert_eq!(status(&world, &web).state, UpdateState::Updating, "{delay} {monitor}");
        world.pass(secs(1));
        let UpdateStatus { state, started_at, completed_at, .. } = status(&world, &web);
        assert_eq!((state, completed_at), (UpdateState::Completed, Some(started_at.plus(secs(watched)))));
    }
}

#[test]
fn a_paused_update_continues_when_the_service_is_updated_again() {
    let (mut world, web) = web(3, UpdateConfig::default());
    image(&mut world, &web, "bad");
    world.pass(secs(60));
    assert_eq!((said(&world, &web).0, running(&world, &web, "ok")), (UpdateState::Paused, 2));
    // The same spec again, and now the image works.
    world.exits.clear();
    world.update(&web, |_| {});
    world.pass(secs(60));
    assert_eq!((said(&world, &web).0, running(&world, &web, "bad")), (UpdateState::Completed, 3));
}

#[test]
fn a_second_rollback_undoes_the_first() {
    let (mut world, web) = web(3, UpdateConfig::default());
    image(&mut world, &web, "two");
    world.pass(secs(60));
    for expected in ["ok", "two", "ok"] {
        world.roll_back_service(&web);
        world.settle();
        assert_eq!(said(&world, &web), (UpdateState::RollbackStarted, "manually requested rollback".into()));
        world.pass(secs(60));
        assert_eq!(said(&world, &web), (UpdateState::RollbackCompleted, "rollback completed".into()));
        assert_eq!(running(&world, &web, expected), 3);
    }
}

#[test]
fn an_automatic_rollback_leaves_no_previous_spec() {
    let config = UpdateConfig { failure_action: FailureAction::Rollback, ..UpdateConfig::default() };
    let (mut world, web) = web(3, config);
    image(&mut world, &web, "bad");
    let begun = world.now;
    world.settle();
    assert_eq!(
        said(&world, &web),
        (UpdateState::RollbackStarted, "update rolled back due to failure or early termination".into())
    );
    world.pass(secs(60));
    let service = world.view().service(&web).unwrap();
    assert_eq!((service.spec.task.container.image.as_str(), &service.previous_spec), ("ok", &None));
    assert_eq!(status(&world, &web).started_at, begun);
}

#[test]
fn a_rollback_is_never_rolled_back() {
    for (action, message) in [
        (FailureAction::Pause, "update paused due to failure or early termination"),
        (FailureAction::Rollback, "rollback paused due to failure or early termination"),
    ] {
        let (mut world, web) = web(3, UpdateConfig::default());
        world.update(&web, |s| s.rollback = Some(UpdateConfig { failure_action: action, ..UpdateConfig::default() }));
        world.update(&web, |s| s.task.container.image = "new".into());
        world.pass(secs(60));
        world.exits.insert("ok".into(), 1);
        world.roll_back_service(&web);
        world.pass(secs(60));
        assert_eq!(said(&world, &web), (UpdateState::RollbackPaused, message.into()));
        assert_eq!(running(&world, &web, "new"), 2);
    }
}

#[test]
fn a_rollbacks_failure_ratio_counts_only_the_slots_it_changes() {
    let (mut world, web) = web(5, UpdateConfig::default());
    world.update(&web, |s| s.rollback = Some(UpdateConfig { max_failure_ratio: 0.5, ..UpdateConfig::default() }));
    image(&mut world, &web, "bad");
    world.pass(secs(60));
    assert_eq!(said(&world, &web).0, UpdateState::Paused);
    world.exits.insert("ok".into(), 1);
    world.roll_back_service(&web);
    world.pass(secs(60));
    assert_eq!(said(&world, &web).0, UpdateState::RollbackPaused, "one of one slot failed");
}

#[test]
fn a_stuck_update_has_a_deadline() {
    for (label, deadline) in [(None, 600), (Some("30s"), 30)] {
        for forgetful in [false, true] {
            let (mut world, web) = web(3, UpdateConfig::default());
            world.forgetful = forgetful;
            world.update(&web, |s| {
                s.labels.extend(label.map(|text| (UPDATE_DEADLINE_LABEL.to_owned(), text.to_owned())));
                let constraints = vec!["node.labels.no == where".into()];
                s.task.placement = Some(Placement { constraints, ..Placement::default() });
            });
            world.pass(secs(deadline - 1));
            assert_eq!((status(&world, &web).state, world.running(&web).len()), (UpdateState::Updating, 2));
            world.pass(secs(1));
            let UpdateStatus { state, message, .. } = status(&world, &web);
            let stuck = world.tasks(&web).into_iter().find(|t| t.status.state == TaskState::Pending).unwrap();
            assert_eq!(
                (state, message),
                (UpdateState::Paused, format!("update paused due to task {} not running in time", stuck.id))
            );
            assert_eq!(world.running(&web).len(), 2);
        }
    }
}

#[test]
fn an_update_without_new_tasks_has_no_status() {
    let (mut world, web) = web(2, UpdateConfig::default());
    image(&mut world, &web, "new");
    world.pass(secs(60));
    world.update(&web, |s| {
        super::replicas(s, 4);
        s.labels.insert("a".into(), "b".into());
    });
    world.pass(secs(60));
    assert_eq!(world.view().service(&web).unwrap().update_status, None);
    assert_eq!(running(&world, &web, "new"), 4);
}

/// Most of a slot's failed tasks are deleted in time, but the time at which the slot was given up is kept.
#[test]
fn an_update_ends_even_if_its_tasks_keep_failing() {
    let config = UpdateConfig {
        failure_action: FailureAction::Continue,
        delay: secs(4),
        monitor: Some(secs(6)),
        ..UpdateConfig::default()
    };
    let (mut world, web) = web(3, config);
    world.update(&web, |s| {
        s.task.container.image = "bad".into();
        let delay = Some(Duration::from_millis(200));
        s.task.restart = Some(skep_model::services::task::RestartPolicy { delay, ..Default::default() });
    });
    world.pass(secs(3));
    assert_eq!(running(&world, &web, "ok"), 2);
    world.pass(secs(12));
    assert_eq!((said(&world, &web).0, running(&world, &web, "ok")), (UpdateState::Completed, 0));
}

/// Updates to `image` and stops when new tasks run that the leader has not heard of yet.
fn until_two_run(world: &mut World, web: &ServiceId, image: &str) {
    self::image(world, web, image);
    while world.running(web).iter().all(|t| t.spec.container.image != image) {
        world.lead();
        world.work();
    }
}

#[test]
fn a_task_that_was_started_first_takes_over_despite_interruptions() {
    let config = UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() };
    type Deed = fn(&mut World, &ServiceId);
    let deeds: [(&str, Deed); 2] = [
        ("another update, which fails and is paused", |world, web| image(world, web, "bad")),
        ("another update, of no image", |world, web| image(world, web, "gone")),
    ];
    for (what, deed) in deeds {
        let (mut world, web) = web(2, config);
        until_two_run(&mut world, &web, "new");
        deed(&mut world, &web);
        world.pass(secs(60));
        let slots: BTreeSet<_> = world.running(&web).iter().map(|t| t.slot).collect();
        assert_eq!((world.running(&web).len(), slots.len()), (2, 2), "{what}");
        assert_eq!(running(&world, &web, "new"), 1, "{what}: the newer one stays");
    }

    // The new task has to move to another node at once.
    let (mut world, web) = web(2, config);
    world.join("n3");
    until_two_run(&mut world, &web, "new");
    let node = world.running(&web).into_iter().find(|t| t.spec.container.image == "new").unwrap().node_id.unwrap();
    world.availability(&node.to_string(), Availability::Drain);
    world.pass(secs(60));
    let slots: BTreeSet<_> = world.running(&web).iter().map(|t| t.slot).collect();
    assert_eq!((world.running(&web).len(), slots.len(), running(&world, &web, "new")), (2, 2, 2));

    // The global service's slot takes no new task any more.
    let mut world = World::new(1);
    let agent = world.create("agent", |s| (s.mode, s.update) = (Mode::Global, Some(config)));
    world.settle();
    until_two_run(&mut world, &agent, "new");
    world.availability("n1", Availability::Pause);
    world.pass(secs(60));
    assert_eq!((world.running(&agent).len(), running(&world, &agent, "new")), (1, 1));
}

#[test]
fn an_update_that_cannot_be_rolled_back_is_paused_with_the_reason() {
    let config = UpdateConfig { parallelism: 0, failure_action: FailureAction::Rollback, ..UpdateConfig::default() };
    let (mut world, web) = web(2, config);
    world.apply(vec![overlay("net1", "back", "10.9.0.0/24")]);
    world.update(&web, |s| join(s, "net1"));
    world.pass(secs(60));
    world.update(&web, |s| (s.task.container.image, s.task.networks) = ("bad".into(), Vec::new()));
    while world
        .try_apply(Batch::new(world.now, vec![Change::RemoveNetwork { network_id: "net1".parse().unwrap() }]))
        .is_err()
    {
        world.lead();
        world.work();
    }
    world.pass(secs(60));
    let (state, _) = said(&world, &web);
    let message = status(&world, &web).message;
    assert_eq!(state, UpdateState::Paused, "{message}");
    assert!(message.ends_with("; what the previous spec needs is not there any more"), "{message}");
}

#[test]
fn one_task_of_a_slot_is_left_when_all_nodes_are_drained_during_an_update() {
    let (mut world, web) = web(2, UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() });
    until_two_run(&mut world, &web, "new");
    world.availability("n1", Availability::Drain);
    world.availability("n2", Availability::Drain);
    world.pass(secs(60));
    assert_eq!([running(&world, &web, "ok"), running(&world, &web, "new")], [1, 1]);
}

#[test]
fn an_old_task_without_a_node_does_not_keep_a_failed_new_one_from_being_restarted() {
    let config = UpdateConfig { failure_action: FailureAction::Continue, ..UpdateConfig::default() };
    let (mut world, web) = web(1, config);
    let nowhere = Placement { constraints: vec!["node.hostname==nowhere".into()], ..Placement::default() };
    world.update(&web, |spec| spec.task.placement = Some(nowhere));
    world.pass(secs(1));
    world.update(&web, |spec| {
        spec.task.placement = None;
        spec.task.container.image = "gone".into();
        spec.update = Some(UpdateConfig { order: UpdateOrder::StartFirst, ..config });
    });
    world.pass(secs(1));
    world.missing.clear();
    world.pass(secs(60));
    assert_eq!(running(&world, &web, "gone"), 1);
    assert_eq!(world.tasks(&web).iter().filter(|task| task.is_wanted()).count(), 1);
}
