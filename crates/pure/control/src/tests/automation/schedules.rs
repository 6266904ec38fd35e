//! Tests of scheduled services: overlapping runs, deadlines, timeouts and changes of leader.

use skep_model::admin::settings::{OTHER_TOOLS, Settings};
use skep_model::deploys::automation::cron::Run;
use skep_model::deploys::automation::cron::RunState::{self, Failed, Missed, Replaced, Running, Skipped, Succeeded};
use skep_model::resource::{ONLY, Resource};
use skep_model::services::service::Mode;
use skep_model::services::task::Task;

use super::*;

fn minutely(labels: &str, edit: impl FnOnce(&mut ServiceSpec)) -> (World, ServiceId) {
    let mut world = swarm(2);
    let id = world.automate("job", &format!("skep.cron=* * * * *; {labels}"), edit);
    assert_eq!(world.tasks(&id), [], "creating it does not run it");
    (world, id)
}

fn runs(world: &World, id: &ServiceId) -> Vec<Run> {
    world.record_of(id).timetable.unwrap().runs
}

fn states(world: &World, id: &ServiceId) -> Vec<RunState> {
    runs(world, id).iter().map(|run| run.state).collect()
}

fn complete(world: &mut World, id: &ServiceId) {
    let is_running = |task: &Task| world.hosts.values().any(|host| host.running.contains(&task.id));
    for task in Vec::from_iter(world.tasks(id).into_iter().filter(is_running)) {
        world.exit(&task.id, 0);
    }
    world.settle();
}

#[test]
fn a_run_that_is_longer_than_its_period_skips_delays_or_yields_to_the_next() {
    let cases = [("skip", [Succeeded, Skipped]), ("wait", [Succeeded, Running]), ("replace", [Replaced, Succeeded])];
    for (overlap, expected) in cases {
        let (mut world, id) = minutely(&format!("skep.cron.overlap={overlap}"), |_| ());
        world.pass(150 * SECOND);
        assert_eq!(world.containers(), 1, "{overlap}");
        complete(&mut world, &id);
        assert_eq!(states(&world, &id), expected, "{overlap}");
    }
}

#[test]
fn a_new_leader_skips_no_due_time_before_the_last_runs_host_could_report() {
    for (report_after, expected) in [(2, Running), (16, Skipped)] {
        let (mut world, id) = minutely("", |_| ());
        world.pass(70 * SECOND);
        world.now = world.now.plus(HOUR);
        world.steady_since = world.now;
        world.pass(report_after * SECOND);
        complete(&mut world, &id);
        assert_eq!(states(&world, &id), [Succeeded, expected]);
    }
}

#[test]
fn a_run_that_cannot_start_by_its_deadline_is_missed() {
    let (mut world, id) = minutely("skep.cron.overlap=wait; skep.cron.deadline=10s", |_| ());
    world.now = world.now.plus(HOUR + 30 * SECOND);
    world.pass(105 * SECOND);
    assert_eq!(states(&world, &id), [Missed, Running, Missed]);
}

#[test]
fn a_run_is_stopped_at_its_timeout_even_if_it_has_no_node() {
    for constraints in [vec![], vec!["node.hostname==nowhere".to_owned()]] {
        let (mut world, id) = minutely("skep.cron.timeout=20s", |spec| {
            spec.task.placement.get_or_insert_default().constraints = constraints
        });
        world.pass(79 * SECOND);
        assert_eq!(states(&world, &id), [Running]);
        world.pass(11 * SECOND);
        assert_eq!((states(&world, &id), world.containers()), (vec![Failed], 0));
        assert!(world.last_note(&id).contains("timeout"));
    }
}

#[test]
fn a_requested_run_waits_for_the_last_one() {
    let (mut world, id) = minutely("skep.cron=off", |_| ());
    (0..3).for_each(|_| world.ask_admission(&Intent::RunNow { reference: "job".into() }));
    assert_eq!(states(&world, &id), [Running]);
    (0..2).for_each(|_| complete(&mut world, &id));
    world.pass(HOUR);
    assert_eq!(states(&world, &id), [Succeeded, Succeeded]);
}

#[test]
fn each_run_has_all_attempts_of_the_restart_policy_and_none_without_a_limit() {
    for max_attempts in [0, 1] {
        let (mut world, id) = minutely("", |spec| {
            spec.task.container.image = "crash".into();
            spec.task.restart.get_or_insert_default().max_attempts = max_attempts;
        });
        world.pass(150 * SECOND);
        assert_eq!(states(&world, &id), [Failed, Failed]);
        assert_eq!(runs(&world, &id)[1].exit_code, Some(1));
        assert_eq!(world.tasks(&id).len() as u64, 2 * (1 + max_attempts));
    }
}

