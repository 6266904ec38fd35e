//! Builds the status that clients show for backups: where they are stored, and the last backups of each volume and of
//! the swarm's state.

use std::borrow::Cow;

use skep_model::Timestamp;
use skep_model::data::backup::{BackupFailure, BackupHistory, BackupTarget, SWARM_STATE, Target, TargetSlot};
use skep_model::monitoring::overview::{BackupRow, BackupState, FailedBackup, TargetRow};
use skep_store::View;

use crate::rows::time;
use crate::runs::{self, snapshot_row};

/// Returns `None` if the swarm has no target.
pub fn target(view: &View, slot: TargetSlot, now: Timestamp) -> Option<TargetRow> {
    let BackupTarget { target, key, .. } = view.backup_target(slot)?.spec;
    let BackupTarget { schedule, retention, .. } = view.backup_target(TargetSlot::First)?.spec;
    let settings = TargetRow {
        url: target.to_string(),
        key_fingerprint: key.fingerprint(),
        schedule: schedule.as_ref().map(ToString::to_string).unwrap_or_default(),
        keep: retention.to_string(),
        swarm_state: row(view, slot, SWARM_STATE, now)
            .unwrap_or_else(|| describe(SWARM_STATE, &BackupHistory::default(), true, now)),
        job: runs::current_jobs(view).remove(SWARM_STATE),
        ..TargetRow::default()
    };
    Some(match target {
        Target::Folder(_) => TargetRow { kind: "folder".to_owned(), ..settings },
        Target::S3(s3) => {
            TargetRow { kind: "s3".to_owned(), region: s3.region.clone(), virtual_host: !s3.path_style, ..settings }
        }
        Target::Sftp(sftp) => TargetRow { kind: "sftp".to_owned(), host_key: sftp.host_key.clone(), ..settings },
    })
}

/// Returns `None` if the volume has no schedule and was never backed up.
pub(crate) fn row(view: &View, slot: TargetSlot, name: &str, now: Timestamp) -> Option<BackupRow> {
    let mut history = Cow::Borrowed(view.backup_history(slot, name)?);
    if history.last_good.as_ref().is_some_and(|last| last.is_hollow() || last.is_from_future(now)) {
        history.to_mut().last_good = None;
    }
    Some(describe(name, &history, view.backup_target(slot).is_some(), now))
}

fn describe(name: &str, history: &BackupHistory, has_target: bool, now: Timestamp) -> BackupRow {
    let is_overdue = history.overdue_at().is_some_and(|overdue_at| overdue_at <= now);
    let last_good = match &history.last_good {
        Some(snapshot) => format!("Its last good backup is from {}.", snapshot.moment.whole_seconds()),
        None => "It has no backup yet.".to_owned(),
    };
    let reason = |failure: &BackupFailure| failure.reason.trim_end_matches('.').to_owned();
    let upkeep_failure = history.upkeep_failure.as_ref().filter(|failure| failure.retry_at.is_none());
    let refusal = history.database_tests.refusal.as_ref().filter(|_| history.schedule.is_some());
    let (state, failing, summary) = match (&history.failure, upkeep_failure) {
        _ if history.unscheduled_at.is_some() => (
            BackupState::Unscheduled,
            true,
            format!(
                "It has lost its backup schedule with the target's. Give it another with `skep backup policy {name} \
                 --schedule @daily`, or end its backups with `--schedule off`."
            ),
        ),
        _ if !has_target => (
            BackupState::NoTarget,
            history.schedule.is_some(),
            "The swarm has no backup target; set one with `skep backup target set URL`.".to_owned(),
        ),
        (Some(failure), _) => {
            (BackupState::Failed, true, format!("Its last backup failed: {}. {last_good}", reason(failure)))
        }
        _ if is_overdue => (BackupState::Overdue, true, format!("A scheduled backup is late. {last_good}")),
        (None, _) if let Some(refusal) = refusal => (
            BackupState::UpkeepFailed,
            true,
            format!("The database did not open its backup: {}. `skep backup now` tests a new one.", reason(refusal)),
        ),
        (None, Some(failure)) => (
            BackupState::UpkeepFailed,
            true,
            format!("Its test restore or the removal of old snapshots failed: {}.", reason(failure)),
        ),
        (None, None) if history.last_good.is_some() => (BackupState::Ok, false, last_good),
        (None, None) => (BackupState::None, false, last_good),
    };
    BackupRow {
        state,
        summary,
        failing,
        schedule: history.schedule.as_ref().map(ToString::to_string).unwrap_or_default(),
        next_due: time(
            history.next_due().filter(|_| has_target).map(|due| if history.lacks_present_data() { now } else { due }),
        ),
        overdue: is_overdue || (!has_target && history.schedule.is_some()),
        last_good: history.last_good.as_ref().map(|snapshot| snapshot_row(name, snapshot)),
        failure: history.failure.as_ref().map(failure_row),
        tried_at: time(history.trial.as_ref().map(|trial| trial.at)),
        upkeep_failure: upkeep_failure.map(failure_row),
        database_failure: refusal.map(failure_row),
    }
}

fn failure_row(failure: &BackupFailure) -> FailedBackup {
    FailedBackup {
        at: failure.at.to_string(),
        reason: failure.reason.clone(),
        attempts: failure.attempts,
        retry_at: time(failure.retry_at),
    }
}
