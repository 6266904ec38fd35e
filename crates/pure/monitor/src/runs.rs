//! Describes the progress and the results of backups, restores and repository maintenance.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::Timestamp;
use skep_model::data::backup::{
    BackupRun, Job, JobProgress, JobResult, JobState, Lineage, Part, Snapshot, Stage, Work,
};
use skep_model::monitoring::overview::{JobRow, JobRowState, RunRow, RunRowState, SnapshotRow};
use skep_model::resource::Stored;
use skep_model::size::format_bytes;
use skep_store::View;

use crate::rows::{hostname, pause_in_words, report, time};

type Run<'a> = Stored<'a, BackupRun>;

/// Returns the runs that the swarm still has, the oldest first.
pub fn rows(view: &View) -> Vec<RunRow> {
    let mut runs = Vec::from_iter(view.all::<BackupRun>());
    runs.sort_by_key(|run| run.meta.created_at);
    runs.iter().map(|run| describe(view, run)).collect()
}

pub fn row(view: &View, id: &str) -> Option<RunRow> {
    view.get::<BackupRun>(id).map(|run| describe(view, &run))
}

/// Returns each volume's job in the run that is under way, or else in the oldest that waits.
pub(crate) fn current_jobs(view: &View) -> BTreeMap<String, JobRow> {
    let mut open = Vec::from_iter(view.all::<BackupRun>().filter(|run| !run.status.stage.has_ended()));
    open.sort_by_key(|run| (run.status.stage == Stage::Waiting, run.meta.created_at));
    let mut current = BTreeMap::new();
    for job in open.iter().flat_map(|run| jobs(view, run)) {
        current.entry(job.volume.clone()).or_insert(job);
    }
    current
}

fn describe(view: &View, run: &Run<'_>) -> RunRow {
    let (state, ended_at) = match run.status.stage {
        Stage::Waiting => (RunRowState::Waiting, None),
        Stage::Preparing | Stage::Freezing(_) | Stage::Thawing(_) => (RunRowState::Running, None),
        Stage::Ended(at) if run.status.failures.is_empty() => (RunRowState::Done, Some(at)),
        Stage::Ended(at) if run.spec.is_cancelled => (RunRowState::Cancelled, Some(at)),
        Stage::Ended(at) => (RunRowState::Failed, Some(at)),
    };
    RunRow {
        id: run.name.to_owned(),
        kind: kind(&run.spec.work).to_owned(),
        state,
        requested: run.spec.is_requested,
        second: !run.spec.slot.is_first(),
        created_at: run.meta.created_at.to_string(),
        ended_at: time(ended_at),
        jobs: jobs(view, run),
    }
}

fn kind(work: &Work) -> &'static str {
    match work {
        Work::Backup(_) | Work::SaveSetAside(_) => "backup",
        Work::Restore { .. } | Work::RestorePath { .. } | Work::RestoreImages(_) => "restore",
        Work::Upkeep(_) | Work::DatabaseTest(_) => "upkeep",
    }
}

/// The leader adds group members and the swarm's state to the volumes that were asked for.
fn jobs(view: &View, run: &Run<'_>) -> Vec<JobRow> {
    let status = run.status;
    let added = status.parts.keys().chain(status.results.keys()).chain(status.failures.keys());
    let names = BTreeSet::from_iter(run.spec.work.volumes().into_iter().chain(added.map(String::as_str)));
    names.into_iter().map(|name| job(view, run, name)).collect()
}

fn job(view: &View, run: &Run<'_>, name: &str) -> JobRow {
    let source = run.spec.work.restorations().and_then(|volumes| volumes.get(name));
    let row = JobRow {
        run_id: run.name.to_owned(),
        kind: kind(&run.spec.work).to_owned(),
        volume: name.to_owned(),
        snapshot: source.map(|source| snapshot_row(&source.from, &source.snapshot)),
        ..JobRow::default()
    };
    if let Some(reason) = run.status.failures.get(name) {
        failed(row, reason)
    } else if let Some(result) = run.status.results.get(name) {
        done(row, result)
    } else if let Some(part) = run.status.parts.get(name) {
        under_way(view, run, part, row)
    } else if source.is_some() && run.status.stage != Stage::Waiting {
        in_state(row, JobRowState::Working, "stopping the tasks and swapping")
    } else {
        in_state(row, JobRowState::Waiting, "waiting for its turn")
    }
}

