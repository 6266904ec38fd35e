//! Connects the state machine of a task to the state machine of its pod, and limits the rate of the pod's status
//! reports.

use std::time::Duration;

use skep_model::Timestamp;
use skep_model::services::lifecycle::ContainerRole;
use skep_model::services::pod_status::PodStatus;
use skep_model::services::task::{RestartCondition, TaskState};

use super::{Phase, TaskMachine};
use crate::observation::Health;
use crate::pod::{PodEvent, backoff, policy_in_place};
use crate::task::{Effect, earlier};

/// Shortest time between two reports in the same state, because each is an entry in the swarm's log. The end of
/// serving is reported at once.
const REPORT_PAUSE: Duration = Duration::from_millis(500);
/// A Kubernetes pod's pull secret often comes a moment after the pod.
const FIRST_PULL_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default)]
pub(super) struct Pacing {
    last_report: Timestamp,
    is_holding_back: bool,
}

impl TaskMachine {
    fn is_pod_up(&self) -> bool {
        matches!(self.phase, Phase::Up | Phase::Leaving | Phase::Stopping)
    }

    /// Only a Kubernetes pod starts again in place. The leader replaces the task of a Swarm service.
    pub(super) fn outlasts_reboots(&self) -> bool {
        self.task.spec.setup().is_some() && self.pod.as_ref().is_some_and(|pod| pod.restarts())
    }

    pub(crate) fn is_gated(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| pod.is_gated)
    }

    pub(crate) fn is_dormant(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| pod.is_dormant())
    }

    pub(super) fn pod_wants_to_start(&self) -> bool {
        let is_live = self.phase == Phase::Up && !self.task.status.state.is_terminal();
        is_live && self.pod.as_ref().is_some_and(|pod| pod.wants_to_start())
    }

    pub(super) fn pod_wake_at(&self) -> Option<Timestamp> {
        let pod = self.pod.as_ref().filter(|_| self.is_pod_up())?;
        earlier(pod.wake_at(), self.pacing.is_holding_back.then(|| self.pacing.last_report.plus(REPORT_PAUSE)))
    }

    pub(super) fn pod_event(&mut self, mut event: PodEvent, now: Timestamp) {
        if let PodEvent::Facts(facts) = &mut event
            && self.survives_check()
            && let Some(main) = facts.containers.first_mut()
            && let crate::pod::Process::Running { health: Some(health @ Health::Unhealthy), .. } = &mut main.process
        {
            *health = Health::Healthy;
        }
        if let Some(pod) = &mut self.pod {
            pod.handle(event, self.task.status.pod.as_deref(), now);
        }
    }

    /// A pod that restarts in place also waits in place for a missing image, and so does every Kubernetes pod.
    pub(super) fn waits_for_images(&self) -> bool {
        let restarts = policy_in_place(&self.task, ContainerRole::Main, None).condition != RestartCondition::None;
        self.pod.is_some() && (restarts || self.task.spec.setup().is_some())
    }

    pub(super) fn pull_later(&mut self, error: &str, now: Timestamp, out: &mut Vec<Effect>) {
        let Some(pod) = &mut self.pod else { return };
        let earlier_failures = pod.count_failure(now, format!("a pull failed ({error})"));
        let (status, _) = pod.status();
        let mut policy = self.task.spec.restart.unwrap_or_default();
        policy.delay = self.task.spec.setup().map(|_| FIRST_PULL_DELAY).or(policy.delay);
        self.wake_at = Some(now.plus(backoff(policy, earlier_failures)));
        self.report_pod(status, error.to_owned(), now, out);
    }

    /// Follows every event: gives the pod's next orders, and reports what has changed.
    pub(super) fn advance_pod(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        let is_up = self.is_pod_up();
        let Some(pod) = self.pod.as_mut().filter(|pod| is_up && pod.has_facts()) else { return };
        // The leader may know of an end that a power failure has kept from this host's disk.
        if pod.is_dormant() && self.task.status.state.is_terminal() {
            pod.stop(crate::drain::Drain::default());
        }
        out.extend(pod.advance(now).into_iter().map(Effect::Pod));
        if let Some((container, pid)) = self.task.status.container.as_mut().zip(pod.main_pid()) {
            container.pid = pid;
        }
        let (mut status, trouble) = pod.status();
        status.sequence = self.task.status.sequence();
        let state = self.task.status.state;
        self.pacing.is_holding_back = false;
        if let Some(exit) = pod.exit() {
            self.set_pod_status(status, now);
            self.exited(&exit, now, out);
        } else if status.is_ready && state < TaskState::Running {
            self.set_pod_status(status, now);
            self.runs(now, out);
        } else if self.task.status.pod.as_deref() != Some(&status) && !state.is_terminal() {
            let last = self.pacing.last_report;
            let is_urgent = self.task.status.can_serve() && !status.is_serving;
            // A clock that was set back must not hold reports for long.
            if (last..last.plus(REPORT_PAUSE)).contains(&now) && !is_urgent {
                self.pacing.is_holding_back = true;
            } else {
                self.report_pod(status, trouble, now, out);
            }
        }
    }

    fn set_pod_status(&mut self, status: PodStatus, now: Timestamp) {
        let sequence = self.task.status.sequence().saturating_add(1);
        self.task.status.pod = Some(Box::new(PodStatus { sequence, ..status }));
        self.pacing.last_report = now;
    }

    fn report_pod(&mut self, status: PodStatus, error: String, now: Timestamp, out: &mut Vec<Effect>) {
        self.set_pod_status(status, now);
        self.task.status.error = error;
        out.push(Effect::Report(self.task.status.clone()));
    }
}
