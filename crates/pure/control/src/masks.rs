//! Hides secret values in the hosts' reports before the leader stores the reports.
//!
//! Alerts, events and the timeline quote only stored reports. So secrets stay hidden even if a host runs an older
//! release that does not hide them itself.

use skep_model::NodeId;
use skep_model::data::backup::{JobResult, JobState};
use skep_model::data::volume::HostVolumes;
use skep_model::worker::assignment::TaskReport;
use skep_store::View;

pub(crate) fn mask_status(view: &View, report: &mut TaskReport) {
    let texts = report.status.quoting_texts();
    let Some(task) = view.task(&report.task_id).filter(|_| !texts.is_empty()) else { return };
    let mask = view.mask_of([&*task.spec]);
    texts.into_iter().for_each(|text| mask.apply(text));
}

/// The failure of a backup or a restore quotes its hook, which has run in one of the node's tasks.
pub(crate) fn mask_jobs(view: &View, node: &NodeId, volumes: &mut HostVolumes) {
    for state in volumes.jobs.values_mut().flat_map(|jobs| jobs.values_mut()) {
        if let JobState::Failed(reason) | JobState::Done(JobResult::NotOpened(reason)) = state {
            view.mask_of(view.tasks_of_node(node).map(|task| &*task.spec)).apply(reason);
        }
    }
}
