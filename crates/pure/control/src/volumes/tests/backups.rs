//! Tests of backups: their schedules, their stages, and the maintenance of the repositories that store them.

use std::time::Duration;

use skep_model::data::backup::{
    BackupHistory, BackupRun, BackupTarget, Consistency, Job, JobResult, JobState, Protection, RecoveryKey, Retention,
    RunStatus, SWARM_STATE, Snapshot, Stage, Target, Work,
};
use skep_model::nodes::node::ManagerInfo;
use skep_model::resource::{ONLY, Resource};
use skep_model::services::service::ServiceSpec;
use skep_model::{STACK_LABEL, Timestamp};
use skep_store::{Batch, Change, Format};

use super::{DAY, SECOND, constrain, label, mount, swarm};
use crate::automation::images::{Step, backing_up};
use crate::membership;
use crate::tests::automation::images::{HOURLY, pushed};
use crate::tests::automation::set_labels;
use crate::tests::{World, node_id};

const HOUR: Duration = Duration::from_hours(1);
const MINUTE: Duration = Duration::from_mins(1);

fn key() -> RecoveryKey {
    RecoveryKey::new([7; 32])
}

fn manager() -> ManagerInfo {
    ManagerInfo { raft_id: 1, address: ([192, 168, 0, 1], 2377).into() }
}

pub(super) fn snapshot(moment: Timestamp) -> Snapshot {
    let (id, consistency) = (moment.0.to_string(), Some(Consistency::Paused));
    Snapshot { id, moment, host: String::new(), consistency, details: Default::default(), files: 1, bytes: 1 }
}

/// A swarm with a target. Its last node is the manager.
pub(super) fn swarm_with_target(nodes: usize) -> World {
    let mut world = swarm(nodes);
    world.apply(vec![Change::SetNodeManager { node_id: node_id(&format!("n{nodes}")), manager: Some(manager()) }]);
    world.set_target("/backups", None);
    world
}

fn hourly_on(node: &'static str) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        constrain(spec, &format!("node.hostname=={node}"));
        label(spec, "skep.backup", "@hourly");
        label(spec, STACK_LABEL, "shop");
    }
}

impl World {
    pub(super) fn use_newest_format(&mut self) {
        self.try_apply(Batch::new(self.now, vec![Change::Migrate]).needing(Format::NEWEST)).unwrap();
    }

    pub(super) fn set_target(&mut self, folder: &str, schedule: Option<&str>) {
        let (target, schedule) = (Target::Folder(folder.to_owned()), schedule.map(|text| text.parse().unwrap()));
        let is_schedule_off = schedule.is_none() && self.view().format() >= Format::FIFTH;
        let target = BackupTarget {
            target,
            key: key(),
            schedule,
            retention: Retention::USUAL,
            was_empty: false,
            is_schedule_off,
        };
        self.now = self.now.plus(SECOND);
        self.apply(self.view().delete::<BackupTarget>(ONLY).into_iter().collect());
        self.apply(vec![self.view().put(Resource::new(ONLY, target))]);
        self.settle();
    }

    pub(super) fn request(&mut self, run: &str, work: Work) {
        self.now = self.now.plus(SECOND);
        self.apply(vec![self.view().put(Resource::new(run, BackupRun::new(work, true)))]);
        self.settle();
    }

    pub(super) fn back_up(&mut self, run: &str, volume: &str) {
        self.request(run, Work::Backup([volume.to_owned()].into()));
    }

    pub(super) fn run(&self, name: &str) -> RunStatus {
        self.view().get::<BackupRun>(name).unwrap().status.clone()
    }

    pub(super) fn history(&self, name: &str) -> BackupHistory {
        self.view().get::<BackupHistory>(name).unwrap().spec.clone()
    }

    /// The stage and the job that some host is told for a volume.
    pub(super) fn job(&self, volume: &str) -> Option<(Stage, Job)> {
        let mut orders = self.disks.values().flat_map(|disk| disk.runs.values());
        orders.find_map(|order| Some((order.stage, order.jobs.get(volume)?.job.clone())))
    }

    pub(super) fn report_job(&mut self, volume: &str, state: JobState) {
        let mut disks = self.disks.values_mut();
        let with_job = disks.find_map(|disk| {
            let run = disk.runs.iter().find(|(_, order)| order.jobs.contains_key(volume))?.0.clone();
            Some(disk.report.jobs.entry(run).or_default())
        });
        with_job.unwrap().insert(volume.to_owned(), state);
        self.settle();
    }

