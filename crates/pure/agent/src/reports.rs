//! Status reports for the leader: the latest status of each task, and which of them no manager has received yet.
//!
//! There is no queue. A task that changes twice before a report is reported once, and after a reconnect everything is
//! reported again. (Statuses only advance, so a repeated report does no harm.)

use std::collections::{BTreeMap, BTreeSet};

use skep_model::TaskId;
use skep_model::services::task::TaskStatus;
use skep_model::worker::assignment::TaskReport;

/// Limit of the reports in one message.
const MAX_REPORTS: usize = 500;

#[derive(Clone, Debug, Default)]
pub struct Reports {
    statuses: BTreeMap<TaskId, TaskStatus>,
    unsent: BTreeSet<TaskId>,
}

impl Reports {
    pub fn post(&mut self, task_id: TaskId, status: TaskStatus) {
        self.statuses.insert(task_id.clone(), status);
        self.unsent.insert(task_id);
    }

    /// Drops the status of a task that is no longer assigned.
    pub fn forget(&mut self, task_id: &TaskId) {
        self.statuses.remove(task_id);
        self.unsent.remove(task_id);
    }

    /// Marks all statuses as unsent, for a new session.
    pub fn send_all_again(&mut self) {
        self.unsent = self.statuses.keys().cloned().collect();
    }

    /// Returns the reports of the next message. Call it until it returns none.
    pub fn take(&mut self) -> Vec<TaskReport> {
        let mut reports = Vec::new();
        while reports.len() < MAX_REPORTS
            && let Some(task_id) = self.unsent.pop_first()
        {
            debug_assert!(self.statuses.contains_key(&task_id), "task {task_id} is to be reported but has no status");
            if let Some(status) = self.statuses.get(&task_id) {
                reports.push(TaskReport { task_id, status: status.clone() });
            }
        }
        reports
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_status_is_sent_once_to_each_session() {
        let (task, other) = (TaskId::from_bits(1), TaskId::from_bits(2));
        let status = |message: &str| TaskStatus { message: message.into(), ..TaskStatus::default() };
        let mut reports = Reports::default();
        reports.post(task.clone(), status("preparing"));
        reports.post(task.clone(), status("started"));
        let last = vec![TaskReport { task_id: task, status: status("started") }];
        assert_eq!(reports.take(), last);
        assert_eq!(reports.take(), []);
        reports.post(other.clone(), status("started"));
        reports.forget(&other);
        reports.send_all_again();
        assert_eq!(reports.take(), last);
    }

    #[test]
    fn a_message_has_a_limit() {
        let mut reports = Reports::default();
        (0..=MAX_REPORTS as u128).for_each(|bits| reports.post(TaskId::from_bits(bits), TaskStatus::default()));
        assert_eq!([reports.take().len(), reports.take().len(), reports.take().len()], [MAX_REPORTS, 1, 0]);
    }
}
