//! Stops a Kubernetes pod that has been on this host for longer than its `activeDeadlineSeconds`.

use std::time::Duration;

use skep_model::Timestamp;
use skep_model::services::task::{Task, TaskState};

use super::{Phase, TaskMachine};
use crate::task::Effect;

#[derive(Clone, Debug)]
pub(super) struct Deadline {
    period: Option<Duration>,
    /// The beginning of the period. A new task gets it with its first event, because the leader has another clock.
    since: Option<Timestamp>,
    pub(super) has_passed: bool,
}

impl Deadline {
    /// A task of an earlier daemon counts from the earliest time that it has reported.
    pub(super) fn of(task: &Task) -> Self {
        let starts = task.container_reports().flat_map(|(_, report)| [report.started_at, report.previous_started_at]);
        let first_failure = task.failures_in_place().map(|failures| failures.first_at);
        let earliest = starts.chain(first_failure).filter(|at| !at.is_zero()).fold(task.status.at, Ord::min);
        Self {
            period: task.spec.setup().and_then(|setup| setup.deadline),
            since: (task.status.state > TaskState::Assigned).then_some(earliest),
            has_passed: false,
        }
    }
}

impl TaskMachine {
    /// Takes the period that a user has given to the running pod. It shows in [`Self::wake_at`].
    pub(crate) fn set_deadline(&mut self, period: Duration) {
        self.deadline.period = Some(period);
    }

    /// Returns `None` for a pod that ends anyway, or that may have completed while no daemon watched it.
    pub(super) fn deadline_at(&self) -> Option<Timestamp> {
        let at = self.deadline.since?.plus(self.deadline.period?);
        let is_active = match self.phase {
            Phase::Pulling | Phase::Creating | Phase::Ready | Phase::Starting => true,
            Phase::Up => self.pod.as_ref().is_some_and(|pod| pod.has_facts() && !pod.is_ending()),
            Phase::Observing | Phase::Leaving | Phase::Stopping | Phase::Ended | Phase::Removing | Phase::Gone => false,
        };
        (is_active && !self.must_stop()).then_some(at)
    }

    pub(super) fn enforce_deadline(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        self.deadline.since.get_or_insert(now);
        if self.deadline_at().is_some_and(|at| at <= now) {
            self.deadline.has_passed = true;
            self.settle(now, out);
            self.advance_pod(now, out);
        }
    }
}