    pub(super) fn save(&mut self, volume: &str) {
        let mut snapshot = snapshot(self.now);
        if let Some((_, Job::Save { details, .. } | Job::SaveState { details })) = self.job(volume) {
            snapshot.details = details;
        }
        let result = JobResult::Saved { snapshot, added_bytes: 1, pause: None };
        self.report_job(volume, JobState::Done(result));
    }

    /// Lets the backup of these volumes and of the state succeed, and returns the upkeep of the first.
    pub(super) fn save_all(&mut self, volumes: &[&str]) -> Job {
        volumes.iter().chain([&SWARM_STATE]).for_each(|volume| self.save(volume));
        self.tidy(SWARM_STATE);
        self.job(volumes[0]).unwrap().1
    }

    pub(super) fn tidy(&mut self, volume: &str) {
        self.report_job(volume, JobState::Done(JobResult::Tidied { kept: 1, removed: 0, is_append_only: false }));
    }

    pub(super) fn pass_to_next_hour(&mut self) {
        let into_hour = Duration::from_secs(self.now.since(Timestamp::ZERO).as_secs() % 3600);
        self.pass(HOUR - into_hour);
    }
}

#[test]
fn the_hosts_of_a_stack_freeze_when_all_are_prepared_and_thaw_when_all_are_frozen() {
    let mut world = swarm_with_target(3);
    world.database("db", "data", hourly_on("n1"));
    world.database("files", "uploads", hourly_on("n2"));
    assert_eq!(world.job("data"), None);
    world.pass_to_next_hour();
    let stage = |world: &World| world.job("uploads").unwrap().0;
    let Some((_, Job::Save { details, .. })) = world.job("data") else { panic!("no backup") };
    assert_eq!(details.stack_volumes, ["data", "uploads"]);
    world.report_job("data", JobState::Prepared);
    assert_eq!(stage(&world), Stage::Preparing);
    world.report_job("uploads", JobState::Prepared);
    world.report_job("data", JobState::Frozen);
    assert_eq!(stage(&world), Stage::Freezing(world.now));
    world.report_job("uploads", JobState::Frozen);
    assert_eq!(stage(&world), Stage::Thawing(world.now));
}

#[test]
fn a_host_that_dies_in_the_freeze_holds_up_no_other() {
    let mut world = swarm_with_target(3);
    world.database("db", "data", hourly_on("n1"));
    world.database("files", "uploads", hourly_on("n2"));
    world.pass_to_next_hour();
    world.report_job("data", JobState::Prepared);
    world.report_job("uploads", JobState::Prepared);
    world.report_job("uploads", JobState::Frozen);
    world.kill("n1");
    world.settle();
    assert_eq!(world.job("uploads").unwrap().0, Stage::Thawing(world.now));
    assert_eq!(world.history("data").failure.unwrap().reason, "n1 went down");
}

#[test]
fn a_volume_is_backed_up_with_the_others_of_its_task_in_one_freeze() {
    let mut world = swarm_with_target(2);
    world.database("db", "data", |spec| mount(spec, "wal"));
    world.back_up("run", "data");
    assert_eq!(Vec::from_iter(world.run("run").parts.into_keys()), [SWARM_STATE, "data", "wal"]);
    assert!(matches!(world.job("wal"), Some((_, Job::Save { details, .. })) if details.companions == ["data"]));
    world.report_job("data", JobState::Prepared);
    world.report_job("wal", JobState::Prepared);
    assert_eq!(world.run("run").stage, Stage::Thawing(world.now));
}

#[test]
fn a_host_gets_only_the_passwords_of_its_jobs_and_only_while_they_last() {
    let mut world = swarm_with_target(3);
    world.database("db", "data", hourly_on("n1"));
    world.back_up("run", "data");
    let passwords = Vec::from_iter(world.disk("n1").runs["run"].jobs.values().map(|job| job.password.clone()));
    assert_eq!(passwords, [key().restic_password("data")]);
    assert!(world.disk("n2").runs.is_empty());
    world.save_all(&["data"]);
    world.tidy("data");
    assert!(world.disks.values().all(|disk| disk.runs.is_empty()));
}

#[test]
fn due_times_that_pass_during_a_run_get_one_run_after_it() {
    let mut world = swarm_with_target(2);
    world.forgetful = true;
    world.database("db", "data", hourly_on("n1"));
    world.pass_to_next_hour();
    world.report_job("data", JobState::Prepared);
    world.report_job(SWARM_STATE, JobState::Working(Default::default()));
    world.pass(5 * HOUR + MINUTE);
    assert_eq!(world.view().all::<BackupRun>().count(), 1);
    world.save_all(&["data"]);
    world.tidy("data");
    world.save_all(&["data"]);
    world.tidy("data");
    assert_eq!(world.view().all::<BackupRun>().count(), 0);
}

