//! Reports to the leader why a task's health check fails, and limits the rate of these reports.

use std::time::Duration;

use skep_model::Timestamp;
use skep_model::services::check::{CheckFailure, FailedCheck};
use skep_model::services::task::TaskState;

use super::{Phase, TaskMachine};
use crate::task::Effect;

/// Shortest time between two reports of a check that goes on failing. Each is an entry in the swarm's log, and an
/// output with a time in it is new at every run.
const REPORT_PAUSE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub(super) struct Checks {
    pub(super) latest: Option<Box<FailedCheck>>,
    reported_at: Option<Timestamp>,
}

impl TaskMachine {
    pub(super) fn checked(&mut self, result: Option<FailedCheck>, now: Timestamp, out: &mut Vec<Effect>) {
        if self.phase != Phase::Up || self.task.status.state.is_terminal() {
            return;
        }
        self.checks.latest = result.map(Box::new);
        let has_paused = self.checks.reported_at.is_none_or(|last| !(last..last.plus(REPORT_PAUSE)).contains(&now));
        let is_due = match (&self.task.status.check, &self.checks.latest) {
            (Some(reported), Some(latest)) => reported != latest && has_paused,
            // An earlier daemon may have reported a failure that has passed since.
            (None, None) => {
                self.checks.reported_at.is_none()
                    && self.task.status.state == TaskState::Running
                    && self.task.survives(CheckFailure::TimedOut)
            }
            (Some(_), None) | (None, Some(_)) => true,
        };
        if is_due {
            self.checks.reported_at = Some(now);
            self.task.status.check.clone_from(&self.checks.latest);
            out.push(Effect::Report(self.task.status.clone()));
        }
    }

    pub(super) fn survives_check(&self) -> bool {
        self.checks.latest.as_ref().is_some_and(|check| self.task.survives(check.kind))
    }
}
