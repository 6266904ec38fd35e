//! Tests of the status output and the alerts for volumes' backups and standby copies. The tests produce the states of
//! the volumes by running the leader's real logic.

use skep_model::data::backup::{
    BackupRun, BackupTarget, Consistency, Details, JobProgress, JobResult, JobState, KeyChangeFailure, KeyChangeStatus,
    KeyChangeStep, RecoveryKey, RecoveryKeyChange, Retention, SWARM_STATE, Snapshot, Target, Work,
};
use skep_model::data::volume::{Failover, StandbyCopy};
use skep_model::monitoring::overview::RunRow;
use skep_model::resource::ONLY;

use super::*;

impl Swarm {
    fn label(&mut self, key: &str, value: &str) {
        let service = self.view().find_service("db").unwrap();
        let mut spec = Box::new(service.spec.clone());
        spec.labels.insert(key.into(), value.into());
        self.apply([Change::SetServiceSpec { service_id: service.id.clone(), spec }]);
    }

    fn set_target(&mut self, schedule: Option<&str>) {
        let target = BackupTarget {
            was_empty: false,
            is_schedule_off: false,
            target: Target::Folder("/backups".into()),
            key: RecoveryKey::new([1; 32]),
            schedule: schedule.map(|text| text.parse().unwrap()),
            retention: Retention::USUAL,
        };
        self.apply([self.view().put(Resource::new(ONLY, target))]);
    }

    fn start_backup(&mut self, run: &str) {
        let spec = BackupRun::new(Work::Backup(["data".to_owned()].into()), true);
        self.apply([self.view().put(Resource::new(run, spec))]);
    }

    /// Has `n1` report its job, and returns the run unless the leader has removed it.
    fn report_job(&mut self, run: &str, state: JobState) -> Option<RunRow> {
        self.report("n1", |report| report.jobs = [(run.into(), [("data".into(), state)].into())].into());
        runs::row(self.view(), run)
    }

    fn report_standby(&mut self, moment: Option<Timestamp>, problem: Option<&str>) -> String {
        let epoch = self.view().get::<Volume>("data").unwrap().status.standby.as_ref().unwrap().epoch;
        let marker = self.spec().marker(epoch);
        let problem = problem.map(Into::into);
        let copy = StandbyCopy { marker, moment, bytes: None, done_bytes: None, pause: None, problem };
        self.report("n2", |report| drop(report.standbys.insert("data".into(), copy)));
        self.row().standby.unwrap().state
    }
}

fn saved(view: &View) -> JobState {
    let snapshot = Snapshot {
        id: "0123456789".into(),
        moment: NOW,
        host: "n1".into(),
        consistency: Some(Consistency::Paused),
        details: Details { swarm: view.lineage().owner, ..Details::default() },
        files: 1,
        bytes: 2048,
    };
    JobState::Done(JobResult::Saved { snapshot, added_bytes: 1024, pause: Some(Duration::ZERO) })
}

#[test]
fn a_change_of_the_key_is_an_alert_if_it_fails_is_late_or_leaves_the_old_key() {
    let mut swarm = Swarm::settled();
    swarm.set_target(None);
    let mut alert = |step, error: &str, minutes| {
        let (new, targets) = (RecoveryKey::new([2; 32]), vec!["/backups".to_owned()]);
        let record = RecoveryKeyChange { new, author: "ada".into(), requested_at: NOW, targets };
        let status = KeyChangeStatus { step, uncleared: [("/backups".into(), error.into())].into() };
        swarm.apply([swarm.view().put(Resource::with_status(ONLY, record, status))]);
        let now = NOW.plus(Duration::from_mins(minutes));
        alerts::gaps_in_backups(swarm.view(), now).remove("backup-key/swarm").unwrap_or_default()
    };
    let done = || KeyChangeStep::Done { warnings: Vec::new() };
    assert_eq!([alert(KeyChangeStep::AddingNew, "", 1), alert(done(), "", 60)], ["", ""]);
    assert!(alert(KeyChangeStep::AddingNew, "", 16).contains("by ada has not ended"));
    assert!(alert(KeyChangeStep::Failed(KeyChangeFailure::TargetsChanged), "", 0).contains("has kept its old key"));
    assert!(alert(done(), "no answer", 0).contains("may still open backups in /backups"));
}