#[test]
fn a_failed_backup_removes_nothing_and_is_tried_again_when_its_home_is_back() {
    let mut world = swarm_with_target(2);
    world.database("db", "data", hourly_on("n1"));
    world.kill("n1");
    world.pass_to_next_hour();
    world.pass(10 * MINUTE);
    let failure = world.history("data").failure.unwrap();
    assert_eq!((failure.reason.as_str(), failure.attempts), ("n1, which has the volume data, is down", 1));
    world.come_up("n1");
    world.settle();
    world.report_job("data", JobState::Failed("no space left on device".into()));
    assert_eq!(world.history("data").failure.unwrap().reason, "n1: no space left on device");
    assert_eq!(world.job("data"), None);
}

#[test]
fn a_failed_backup_names_a_removed_home_and_is_not_shown_once_the_volume_is_forgotten() {
    let mut world = swarm_with_target(2);
    world.database("db", "data", hourly_on("n1"));
    world.kill("n1");
    world.apply(vec![Change::RemoveNode { node_id: node_id("n1") }]);
    world.pass_to_next_hour();
    world.pass(10 * MINUTE);
    let reason = world.history("data").failure.unwrap().reason;
    assert!(reason.starts_with("the node that had the volume data was removed; `skep volume"), "{reason}");
    world.command("data", |record| record.status.forget());
    world.settle();
    assert!(
        world.view().all::<BackupHistory>().all(|history| history.name != "data" || history.spec.failure.is_none())
    );
}

#[test]
fn a_short_outage_ends_no_backup_but_a_restarted_daemon_does() {
    let mut world = swarm_with_target(2);
    world.database("db", "data", hourly_on("n1"));
    world.back_up("run", "data");
    world.report_job("data", JobState::Working(Default::default()));
    world.cut_off("n1");
    world.pass(5 * SECOND);
    world.come_up("n1");
    world.settle();
    assert!(world.run("run").failures.is_empty() && !world.disk("n1").runs["run"].jobs["data"].may_begin);
    world.disk("n1").report.jobs.clear();
    world.settle();
    assert_eq!(world.run("run").failures["data"], "the daemon of n1 was restarted");
}

#[test]
fn a_restore_is_tried_after_the_first_backup_after_a_failed_test_and_after_a_week() {
    let mut world = swarm_with_target(2);
    world.database("db", "data", |spec| label(spec, "skep.backup.keep", "last=2"));
    let mut runs = 0;
    let mut next_trial = |world: &mut World| {
        runs += 1;
        world.back_up(&format!("run{runs}"), "data");
        let Job::Upkeep { trial, keep, retention, .. } = world.save_all(&["data"]) else { panic!("no upkeep") };
        assert_eq!(retention.to_string(), "last=2");
        assert!(keep.contains(&world.history("data").last_good.unwrap().id));
        trial
    };
    assert!(next_trial(&mut world).is_some());
    world.tidy("data");
    assert!(next_trial(&mut world).is_none());
    world.report_job("data", JobState::Failed("a pack is damaged".into()));
    assert!(next_trial(&mut world).is_some());
    world.tidy("data");
    assert_eq!(world.history("data").upkeep_failure, None);
    world.pass(7 * DAY);
    assert!(next_trial(&mut world).is_some());
}

#[test]
fn an_interrupted_upkeep_is_repeated_until_a_dead_jobs_lock_has_expired_and_only_then_fails() {
    let mut world = swarm_with_target(2);
    world.use_newest_format();
    world.database("db", "data", |_| {});
    world.back_up("run", "data");
    world.save_all(&["data"]);
    world.report_job("data", JobState::Working(Default::default()));
    world.disk("n1").report.jobs.clear();
    world.settle();
    for minutes in [1, 5, 30] {
        assert_eq!(world.job("data"), None);
        assert!(world.history("data").upkeep_failure.unwrap().retry_at.is_some());
        world.pass(minutes * MINUTE);
        world.report_job("data", JobState::Done(JobResult::Postponed("it is locked".into())));
    }
    assert_eq!(world.history("data").upkeep_failure.unwrap().retry_at, None);
    world.pass(HOUR);
    assert_eq!(world.job("data"), None);
}

