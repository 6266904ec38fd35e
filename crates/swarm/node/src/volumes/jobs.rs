//! Adds the states of backup jobs to the host's volume report.
//!
//! This code runs outside the main volume loop (`keeper`), which may block on the disk. The states must reach the
//! leader without delay, because a backup keeps containers on other hosts frozen until then.

use std::collections::BTreeSet;
use std::sync::Arc;

use skep_agent::backups::JobStates;
use skep_model::data::backup::{JobResult, JobState};
use tokio::sync::{mpsc, oneshot, watch};

use super::report;
use crate::agent_loop::VolumeReport;

/// Asks the keeper to read the disk. It answers once the report has the result.
pub(super) type SurveyRequest = oneshot::Sender<()>;

/// Returns the runs and the volumes of the restores that are done.
fn restored(states: &JobStates) -> BTreeSet<(String, String)> {
    let jobs = states.iter().flat_map(|(run, jobs)| jobs.iter().map(move |(volume, state)| (run, volume, state)));
    let done = jobs.filter(|(_, _, state)| matches!(state, JobState::Done(JobResult::Restored)));
    done.map(|(run, volume, _)| (run.clone(), volume.clone())).collect()
}

/// The end of a restore is reported only after its copy, which the leader then makes the volume's data.
pub(super) async fn relay(
    mut states: watch::Receiver<JobStates>,
    sent: watch::Sender<VolumeReport>,
    surveys: mpsc::Sender<SurveyRequest>,
) {
    let _ = sent.subscribe().wait_for(Option::is_some).await;
    let mut restored_before = BTreeSet::new();
    loop {
        let mut jobs = states.borrow_and_update().clone();
        let restored_now = restored(&jobs);
        if !restored_now.is_subset(&restored_before) {
            let (request, answer) = oneshot::channel();
            if surveys.send(request).await.is_err() || answer.await.is_err() {
                return;
            }
        }
        restored_before = restored_now;
        report::limit_jobs(&mut jobs);
        sent.send_if_modified(|sent| match sent {
            Some(report) if report.jobs != jobs => {
                Arc::make_mut(report).jobs = jobs;
                true
            }
            Some(_) | None => false,
        });
        if states.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_state_is_reported_without_the_disk_but_a_restores_end_only_after_a_survey() {
        let states = watch::Sender::new(JobStates::new());
        let (sent, mut reports) = watch::channel(Some(Arc::default()));
        let (surveys, mut requests) = mpsc::channel(1);
        tokio::spawn(relay(states.subscribe(), sent, surveys));
        let set = |state| states.send_replace([("run".to_owned(), [("data".to_owned(), state)].into())].into());
        let state_in = |report: &VolumeReport| report.as_ref()?.job("run", "data").cloned();

        set(JobState::Frozen);
        reports.wait_for(|report| state_in(report) == Some(JobState::Frozen)).await.unwrap();
        assert!(requests.is_empty());

        set(JobState::Done(JobResult::Restored));
        let request = requests.recv().await.unwrap();
        assert_eq!(state_in(&reports.borrow()), Some(JobState::Frozen));
        request.send(()).unwrap();
        reports.wait_for(|report| state_in(report) == Some(JobState::Done(JobResult::Restored))).await.unwrap();
    }
}
