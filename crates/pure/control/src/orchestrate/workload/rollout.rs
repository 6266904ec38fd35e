//! Records the progress of a Kubernetes workload's rollout in two forms: as the workload's status for kubectl, and as a
//! service's update status for Docker's clients.

use skep_model::Timestamp;
use skep_model::kubernetes::workload::{RolloutPhase, RolloutRules, WorkloadProgress};
use skep_model::services::service::{Mode, Service, UpdateState, UpdateStatus};
use skep_store::Format;

use super::Pod;
use super::replicas::rollout_size;
use crate::orchestrate::ServiceReconciler;

impl ServiceReconciler<'_> {
    pub(super) fn record_rollout(&mut self, service: &Service, rules: &RolloutRules) {
        let mut pods = self.pods(service, rules);
        pods.retain(|pod| pod.task.slot.is_some() || !self.plan.view().is_lost(&pod.task));
        let has_all = !matches!(service.spec.mode, Mode::Replicated { replicas } if pods.len() as u64 != replicas);
        let is_done = has_all && pods.iter().all(|pod| pod.is_available && !pod.is_outdated);

        let mut progress = self.progress(service);
        // A partition needs a template for its lower slots, even if the first one has never been ready.
        let is_first_of_set = rules.ordinals.is_some() && progress.settled_version.is_none();
        if is_first_of_set || (is_done && pods.iter().all(|pod| service.is_current(&pod.task))) {
            progress.settled_version = Some(service.spec_version);
        }
        let settled = self.plan.view().before_rollout(service);
        let is_settled =
            |pod: &&Pod| pod.is_outdated && settled.as_ref().is_some_and(|settled| settled.is_current(&pod.task));
        progress.settled_pods = pods.iter().filter(is_settled).count() as u64;
        let has_share = progress.settled_pods > 0 && self.plan.view().format() >= Format::THIRD;
        progress.rollout_size = match service.spec.mode {
            Mode::Replicated { replicas } if has_share => Some(rollout_size(rules, replicas as usize)),
            _ => None,
        };
        if !rules.min_ready.is_zero() {
            let times = pods.iter().filter(|pod| pod.is_available).filter_map(|pod| pod.task.ready_since());
            progress.available_if_ready_by = times.max().unwrap_or_default();
        }

        let is_new = progress.seen_version != service.spec_version;
        let phase = match progress.phase {
            _ if rules.is_paused => RolloutPhase::Paused,
            _ if is_done => RolloutPhase::Complete,
            RolloutPhase::Complete if !is_new && !pods.iter().any(|pod| pod.is_outdated) => RolloutPhase::Complete,
            _ if !is_new && self.is_stalled(rules, &progress, &pods) => RolloutPhase::Stalled,
            _ => RolloutPhase::Progressing,
        };
        if is_new || phase != progress.phase {
            progress.phase = phase;
            progress.phase_since = self.plan.now();
            if phase == RolloutPhase::Progressing
                && let Some(deadline) = rules.progress_deadline
            {
                self.plan.wake(last_progress(&progress, &pods).plus(deadline));
            }
        }
        self.report_update(service, &progress);
        self.edit_progress(service, |stored| *stored = progress);
    }

    /// Whether the rollout has made no progress within its deadline.
    fn is_stalled(&mut self, rules: &RolloutRules, progress: &WorkloadProgress, pods: &[Pod]) -> bool {
        let Some(deadline) = rules.progress_deadline else { return false };
        let last_progress = last_progress(progress, pods);
        match progress.phase {
            RolloutPhase::Progressing => self.plan.has_come(last_progress.plus(deadline)),
            RolloutPhase::Stalled => last_progress == progress.phase_since,
            RolloutPhase::Paused | RolloutPhase::Complete => false,
        }
    }

    fn report_update(&mut self, service: &Service, progress: &WorkloadProgress) {
        let reported = service.update_status.as_ref();
        let has_old = self.members(service).iter().any(|task| !service.is_current(task));
        let is_complete = progress.phase == RolloutPhase::Complete;
        if reported.is_none() && (is_complete || !has_old) {
            return;
        }
        let (state, message) = match progress.phase {
            RolloutPhase::Progressing => (UpdateState::Updating, "update in progress"),
            RolloutPhase::Paused => (UpdateState::Paused, "its Deployment is paused"),
            RolloutPhase::Stalled => (UpdateState::Paused, "no new pod became ready within the progress deadline"),
            RolloutPhase::Complete => (UpdateState::Completed, "update completed"),
        };
        let started_at = reported.map_or(progress.phase_since, |status| status.started_at);
        let completed_at = is_complete.then_some(progress.phase_since);
        let status = UpdateStatus { state, started_at, completed_at, message: message.to_owned() };
        if reported != Some(&status) {
            self.set_status(service, status);
        }
    }
}

/// The time at which a new pod last became ready, or the start of the phase if that is later.
fn last_progress(progress: &WorkloadProgress, pods: &[Pod]) -> Timestamp {
    let successes = pods.iter().filter(|pod| !pod.is_outdated).filter_map(|pod| pod.task.ran_since);
    successes.fold(progress.phase_since, Ord::max)
}
