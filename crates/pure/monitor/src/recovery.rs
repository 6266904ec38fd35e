//! Describes the progress of a swarm's recovery from a backup.

use skep_control::stacks::is_healthy;
use skep_model::Timestamp;
use skep_model::data::backup::{IMAGES, LOADER_LABEL, StepState, subject};
use skep_model::monitoring::overview::{JobRow, JobRowState, RecoveryRow, StartProof};
use skep_store::View;

use crate::runs;
use crate::services::service_rows;

/// Returns `None` if the swarm was not restored from a backup.
pub fn row(view: &View, now: Timestamp) -> Option<RecoveryRow> {
    let recovery = view.recovery()?;
    let fetching = recovery.is_fetching() || recovery.holds_tasks;
    let mut row = RecoveryRow {
        rehearsal: recovery.is_rehearsal,
        fetching,
        missing: recovery.missing.clone(),
        ..RecoveryRow::default()
    };
    for step in &recovery.steps {
        let names = step.work.volumes().into_iter();
        let job = |name: &str, state: JobRowState, progress: &str| JobRow {
            kind: "restore".to_owned(),
            volume: name.to_owned(),
            state,
            progress: progress.to_owned(),
            ..JobRow::default()
        };
        match &step.state {
            StepState::Waiting => {
                row.jobs.extend(names.map(|name| job(name, JobRowState::Waiting, "waiting for its turn")))
            }
            StepState::Running(run) => row.jobs.extend(runs::row(view, run).into_iter().flat_map(|run| run.jobs)),
            StepState::Done => row.jobs.extend(names.map(|name| job(name, JobRowState::Done, "restored"))),
            StepState::Failed(reason) => {
                let lost = names.filter(|name| *name == IMAGES || view.awaits_recovery(name));
                row.missing.extend(lost.map(|name| format!("The restore of {} failed: {reason}.", subject(name))));
            }
        }
    }
    for (service, shown) in service_rows(view, now).into_iter().filter(|_| !fetching) {
        let is_meant_to_run = !service.spec.mode.is_job()
            && !view.is_scheduled(&service.spec)
            && !service.spec.labels.contains_key(LOADER_LABEL);
        if is_meant_to_run && !is_healthy(view, service) {
            let reason = shown.finding.map(|finding| format!(" {}", finding.says)).unwrap_or_default();
            let sentence = format!("{} runs {} of {} tasks.{reason}", shown.name, shown.running, shown.desired);
            if shown.lacks_data { &mut row.stuck } else { &mut row.starting }.push(sentence);
        } else if is_meant_to_run && shown.start != StartProof::Passed {
            let reason = shown.finding.map(|finding| format!(" {}", finding.says)).unwrap_or_default();
            let list = if shown.start == StartProof::Failed { &mut row.stuck } else { &mut row.starting };
            list.push(format!("{} runs, but does not serve yet.{reason}", shown.name));
        }
    }
    Some(row)
}