#[test]
fn a_first_backup_waits_for_no_due_time_unless_the_target_has_the_backups_of_another_swarm() {
    for was_empty in [true, false] {
        let mut world = swarm_with_target(2);
        world.use_newest_format();
        world.database("db", "data", |_| {});
        let stored = world.view().get::<BackupTarget>(ONLY).unwrap().spec.clone();
        let target = BackupTarget { schedule: Some("@yearly".parse().unwrap()), was_empty, ..stored };
        world.apply(vec![world.view().put(Resource::new(ONLY, target))]);
        world.settle();
        assert_eq!(world.job("data"), None, "the owner has time to leave it out");
        world.pass(MINUTE / 2);
        assert_eq!(world.job("data").is_some(), was_empty);
    }
}

#[test]
fn one_consent_gives_up_either_a_dumps_size_or_broken_snapshots() {
    let mut world = swarm_with_target(2);
    world.try_apply(Batch::new(world.now, vec![Change::Migrate]).needing(Format::FOURTH)).unwrap();
    world.database("db", "data", |_| {});
    let lose_a_pack = |world: &mut World| world.report_job("data", JobState::Failed("a pack is missing".into()));
    let gives_up_broken = |world: &mut World, name: &str| {
        let run = BackupRun { accepts_smaller: true, ..BackupRun::new(Work::Backup(["data".to_owned()].into()), true) };
        world.apply(vec![world.view().put(Resource::new(name, run))]);
        world.settle();
        matches!(world.save_all(&["data"]), Job::Upkeep { gives_up_broken: true, .. })
    };
    world.back_up("first", "data");
    world.save_all(&["data"]);
    lose_a_pack(&mut world);
    world.back_up("second", "data");
    world.report_job("data", JobState::Failed("the dump has shrunk".into()));
    world.save(SWARM_STATE);
    world.tidy(SWARM_STATE);

    assert!(!gives_up_broken(&mut world, "size"));
    lose_a_pack(&mut world);
    assert!(gives_up_broken(&mut world, "snapshots"));
}

#[test]
fn a_retention_outlasts_its_service() {
    let mut world = swarm_with_target(2);
    let db = world.database("db", "data", |spec| label(spec, "skep.backup.keep", "daily=365"));
    world.remove(&db);
    world.back_up("run", "data");
    assert!(matches!(world.save_all(&["data"]), Job::Upkeep { retention: Retention { daily: 365, .. }, .. }));
}

#[test]
fn no_snapshot_is_removed_while_the_backups_of_a_group_member_fail() {
    let mut world = swarm_with_target(2);
    world.database("db", "data", |spec| mount(spec, "wal"));
    world.back_up("run", "data");
    world.report_job("wal", JobState::Failed("a file cannot be read".into()));
    assert!(matches!(world.save_all(&["data"]), Job::Upkeep { retention: Retention::EVERYTHING, .. }));
}

#[test]
fn the_longest_retention_of_a_volumes_services_counts() {
    let mut world = swarm_with_target(2);
    world.database("db", "data", |spec| label(spec, "skep.backup.keep", "last=9,monthly=120"));
    world.database("other", "data", |spec| {
        label(spec, "skep.backup", "@daily");
        label(spec, "skep.backup.keep", "last=1,daily=3");
    });
    world.back_up("run", "data");
    let Job::Upkeep { retention, .. } = world.save_all(&["data"]) else { panic!("no upkeep") };
    assert_eq!(retention.to_string(), "last=9,daily=3,monthly=120");
}

#[test]
fn a_snapshot_has_its_volumes_policy() {
    let mut world = swarm_with_target(2);
    world.database("db", "data", |spec| {
        label(spec, "skep.backup", "@daily");
        label(spec, "skep.backup.keep", "daily=365");
    });
    world.back_up("run", "data");
    world.save("data");
    let policy = Protection::from_labels(&world.history("data").last_good.unwrap().details.labels);
    assert_eq!((policy.schedule, policy.retention), ("@daily".parse().ok(), "daily=365".parse().ok()));
}

#[test]
fn a_run_fails_when_its_target_is_replaced_and_does_not_count_against_the_new_one() {
    let mut world = swarm_with_target(2);
    world.database("db", "data", |_| {});
    world.back_up("run", "data");
    world.set_target("/elsewhere", None);
    assert_eq!(world.run("run").failures["data"], "the backup target was replaced or removed meanwhile");
    let history = world.view().backup_history(skep_model::data::backup::TargetSlot::First, "data");
    assert!(history.is_none_or(|history| history.failure.is_none()));
}

