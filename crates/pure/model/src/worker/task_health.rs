//! Decides what a failing or pending health check means for a task: whether it keeps running, whether other tasks reach
//! it, and which error is shown.

use crate::services::check::CheckFailure;
use crate::services::task::{Task, TaskState, TaskStatus};

impl TaskStatus {
    /// The error for people. For a task that was unhealthy, it is the result of the check.
    pub fn cause(&self) -> String {
        match &self.check {
            Some(check) if self.error.contains(crate::services::task_error::UNHEALTHY) => {
                format!("unhealthy, because {check}")
            }
            Some(_) | None => self.error.clone(),
        }
    }
}

impl Task {
    fn has_check_of_compose(&self) -> bool {
        self.spec.container.extras.as_ref().is_some_and(|extras| extras.patient_start)
    }

    /// Whether it runs and waits for its health check. Other tasks reach it then, as under Compose, because the members
    /// of a cluster need each other to become healthy.
    pub fn is_becoming_healthy(&self) -> bool {
        let has_check = self.spec.container.healthcheck.is_some() || self.status.check.is_some();
        self.is_wanted() && self.status.state == TaskState::Starting && has_check && self.has_check_of_compose()
    }

    /// Whether the task keeps running although its check has failed in this way. A replacement would meet the same busy
    /// disk, and lose the work in progress. The checks of databases report their own timeouts as exits.
    pub fn survives(&self, failure: CheckFailure) -> bool {
        let is_writer = crate::services::storage::written_by(&self.spec).next().is_some();
        let is_database = crate::data::volume::database::mounts(&self.spec.container).next().is_some();
        self.has_check_of_compose() && is_writer && (failure == CheckFailure::TimedOut || is_database)
    }
}
