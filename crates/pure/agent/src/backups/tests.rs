//! Tests of a host's backup jobs, above all of when containers are frozen and thawed.

use skep_model::data::backup::{Credential, Details, Job, JobOrder, Method, Snapshot, Stage, Target};
use skep_model::data::volume::Marker;
use skep_model::{Labels, VolumeId};

use super::*;

const RUN: &str = "run";
const SECOND: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(70);

fn moment() -> Timestamp {
    Timestamp::from_secs(1_000)
}

fn marker() -> Marker {
    Marker { id: VolumeId::from_bits(1), epoch: 1 }
}

fn save(method: Method) -> Job {
    Job::Save {
        marker: marker(),
        is_plain: false,
        method,
        details: Details::default(),
        commands: [].into(),
        dump_bytes: None,
        had_files: false,
    }
}

fn paused(seconds: u32) -> Job {
    save(Method::Paused { max_pause: SECOND * seconds })
}

fn restore() -> Job {
    Job::Restore {
        from: "db".into(),
        snapshot: "4f".into(),
        marker: marker(),
        labels: Labels::new(),
        folder: None,
        spares_folder: false,
        load: None,
        private_files: None,
    }
}

fn saved(pause: Option<Duration>) -> JobResult {
    let snapshot = Snapshot {
        id: "4f".into(),
        moment: moment(),
        host: "a".into(),
        consistency: None,
        details: Details::default(),
        files: 1,
        bytes: 2,
    };
    JobResult::Saved { snapshot, added_bytes: 3, pause }
}

fn capture(volume: &str) -> Step {
    Step::Capture { volume: volume.into(), moment: moment() }
}

fn release(volume: &str) -> Step {
    Step::Release { volume: volume.into(), moment: moment() }
}

struct Host {
    jobs: Jobs,
    orders: Orders,
    now: Duration,
}