#[test]
fn the_targets_schedule_counts_for_the_state_and_for_volumes_that_are_not_off() {
    let mut world = swarm_with_target(2);
    world.database("db", "data", |_| {});
    world.database("cache", "cache", |spec| label(spec, "skep.backup", "off"));
    world.set_target("/backups", Some("@hourly"));
    world.pass_to_next_hour();
    assert_eq!(world.job("cache"), None);
    world.save_all(&["data"]);
    assert_eq!(world.history("data").overdue_at(), Some(world.now.plus(2 * HOUR)));
    world.tidy("data");
    world.set_target("/elsewhere", Some("@hourly"));
    assert_eq!(world.history("data").last_good, None);
}

#[test]
fn a_backup_waits_for_a_move_and_then_runs_on_the_new_home() {
    let mut world = swarm_with_target(2);
    world.database("db", "data", |_| {});
    let target = if world.home("data") == "n1" { "n2" } else { "n1" };
    world.command("data", |volume| volume.spec.move_to = Some(node_id(target)));
    world.back_up("run", "data");
    assert_eq!(world.run("run").stage, Stage::Waiting);
    world.copy();
    world.copy();
    assert_eq!(world.run("run").parts["data"].node, node_id(target));
}

#[test]
fn a_swarm_that_is_restored_drops_the_runs_of_its_backup() {
    let mut world = swarm_with_target(2);
    world.database("db", "data", |_| {});
    world.back_up("run", "data");
    world.apply(membership::alone(world.view(), &node_id("n2"), manager(), world.now));
    assert_eq!(world.view().all::<BackupRun>().count(), 0);
}

#[test]
fn a_newer_image_is_installed_only_after_a_good_backup() {
    let mut world = swarm_with_target(2);
    let id = world.database("db", "data", |spec| {
        spec.task.container.image = pushed(10);
        set_labels(spec, HOURLY);
    });
    world.follow_registry(&id, 10);
    for (run, running) in [("bad", 10), ("good", 20)] {
        world.pass_to_next_hour();
        assert_eq!(world.follow_registry(&id, 20), Step::BackUp(["data".to_owned()].into()));
        world.back_up(run, "data");
        world.apply(vec![backing_up(world.view(), world.view().service(&id).unwrap(), run.to_owned(), world.now)]);
        assert_eq!((world.follow_registry(&id, 20), world.serving_images(&id)), (Step::Wait(None), pushed(10)));
        match run {
            "good" => world.save("data"),
            _ => world.report_job("data", JobState::Failed("the target is full".into())),
        }
        if world.job(SWARM_STATE).is_some() {
            world.save(SWARM_STATE);
            world.tidy(SWARM_STATE);
        }
        world.follow_registry(&id, 20);
        world.pass(MINUTE);
        assert_eq!(world.serving_images(&id), pushed(running));
    }
}

#[test]
fn a_requested_backup_saves_the_state_of_its_own_time() {
    let mut world = swarm_with_target(2);
    world.database("db", "data", |_| {});
    world.back_up("earlier", SWARM_STATE);
    world.back_up("run", "data");
    world.save(SWARM_STATE);
    assert!(world.run("run").parts.contains_key(SWARM_STATE));
}

#[test]
fn the_state_is_not_saved_without_a_volume_whose_stack_has_a_new_release() {
    let mut world = swarm_with_target(2);
    world.try_apply(Batch::new(world.now, vec![Change::Migrate]).needing(Format::FOURTH)).unwrap();
    world.database("db", "data", |spec| label(spec, STACK_LABEL, "shop"));
    let web = world.create("web", |spec| label(spec, STACK_LABEL, "shop"));
    let other = world.create("blog", |spec| label(spec, STACK_LABEL, "blog"));
    world.back_up("first", "data");
    world.save_all(&["data"]);
    world.tidy("data");
    let mut runs = 0;
    let mut takes_data_along = |world: &mut World| {
        runs += 1;
        world.back_up(&format!("state{runs}"), SWARM_STATE);
        let is_saved = world.job("data").is_some();
        let names: &[&str] = if is_saved { &["data", SWARM_STATE] } else { &[SWARM_STATE] };
        names.iter().for_each(|name| world.save(name));
        names.iter().for_each(|name| world.tidy(name));
        is_saved
    };
    world.update(&other, |spec| spec.task.container.image = "blog:2".into());
    world.update(&web, |spec| crate::tests::replicas(spec, 2));
    assert!(!takes_data_along(&mut world));
    world.update(&web, |spec| spec.task.container.image = "web:2".into());
    assert!(takes_data_along(&mut world));
    assert!(!takes_data_along(&mut world));
    let migration = world.create("migrate", |spec| label(spec, STACK_LABEL, "shop"));
    assert!(!takes_data_along(&mut world), "it has the image of db, and still runs");
    world.exit(&world.running(&migration)[0].id, 0);
    assert!(takes_data_along(&mut world));
}