#[test]
fn an_update_neither_stops_a_run_nor_starts_one() {
    for mode in [Mode::Replicated { replicas: 1 }, Mode::ReplicatedJob { max_concurrent: 1, total_completions: 1 }] {
        let (mut world, id) = minutely("", |spec| spec.mode = mode);
        world.pass(MINUTE);
        world.release(&id, "two");
        assert_eq!(world.serving_images(&id), "ok");
        complete(&mut world, &id);
        world.release(&id, "three");
        assert_eq!((states(&world, &id), world.containers()), (vec![Succeeded], 0));
        world.pass(MINUTE);
        assert_eq!(world.serving_images(&id), "three");
    }
}

#[test]
fn a_run_whose_node_dies_goes_on_elsewhere() {
    let (mut world, id) = minutely("", |_| ());
    world.pass(MINUTE);
    world.kill(world.tasks(&id)[0].node_id.clone().unwrap().as_str());
    world.settle();
    complete(&mut world, &id);
    assert_eq!(states(&world, &id), [Succeeded]);
}

#[test]
fn a_node_that_dies_in_a_global_run_does_not_block_the_later_runs() {
    let (mut world, id) = minutely("", |spec| spec.mode = Mode::Global);
    world.pass(MINUTE);
    world.kill("n2");
    complete(&mut world, &id);
    world.pass(MINUTE);
    complete(&mut world, &id);
    assert_eq!(states(&world, &id), [Failed, Succeeded]);
}

#[test]
fn the_label_turns_a_service_into_a_job_and_its_removal_turns_it_back() {
    let mut world = swarm(2);
    let id = world.automate("job", "", |spec| replicas(spec, 2));
    for _ in 0..2 {
        world.amend(&id, |spec| set_labels(spec, "skep.cron=* * * * *; skep.cron.tasks=3"));
        world.pass(10 * SECOND);
        assert_eq!(world.containers(), 0);
        world.pass(MINUTE);
        assert_eq!(world.containers(), 3);
        world.amend(&id, |spec| spec.labels.clear());
        world.pass(10 * SECOND);
        assert_eq!((world.running(&id).len(), world.containers()), (2, 2));
    }
}

#[test]
fn the_labels_of_swarm_cronjob_count_once_the_setting_is_on() {
    let mut world = swarm(1);
    let labels = "swarm.cronjob.enable=true; swarm.cronjob.schedule=0 * * * * *; swarm.cronjob.skip-running=true";
    let id = world.automate("job", labels, |spec| replicas(spec, 0));
    world.pass(2 * MINUTE);
    assert_eq!(world.containers(), 0);
    let mut settings = Settings::default();
    settings.set(OTHER_TOOLS.key, Some("true".into())).unwrap();
    world.apply(vec![world.view().put(Resource::new(ONLY, settings))]);
    world.pass(2 * MINUTE);
    assert_eq!((states(&world, &id), world.containers()), (vec![Running, Skipped], 1));
}

#[test]
fn a_clock_that_was_behind_repeats_no_run() {
    let mut world = swarm(1);
    world.set_clock(world.now.plus(240 * HOUR));
    let id = world.automate("job", "skep.cron=@hourly", |spec| spec.task.container.image = "done".into());
    world.pass(HOUR + MINUTE);
    let right = world.now;
    world.set_clock(right.minus(200 * HOUR));
    world.set_clock(right);
    assert_eq!(states(&world, &id), [Succeeded]);
    world.pass(HOUR);
    assert_eq!(states(&world, &id), [Succeeded, Succeeded]);
}

#[test]
fn a_clock_that_was_behind_repeats_no_command() {
    use crate::automation::commands::{Step, next};
    let mut world = swarm(1);
    let mut settings = Settings::default();
    settings.set(OTHER_TOOLS.key, Some("true".into())).unwrap();
    world.apply(vec![world.view().put(Resource::new(ONLY, settings))]);
    let labels = "ofelia.enabled=true; ofelia.job-exec.a.schedule=@hourly; ofelia.job-exec.a.command=env";
    let id = world.automate("app", labels, |_| ());
    let begun = world.now.plus(240 * HOUR);
    let due = begun.plus(HOUR);
    let mut starts = Vec::new();
    for shown in [begun, due, due.minus(200 * HOUR), due.plus(MINUTE), due.plus(HOUR)] {
        world.set_clock(shown);
        loop {
            match next(world.view(), world.view().service(&id).unwrap(), &|_| false, shown) {
                Step::Wait(_) => break,
                Step::Write(change) => world.apply(vec![change]),
                Step::Start { change, .. } => {
                    starts.push(shown);
                    world.apply(vec![change]);
                }
            }
        }
    }
    assert_eq!(starts, [due, due.plus(HOUR)]);
}
