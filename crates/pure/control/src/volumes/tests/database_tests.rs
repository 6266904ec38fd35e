//! Tests of when a database is made to open its backup, and of what its answer means.

use std::time::Duration;

use skep_model::data::backup::{Job, JobResult, JobState, Loader, Stage};
use skep_model::services::task::MountKind;

use super::backups::swarm_with_target;
use super::{DAY, label};
use crate::tests::World;

const MINUTE: Duration = Duration::from_mins(1);

fn with_postgres() -> World {
    let mut world = swarm_with_target(2);
    world.use_newest_format();
    world.disks.values_mut().for_each(|disk| disk.report.knows_new_jobs = true);
    world.database("db", "data", |spec| {
        label(spec, "skep.backup", "0 0 29 2 *");
        spec.task.container.image = "postgres".into();
        spec.task.container.env.push("PGDATA=/data".into());
    });
    world
}

/// Makes a backup, and returns whether a test follows.
fn is_tested_after_backup(world: &mut World) -> bool {
    world.back_up(&format!("run{}", world.now.0), "data");
    let is_tested = matches!(world.save_all(&["data"]), Job::DatabaseTest(_));
    if !is_tested {
        world.tidy("data");
    }
    is_tested
}

fn answer(world: &mut World, state: JobState) {
    world.report_job("data", state);
    if matches!(world.job("data"), Some((_, Job::Upkeep { .. }))) {
        world.tidy("data");
    }
}

#[test]
fn the_first_backup_is_tested_and_one_each_week_and_each_after_a_refusal() {
    let mut world = with_postgres();
    assert!(is_tested_after_backup(&mut world));
    world.report_job("data", JobState::Done(JobResult::Opened));
    assert!(matches!(world.job("data"), Some((_, Job::Upkeep { trial: None, .. }))), "it is fetched only once");
    world.tidy("data");
    let opened = world.history("data").database_tests.opened.unwrap().snapshot;
    assert!(!is_tested_after_backup(&mut world));

    world.pass(7 * DAY);
    assert!(is_tested_after_backup(&mut world));
    world.report_job("data", JobState::Done(JobResult::NotOpened("it has crashed".into())));
    let Some((_, Job::Upkeep { keep, .. })) = world.job("data") else { panic!("no upkeep") };
    assert!(keep.contains(&opened), "the last backup that opens stays");
    world.tidy("data");
    assert!(is_tested_after_backup(&mut world));
    answer(&mut world, JobState::Failed("the target is away".into()));
    assert!(world.history("data").database_tests.refusal.is_some(), "only a passed test ends a refusal");
}

#[test]
fn a_test_without_a_result_is_no_refusal_and_is_repeated_for_ever() {
    let mut world = with_postgres();
    assert!(is_tested_after_backup(&mut world));
    for delay in [MINUTE, 5 * MINUTE, 30 * MINUTE, DAY, DAY] {
        answer(&mut world, JobState::Failed("no memory".into()));
        assert_eq!((world.history("data").database_tests.refusal, world.job("data")), (None, None));
        world.pass(delay);
    }
    answer(&mut world, JobState::Done(JobResult::Opened));
    assert_eq!(world.history("data").database_tests.doubt, None);
}

#[test]
fn a_tests_server_has_no_network_and_no_data_of_production_and_holds_no_backup_up() {
    let mut world = with_postgres();
    assert!(is_tested_after_backup(&mut world));
    let loader = |world: &World| world.view().services().find(|it| Loader::is_service_name(&it.spec.name)).cloned();
    let task = loader(&world).unwrap().spec.task.clone();
    assert!(task.networks.is_empty() && task.container.extras.unwrap().no_network);
    assert!(task.container.mounts.iter().all(|mount| mount.kind == MountKind::Volume && mount.source.is_empty()));

    world.back_up("beside", "data");
    assert_eq!(world.run("beside").stage, Stage::Preparing);
}

#[test]
fn a_host_of_the_last_release_gets_no_test() {
    let mut world = with_postgres();
    world.disks.values_mut().for_each(|disk| disk.report.knows_new_jobs = false);
    assert!(!is_tested_after_backup(&mut world));
}