#[test]
fn a_backup_shows_its_progress_and_a_failure_is_an_alert_until_one_succeeds() {
    let mut swarm = Swarm::settled();
    swarm.set_target(None);
    assert_eq!(swarm.row().backup, None);
    swarm.start_backup("first");
    let progress = JobProgress { files: 1, awaits_target: false, bytes: 1024, total_bytes: Some(2048) };
    assert_eq!(swarm.report_job("first", JobState::Preparing(progress)).unwrap().state.as_str(), "running");
    assert_eq!(swarm.row().job.unwrap().progress, "uploading ahead of the pause, 1 KiB of 2 KiB");

    let run = swarm.report_job("first", JobState::Failed("the target is full".into())).unwrap();
    assert_eq!((run.state.as_str(), run.ended_at.is_empty()), ("failed", false));
    assert!(run.jobs.iter().any(|job| job.volume == "data" && job.error.contains("is full")), "{run:?}");
    assert!(swarm.alerts_about_data(NOW).contains("backup-failed/data"), "{}", swarm.alerts_about_data(NOW));
    assert_eq!(swarm.row().job, None);

    swarm.start_backup("second");
    let job = swarm.report_job("second", saved(swarm.view())).unwrap().jobs.pop().unwrap();
    assert_eq!(job.progress, "saved as snapshot 01234567 (2 KiB, 1 KiB added, paused for under a second)");
    assert!(!swarm.alerts_about_data(NOW).contains("/data"), "{}", swarm.alerts_about_data(NOW));
    assert_eq!(swarm.row().backup.unwrap().state.as_str(), "ok");

    let upkeep = swarm.row().job.unwrap();
    swarm.report_job(&upkeep.run_id, JobState::Failed("a pack is damaged".into()));
    assert!(swarm.alerts_about_data(NOW).contains("backup-upkeep-failed/data"), "{}", swarm.alerts_about_data(NOW));
}

#[test]
fn a_backup_is_overdue_when_it_is_late_and_when_it_has_no_target() {
    let mut swarm = Swarm::settled();
    swarm.label("skep.backup", "@every 1h");
    assert_eq!(
        (&*swarm.alerts_about_data(NOW), swarm.row().backup.unwrap().state.as_str()),
        ("backup-overdue/data", "no-target")
    );
    swarm.set_target(Some("@every 1h"));
    assert_eq!(swarm.row().backup.unwrap().next_due, Timestamp::from_secs(3600).to_string());
    assert_eq!(swarm.alerts_about_data(Timestamp::from_secs(7199)), "");
    assert_eq!(
        swarm.alerts_about_data(Timestamp::from_secs(7200)),
        format!("backup-overdue/{SWARM_STATE} backup-overdue/data")
    );
}

#[test]
fn a_standby_is_an_alert_while_it_is_stale_failing_or_absent() {
    let mut swarm = Swarm::settled();
    swarm.label("skep.volume.standby", "1m");
    let later = NOW.plus(Duration::from_mins(5));
    assert_eq!([swarm.alerts_about_data(NOW), swarm.alerts_about_data(later)], ["", "standby-failing/data"]);
    assert_eq!((&*swarm.report_standby(None, None), &*swarm.alerts_about_data(later)), ("copying", ""));
    assert_eq!(swarm.report_standby(Some(NOW), Some("no room")), "failing");
    assert_eq!(swarm.alerts_about_data(NOW), "standby-failing/data");
    assert_eq!(swarm.report_standby(Some(NOW), None), "ready");
    assert_eq!([swarm.alerts_about_data(NOW), swarm.alerts_about_data(later)], ["", "standby-failing/data"]);
    swarm.apply([Change::RemoveNode { node_id: id("n2") }]);
    assert_eq!(
        (&*swarm.row().standby.unwrap().state, &*swarm.alerts_about_data(NOW)),
        ("absent", "standby-failing/data")
    );
}

#[test]
fn a_lost_home_names_the_standby_and_a_failover_is_an_alert() {
    let mut swarm = Swarm::settled();
    swarm.label("skep.volume.standby", "1m");
    swarm.report_standby(Some(NOW), None);
    swarm.apply(membership::down(swarm.view(), &id("n1"), "silent", NOW));
    let summary = swarm.row().summary;
    assert!(summary.contains("take its standby on n2 with `skep volume promote data`"), "{summary}");
    let mut status = swarm.view().get::<Volume>("data").unwrap().status.clone();
    status.failover = Some(Failover { at: NOW, from: id("n1"), moment: NOW });
    swarm.apply([swarm.view().put(Resource::with_status("data", swarm.spec(), status))]);
    assert_eq!(swarm.alerts_about_data(NOW), "volume-failover/data volume-waiting/data");
}