impl Host {
    fn new(jobs: impl IntoIterator<Item = (&'static str, Job)>) -> Self {
        let ordered = |job| JobOrder { job, password: Credential::new("password"), may_begin: true };
        let jobs = jobs.into_iter().map(|(volume, job)| (volume.to_owned(), ordered(job))).collect();
        let order =
            RunOrder { target: Target::Folder("/backups".into()), is_local: false, stage: Stage::Preparing, jobs };
        Self { jobs: Jobs::default(), orders: [(RUN.to_owned(), order)].into(), now: Duration::ZERO }
    }

    /// Returns a host in the stage `Freezing` that has frozen the writers of `db` and `wal`, and has captured `db`.
    fn frozen() -> Self {
        let mut host = Self::new([("db", paused(60)), ("files", save(Method::Live)), ("wal", paused(30))]);
        assert_eq!(host.steps(), [Step::Begin("db".into()), Step::Begin("wal".into())]);
        assert_eq!(host.note(Event::Prepared("db".into())), []);
        assert_eq!(host.note(Event::Prepared("wal".into())), []);
        assert!(host.jobs.states()[RUN].values().all(|state| *state == JobState::Prepared));
        let freeze = Step::Freeze { volumes: vec!["db".into(), "wal".into()], max_pause: SECOND * 30 };
        assert_eq!(host.enter(Stage::Freezing(moment())), [freeze]);
        assert_eq!(host.state("db"), JobState::Prepared, "other hosts thaw as soon as all report Frozen");
        assert_eq!(host.note(Event::Frozen(Ok(()))), [capture("db"), capture("wal")]);
        assert_eq!(host.state("db"), JobState::Frozen);
        assert_eq!(host.note(Event::Captured("db".into())), []);
        host
    }

    fn order(&mut self) -> &mut RunOrder {
        self.orders.get_mut(RUN).unwrap()
    }

    fn steps(&mut self) -> Vec<Step> {
        std::iter::from_fn(|| self.jobs.next_step(&self.orders, self.now)).map(|(_, step)| step).collect()
    }

    fn note(&mut self, event: Event) -> Vec<Step> {
        self.jobs.note(RUN, event, self.now);
        self.steps()
    }

    fn enter(&mut self, stage: Stage) -> Vec<Step> {
        self.order().stage = stage;
        self.steps()
    }

    fn state(&self, volume: &str) -> JobState {
        self.jobs.states()[RUN][volume].clone()
    }

    fn failure(&self, volume: &str) -> String {
        match self.state(volume) {
            JobState::Failed(reason) => reason,
            other => panic!("{volume} is {other:?}"),
        }
    }
}

fn thaw_and_cancel_both() -> [Step; 3] {
    [Step::Thaw, Step::Cancel("db".into()), Step::Cancel("wal".into())]
}

#[test]
fn a_host_thaws_when_all_hosts_are_frozen_and_its_own_volumes_are_captured() {
    let mut waits_for_others = Host::frozen();
    assert_eq!(waits_for_others.note(Event::Captured("wal".into())), []);
    assert_eq!(waits_for_others.enter(Stage::Thawing(moment())), [Step::Thaw]);

    let mut host = Host::frozen();
    assert_eq!(host.enter(Stage::Thawing(moment())), []);
    assert_eq!(host.note(Event::Captured("wal".into())), [Step::Thaw]);
    let steps = host.note(Event::Thawed(Ok(PAUSE)));
    assert_eq!(steps, [Step::Store("db".into()), release("files"), Step::Store("wal".into())]);
    host.note(Event::Ended("db".into(), Ok(saved(None))));
    host.note(Event::Ended("files".into(), Ok(saved(None))));
    assert_eq!(
        (host.state("db"), host.state("files")),
        (JobState::Done(saved(Some(PAUSE))), JobState::Done(saved(None)))
    );
}

#[test]
fn a_run_on_one_host_freezes_without_the_stage_freezing() {
    let mut host = Host::new([("db", paused(30))]);
    host.steps();
    host.note(Event::Prepared("db".into()));
    assert!(matches!(host.enter(Stage::Thawing(moment()))[..], [Step::Freeze { .. }]));
    assert_eq!(host.note(Event::Frozen(Ok(()))), [capture("db")]);
    assert_eq!(host.note(Event::Captured("db".into())), [Step::Thaw]);
    assert_eq!(host.note(Event::Thawed(Ok(PAUSE))), [Step::Store("db".into())]);
}

#[test]
fn a_host_waits_ten_seconds_for_the_others_and_a_later_stage_saves_nothing() {
    let mut host = Host::frozen();
    host.note(Event::Captured("wal".into()));
    host.jobs.report(host.now);
    assert_eq!(host.jobs.wakes_at(), Some(WAIT_FOR_OTHERS));
    host.now = WAIT_FOR_OTHERS;
    assert_eq!(host.steps(), thaw_and_cancel_both());
    assert_eq!(host.enter(Stage::Thawing(moment())), []);
    assert_eq!(host.note(Event::Thawed(Ok(WAIT_FOR_OTHERS))), [release("files")]);
    assert!(host.failure("db").contains("other nodes"));
}

#[test]
fn a_capture_gets_the_least_max_pause_of_the_hosts_volumes() {
    let mut host = Host::frozen();
    host.enter(Stage::Thawing(moment()));
    host.now = SECOND * 29;
    assert_eq!(host.steps(), []);
    host.now = SECOND * 30;
    assert_eq!(host.steps(), thaw_and_cancel_both());
    assert!(host.failure("wal").contains("30 s") && host.failure("db").contains("skep.volume.max-pause"));
}

#[test]
fn nothing_is_stored_after_a_freeze_that_did_not_hold() {
    let mut host = Host::frozen();
    host.enter(Stage::Thawing(moment()));
    host.note(Event::Captured("wal".into()));
    let steps = host.note(Event::Thawed(Err("a writer started".into())));
    assert_eq!(steps, [release("files"), Step::Cancel("db".into()), Step::Cancel("wal".into())]);
    host.note(Event::Ended("db".into(), Ok(saved(None))));
    assert_eq!(host.failure("db"), "a writer started");
}

#[test]
fn a_freeze_that_fails_is_not_repeated() {
    let mut host = Host::new([("db", paused(30))]);
    host.steps();
    host.note(Event::Prepared("db".into()));
    host.enter(Stage::Thawing(moment()));
    assert_eq!(host.note(Event::Frozen(Err("no freezer".into()))), [Step::Cancel("db".into())]);
    assert_eq!(host.failure("db"), "no freezer");
}

#[test]
fn a_job_that_fails_in_the_freeze_holds_up_no_other() {
    let mut host = Host::frozen();
    host.enter(Stage::Thawing(moment()));
    let reason = format!("cannot read {}: check the disk", "€".repeat(MAX_TEXT_BYTES));
    assert_eq!(host.note(Event::Ended("wal".into(), Err(reason))), [Step::Thaw]);
    assert_eq!(host.note(Event::Thawed(Ok(PAUSE))), [Step::Store("db".into()), release("files")]);
    let reported = host.failure("wal");
    assert!(reported.len() <= MAX_TEXT_BYTES && reported.starts_with("cannot") && reported.ends_with("the disk"));
}

#[test]
fn a_paused_backup_does_not_count_if_it_ends_before_it_may_store() {
    let mut host = Host::frozen();
    host.note(Event::Ended("db".into(), Ok(saved(None))));
    assert!(host.failure("db").contains("before its pause"));
}

#[test]
fn a_paused_backup_that_misses_the_moment_fails() {
    let mut slow = Host::new([("db", paused(30))]);
    slow.steps();
    assert_eq!(slow.enter(Stage::Thawing(moment())), [Step::Cancel("db".into())]);
    assert_eq!(slow.note(Event::Prepared("db".into())), []);
    let mut late = Host::new([("db", paused(30))]);
    assert_eq!(late.enter(Stage::Thawing(moment())), []);
    assert_eq!((slow.failure("db").contains("not ready"), late.failure("db").contains("not ready")), (true, true));
}

#[test]
fn a_withdrawn_order_thaws_first_and_leaves_nothing() {
    let mut host = Host::frozen();
    host.orders.clear();
    assert_eq!(host.steps(), thaw_and_cancel_both());
    assert_eq!(host.note(Event::Thawed(Ok(PAUSE))), []);
    assert!(host.jobs.runs.is_empty());
}

#[test]
fn a_freeze_that_comes_after_its_order_was_withdrawn_is_ended() {
    let mut host = Host::new([("db", paused(30))]);
    host.steps();
    host.note(Event::Prepared("db".into()));
    host.enter(Stage::Freezing(moment()));
    host.orders.clear();
    assert_eq!(host.steps(), [Step::Cancel("db".into())]);
    assert_eq!(host.note(Event::Frozen(Ok(()))), [Step::Thaw]);
}

#[test]
fn a_new_daemon_leaves_the_jobs_that_an_earlier_one_began() {
    let mut host = Host::new([("db", restore()), ("files", save(Method::Live)), ("wal", paused(30))]);
    host.order().jobs.values_mut().for_each(|ordered| ordered.may_begin = false);
    assert_eq!(host.enter(Stage::Thawing(moment())), []);
    assert_eq!(host.jobs.states(), JobStates::new());
}

#[test]
fn progress_is_reported_once_a_second_and_a_change_of_state_at_once() {
    let mut host = Host::new([("db", restore())]);
    assert_eq!(host.steps(), [Step::Begin("db".into())]);
    assert!(host.jobs.report(host.now).is_some());
    assert_eq!(host.jobs.wakes_at(), None);

    let progress = JobProgress { files: 1, awaits_target: false, bytes: 5, total_bytes: None };
    host.note(Event::Progress("db".into(), progress));
    assert_eq!((host.jobs.report(SECOND / 2), host.jobs.wakes_at()), (None, Some(SECOND)));
    assert_eq!(host.jobs.report(SECOND).unwrap()[RUN]["db"], JobState::Working(progress));

    assert_eq!(host.note(Event::Ended("db".into(), Ok(JobResult::Restored))), []);
    assert_eq!(host.jobs.report(SECOND).unwrap()[RUN]["db"], JobState::Done(JobResult::Restored));
    host.orders.clear();
    assert_eq!((host.steps(), host.jobs.report(SECOND)), (vec![], Some(JobStates::new())));
}
