//! Tests that restarts and updates recover after a clock in the swarm has been wrong for a while.

use super::*;

const HALF_A_YEAR: Duration = Duration::from_hours(182 * 24);
const MINUTE: Duration = Duration::from_mins(1);

impl World {
    /// Sets all clocks, and lets the swarm settle.
    pub(crate) fn set_clock(&mut self, shows: Timestamp) {
        (self.now, self.steady_since) = (shows, shows);
        self.dirty.mark_all();
        self.settle();
    }

    fn end_task_of(&mut self, service: &ServiceId, code: i64) {
        let task = self.running(service)[0].id.clone();
        self.exit(&task, code);
        self.settle();
    }
}

#[test]
fn a_restart_delay_under_a_clock_that_was_ahead_is_over() {
    let mut world = World::new(1);
    let right = world.now;
    let web = world.create("web", |_| {});
    world.set_clock(right.plus(HALF_A_YEAR));
    world.end_task_of(&web, 1);
    assert_eq!(world.containers(), 0);
    world.set_clock(right.plus(MINUTE));
    assert_eq!(world.containers(), 1);
}

#[test]
fn a_failure_that_is_dated_in_the_future_is_not_the_last_word_of_its_slot() {
    use skep_model::services::task::{RestartCondition, RestartPolicy};
    let mut world = World::new(1);
    let right = world.now;
    world.set_clock(right.plus(HALF_A_YEAR));
    let policy = RestartPolicy { condition: RestartCondition::OnFailure, ..RestartPolicy::default() };
    let chore = world.create("chore", |spec| spec.task.restart = Some(policy));
    world.set_clock(right.plus(HALF_A_YEAR));
    world.set_clock(right.plus(MINUTE));
    world.end_task_of(&chore, 1);
    world.pass(MINUTE);
    world.end_task_of(&chore, 0);
    world.pass(MINUTE);
    assert_eq!(Vec::from_iter(world.tasks(&chore).iter().map(|task| task.status.state)), [TaskState::Complete]);
}

#[test]
fn a_worker_whose_clock_is_ahead_does_not_shorten_the_delay_of_an_update() {
    use skep_model::services::service::UpdateConfig;
    use skep_model::services::task::TaskStatus;
    use skep_model::worker::assignment::TaskReport;
    let mut world = World::new(1);
    let web = world.create("web", |spec| {
        replicas(spec, 2);
        spec.update = Some(UpdateConfig { parallelism: 1, delay: MINUTE, ..UpdateConfig::default() });
    });
    world.settle();
    world.update(&web, |spec| spec.task.container.image = "new".into());
    world.settle();
    let updated = |world: &World| {
        Vec::from_iter(world.running(&web).into_iter().filter(|task| task.spec.container.image == "new"))
    };
    let first = updated(&world).remove(0);
    let status = TaskStatus { at: world.now.plus(HALF_A_YEAR), ..first.status };
    world.apply(vec![Change::SetTaskStatus(vec![TaskReport { task_id: first.id, status }])]);
    world.dirty.mark_all();
    world.settle();
    assert_eq!(updated(&world).len(), 1);
    world.pass(MINUTE * 2);
    assert_eq!(updated(&world).len(), 2);
}

#[test]
fn an_update_that_began_under_a_clock_that_was_ahead_completes() {
    let mut world = World::new(1);
    let right = world.now;
    let web = world.create("web", |spec| replicas(spec, 2));
    world.set_clock(right.plus(HALF_A_YEAR));
    world.update(&web, |spec| spec.task.container.image = "new".into());
    world.settle();
    world.set_clock(right.plus(MINUTE));
    world.pass(MINUTE);
    let status = world.view().service(&web).unwrap().update_status.clone();
    assert_eq!((status.map(|status| status.state), world.containers()), (Some(UpdateState::Completed), 2));
}

#[test]
fn a_clock_that_is_ahead_gives_up_no_task_of_a_node_that_is_down() {
    let mut world = World::new(2);
    let web = world.create("web", |spec| replicas(spec, 2));
    world.settle();
    world.kill("n1");
    world.settle();
    let orphans =
        |world: &World| world.tasks(&web).iter().filter(|task| task.status.state == TaskState::Orphaned).count();
    world.set_clock(world.now.plus(HALF_A_YEAR));
    assert_eq!(orphans(&world), 0);
    world.pass(skep_model::clock::DOUBT);
    assert_eq!(orphans(&world), 1);
}