/// Only the leader's record makes a job done or failed, so that the state never goes back.
fn under_way(view: &View, run: &Run<'_>, part: &Part, row: JobRow) -> JobRow {
    let state = report(view, &part.node).and_then(|report| report.job(run.name, &row.volume));
    let host = hostname(view, &part.node);
    let row = JobRow { node: host.clone(), ..row };
    let (activity, outlook) = match run.spec.work {
        Work::Backup(_) if matches!(part.job, Job::SaveState { .. }) => {
            ("saving, with any new images that no registry has", "finishing")
        }
        Work::Backup(_) => ("saving", "finishing"),
        Work::SaveSetAside(_) => ("saving data that was set aside", "finishing"),
        Work::Restore { .. } if matches!(part.job, Job::Restore { load: Some(_), .. }) => {
            ("fetching and loading the dump", "loaded")
        }
        Work::RestorePath { .. } | Work::RestoreImages(_) => ("fetching", "finishing"),
        Work::Restore { .. } => ("fetching", "fetched, waiting for the other volumes"),
        Work::Upkeep(_) => ("checking the repository", "finishing"),
        Work::DatabaseTest(_) => ("opening the backup in a temporary database", "finishing"),
    };
    match state {
        None => in_state(row, JobRowState::Waiting, format!("waiting for {host}")),
        Some(JobState::Preparing(progress)) => {
            counted(row, JobRowState::Preparing, "uploading ahead of the pause", *progress)
        }
        Some(JobState::Prepared) => in_state(row, JobRowState::Preparing, "waiting for the moment of the backup"),
        Some(JobState::Frozen) => in_state(row, JobRowState::Frozen, "its writers are paused"),
        Some(JobState::Working(progress)) => counted(row, JobRowState::Working, activity, *progress),
        Some(JobState::Done(_)) => in_state(row, JobRowState::Working, outlook),
        Some(JobState::Failed(_)) => in_state(row, JobRowState::Working, "ending"),
    }
}

fn counted(row: JobRow, state: JobRowState, activity: &str, progress: JobProgress) -> JobRow {
    let JobProgress { files, bytes, total_bytes, awaits_target } = progress;
    let activity = if awaits_target { "waiting for the target, which is busy or away" } else { activity };
    // The total is an estimate, which a growing volume exceeds.
    let total_bytes = total_bytes.map(|total| total.max(bytes));
    let words = match total_bytes {
        Some(total) if total > 0 => format!("{activity}, {} of {}", format_bytes(bytes), format_bytes(total)),
        _ if bytes > 0 => format!("{activity}, {}", format_bytes(bytes)),
        _ => activity.to_owned(),
    };
    in_state(JobRow { files, done_bytes: bytes, total_bytes, ..row }, state, words)
}

fn done(mut row: JobRow, result: &JobResult) -> JobRow {
    let words = match result {
        JobResult::Saved { snapshot, added_bytes, pause } => {
            row.snapshot = Some(snapshot_row(&row.volume, snapshot));
            row.added_bytes = Some(*added_bytes);
            row.pause_seconds = pause.map(|pause| pause.as_secs_f64());
            let pause = pause.map(|pause| format!(", paused for {}", pause_in_words(pause))).unwrap_or_default();
            let (size, added) = (format_bytes(snapshot.bytes), format_bytes(*added_bytes));
            format!("saved as snapshot {} ({size}, {added} added{pause})", snapshot.short_id())
        }
        JobResult::Restored => match &row.snapshot {
            Some(snapshot) => format!("restored from snapshot {:.8}", snapshot.id),
            None => "restored".to_owned(),
        },
        JobResult::Tidied { is_append_only: true, .. } => "the target allows no removal".to_owned(),
        JobResult::Tidied { kept, removed, .. } => format!("snapshots kept: {kept}, removed: {removed}"),
        JobResult::Postponed(reason) => format!("postponed: {reason}"),
        JobResult::Opened => "the database has opened the backup".to_owned(),
        JobResult::NotOpened(reason) => return failed(row, reason),
    };
    if let Some(snapshot) = &row.snapshot {
        (row.files, row.done_bytes, row.total_bytes) = (snapshot.files, snapshot.bytes, Some(snapshot.bytes));
    }
    in_state(row, JobRowState::Done, words)
}

fn failed(row: JobRow, reason: &str) -> JobRow {
    in_state(JobRow { error: reason.to_owned(), ..row }, JobRowState::Failed, format!("failed: {reason}"))
}

fn in_state(row: JobRow, state: JobRowState, progress: impl Into<String>) -> JobRow {
    JobRow { state, progress: progress.into(), ..row }
}

pub fn snapshot_row(volume: &str, snapshot: &Snapshot) -> SnapshotRow {
    SnapshotRow {
        volume: volume.to_owned(),
        id: snapshot.id.clone(),
        moment: snapshot.moment.to_string(),
        host: snapshot.host.clone(),
        consistency: snapshot.consistency.map(|consistency| consistency.name().to_owned()).unwrap_or_default(),
        stack: snapshot.details.stack.clone().unwrap_or_default(),
        revision: snapshot.details.revision,
        companions: snapshot.details.companions.clone(),
        swarm: snapshot.details.swarm.clone(),
        remark: String::new(),
        files: snapshot.files,
        bytes: snapshot.bytes,
    }
}

/// Describes a snapshot of a listing, with the reason why a restore would pass it over.
pub fn listed_snapshot(lineage: &Lineage, volume: &str, snapshot: &Snapshot, now: Timestamp) -> SnapshotRow {
    let remarks = [
        (snapshot.consistency.is_none(), "not skep's"),
        (!lineage.includes(snapshot), "another swarm's"),
        (snapshot.is_from_future(now), "from the future"),
        (snapshot.is_hollow(), "holds nothing"),
        (snapshot.details.is_set_aside, "was set aside"),
    ];
    let remark = remarks.into_iter().find(|(applies, _)| *applies).map_or("", |(_, remark)| remark);
    SnapshotRow { remark: remark.to_owned(), ..snapshot_row(volume, snapshot) }
}
