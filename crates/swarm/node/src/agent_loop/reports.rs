//! Holds the status reports of this host's tasks until they are sent to the leader. The loop that runs the tasks adds
//! the reports, and the node's session with the leader sends them.

use std::sync::{Mutex, PoisonError};

use skep_agent::reports::Reports;
use skep_model::TaskId;
use skep_model::services::task::TaskStatus;
use skep_model::worker::assignment::TaskReport;
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct SharedReports {
    reports: Mutex<Reports>,
    changed: Notify,
}

impl SharedReports {
    fn with<T>(&self, f: impl FnOnce(&mut Reports) -> T) -> T {
        f(&mut self.reports.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn post(&self, task_id: TaskId, status: TaskStatus) {
        self.with(|reports| reports.post(task_id, status));
        self.changed.notify_one();
    }

    pub(crate) fn forget(&self, task_id: &TaskId) {
        self.with(|reports| reports.forget(task_id));
    }

    pub(crate) fn send_all_again(&self) {
        self.with(Reports::send_all_again);
        self.changed.notify_one();
    }

    pub(crate) fn take(&self) -> Vec<TaskReport> {
        self.with(Reports::take)
    }

    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}
