//! Canary releases: tries a new task template on a few extra tasks before the update replaces any old task.
//!
//! Each extra task, a *canary*, shares a slot with an old task, as in a start-first update. During the trial, the other
//! orchestrators ignore the canaries, and keep the slots filled with tasks of the previous template. If the trial
//! succeeds, the rolling update counts the canaries' slots as already updated.

use std::sync::Arc;
use std::time::Duration;

use skep_access::{Caller, Denied, Facts, Intent, admit};
use skep_model::deploys::automation::Feature;
use skep_model::deploys::automation::canary::{Canary, Trial, TrialVerdict};
use skep_model::monitoring::verdict::ProofState;
use skep_model::routing::load::Comparison;
use skep_model::services::service::{Service, UpdateState};
use skep_model::services::task::{Task, TaskState};
use skep_model::time::in_words;
use skep_store::{SlotKey, View};

use super::slot::slots;
use super::update::{due, status};
use super::{ServiceReconciler, TaskStart, reap};
use crate::census::{Attempt, may_keep};
use crate::stacks::{is_going_back, is_rolling_out};

/// A new leader watches a canary for this long before it lets it pass, because the stored start is by another clock.
const WATCHED_BY_THIS_LEADER: Duration = Duration::from_mins(1);

impl ServiceReconciler<'_> {
    /// Begins or ends a trial, and rolls back after a failed one.
    pub(super) fn judge_canary(&mut self, service: &Service) {
        let policy = self.plan.view().policy::<Canary>(&service.spec);
        let last = self.plan.view().automation(&service.id).and_then(|record| record.trial.clone());
        if let Some(open) = last.as_ref().filter(|trial| trial.verdict.is_none()) {
            self.judge(service, policy, open);
        }
        // Scaling clears the status of the update, but must not roll out a template that has failed.
        if let Some(failed @ Trial { verdict: Some(TrialVerdict::Failed(_)), .. }) = &last
            && policy.is_some()
            && service.update_status.is_none()
            && is_about(failed, service)
            && has_old_tasks(self.plan.view(), service)
        {
            self.show_trial(service, failed);
        }
        let is_untried = last.is_none_or(|trial| trial.spec_version != service.spec_version);
        if let Some(policy) = policy.filter(|_| is_untried && needs_trial(self.plan.view(), service)) {
            let trial = Trial { spec_version: service.spec_version, started_at: self.plan.now(), ..Trial::default() };
            self.plan.edit_automation(service, |record| record.trial = Some(trial));
            let text = format!("A canary gets {}% of the requests for {}.", policy.percent, in_words(policy.duration));
            self.plan.note(service, Feature::Canary, &text);
        }
        let Some(stored) = self.plan.view().service(&service.id).cloned() else { return };
        let Some(trial) = self.plan.view().holding_trial(&stored).cloned() else { return };
        match (&trial.verdict, stored.update_status.as_ref().map(|update| update.state)) {
            (None, None) => self.show_trial(service, &trial),
            (Some(TrialVerdict::Failed(reason)), Some(UpdateState::Updating)) => {
                self.roll_back_canary(service, &trial, reason)
            }
            _ => {}
        }
    }

    fn show_trial(&mut self, service: &Service, trial: &Trial) {
        self.set_status(service, status(UpdateState::Updating, trial.started_at, "update with a canary in progress"));
    }

    fn judge(&mut self, service: &Service, policy: Option<Canary>, trial: &Trial) {
        let (verdict, text) = if !is_about(trial, service) {
            (TrialVerdict::Superseded, "The canary ended, because the service was updated or rolled back.".to_owned())
        } else if let Some(reason) = why_previous_is_forbidden(self.plan.view(), service, trial) {
            let text = format!("The update goes on without a canary, because the old tasks may not be kept: {reason}.");
            (TrialVerdict::Passed, text)
        } else if let Some(reason) = self.canary_failure(service, trial) {
            // A change of the spec clears the status, without which a failed trial would not hold.
            self.show_trial(service, trial);
            let text = format!("The canary failed: {reason}.");
            (TrialVerdict::Failed(reason), text)
        } else if let Some(policy) = policy {
            if !self.has_lasted(service, policy, trial) {
                return;
            }
            let counts = trial.counts;
            if counts.speaks_against_canary() {
                self.show_trial(service, trial);
                let reason = format!("at the end of its time it had {counts}");
                (TrialVerdict::Failed(reason.clone()), format!("The canary failed: {reason}."))
            } else if counts.new.requests == 0 {
                (
                    TrialVerdict::Passed,
                    "The canary got no request through the proxy, so it passed by its health alone.".to_owned(),
                )
            } else {
                (TrialVerdict::Passed, format!("The canary passed with {counts}."))
            }
        } else {
            (TrialVerdict::Passed, "The canary's label was removed, so the update goes on.".to_owned())
        };
        self.plan
            .edit_automation(service, |record| record.trial = Some(Trial { verdict: Some(verdict), ..trial.clone() }));
        self.plan.note(service, Feature::Canary, &text);
    }

    fn canary_failure(&mut self, service: &Service, trial: &Trial) -> Option<String> {
        for task in canaries(self.plan.view(), service).iter().filter(|task| task.is_wanted()) {
            let (name, error) = (task.slot_name(), task.status.cause());
            let cause = if error.is_empty() { String::new() } else { format!(": {error:.300}") };
            match Attempt::of(task) {
                Attempt::Ended => return Some(format!("its task {name} ended{cause}")),
                Attempt::Restarted(failures) => return Some(format!("in its task {name}, {:.300}", failures.last)),
                Attempt::Starting | Attempt::Stopped if self.plan.has_come(due(self.plan.view(), service, task)) => {
                    return Some(format!("its task {name} did not run in time{cause}"));
                }
                Attempt::Starting | Attempt::Stopped | Attempt::Ready => {}
            }
        }
        if let Some(ProofState::Failed { reason, .. }) = crate::stacks::proof(self.plan.view(), service) {
            return Some(reason.trim_end_matches('.').to_owned());
        }
        (trial.counts.score() >= Comparison::FAILING_SCORE).then(|| format!("it had {}", trial.counts))
    }

    fn has_lasted(&mut self, service: &Service, policy: Canary, trial: &Trial) -> bool {
        let now = self.plan.now();
        let serves = |task: &Arc<Task>| task.is_wanted() && task.is_ready();
        // A service that was scaled to zero meanwhile has nothing to try.
        let has_tasks = self.plan.view().tasks_of_service(&service.id).any(|task| task.is_wanted());
        if has_tasks && !canaries(self.plan.view(), service).iter().any(serves) {
            return false;
        }
        let since = trial.serving_since.map_or(now, |since| since.min(now));
        if trial.serving_since != Some(since) {
            let serving = Trial { serving_since: Some(since), ..trial.clone() };
            self.plan.edit_automation(service, |record| record.trial = Some(serving));
        }
        let watched_until = self.plan.at_the_latest(since).plus(policy.duration.min(WATCHED_BY_THIS_LEADER));
        self.plan.has_come(since.plus(policy.duration).max(watched_until))
    }

    /// In a deploy the update only pauses, and the deploy rolls the whole stack back.
    fn roll_back_canary(&mut self, service: &Service, trial: &Trial, reason: &str) {
        let mut message = format!("the canary failed: {reason}");
        if !is_rolling_out(self.plan.view(), service) {
            let text = format!("update rolled back because {message}");
            match self.roll_back(service, status(UpdateState::RollbackStarted, self.plan.now(), &text)) {
                Ok(()) => return,
                Err(obstacle) => message = format!("{message}; {obstacle}"),
            }
        }
        self.set_status(service, status(UpdateState::Paused, trial.started_at, &message));
    }

    /// Keeps the slots on the `previous` template, and the canaries beside them.
    pub(super) fn with_canary(&mut self, service: &Service, previous: &Service) {
        self.fill_slots(previous);
        let slots = slots(self.plan.view(), &service.id);
        let occupied = Vec::from_iter(slots.values().filter(|slot| slot.wanted().next().is_some()));
        self.retire_old(previous, &occupied);

        let view = self.plan.view().clone();
        let is_open = view.holding_trial(service).is_some_and(|trial| trial.verdict.is_none());
        let percent = view.policy::<Canary>(&service.spec).filter(|_| is_open).map_or(0, |policy| policy.percent);
        let count = (occupied.len() * usize::from(percent)).div_ceil(100);
        let mut lacking = Vec::from_iter(occupied.iter().take(count).map(|slot| &slot.key));
        for task in canaries(&view, service).iter().filter(|task| task.is_wanted()) {
            let may_stay = task.is_live() && task.node_id.as_ref().is_none_or(|node| may_keep(view.node(node)));
            match lacking.iter().position(|key| may_stay && SlotKey::of(task).as_ref() == Some(key)) {
                Some(position) => _ = lacking.remove(position),
                None => self.desire(&task.id, TaskState::Shutdown),
            }
        }
        for key in lacking {
            self.create(service, key, TaskStart::at_once());
        }
        self.start_due(previous);
        reap::history(self.plan, previous);
    }
}

fn canaries(view: &View, service: &Service) -> Vec<Arc<Task>> {
    view.tasks_of_service(&service.id).filter(|task| task.spec_version == service.spec_version).cloned().collect()
}

/// Whether this trial is for the present template, and an older template exists to compare with. There is none if a
/// user's write reached the log just before the trial did: then the previous spec has the new template, too.
fn is_about(trial: &Trial, service: &Service) -> bool {
    trial.spec_version == service.spec_version
        && service.previous_spec_version.is_some_and(|previous| previous != service.spec_version)
}

/// A trial starts tasks of the previous spec, so it needs the rights of a rollback. Otherwise an operator's label would
/// keep a privilege that an admin has taken away.
fn why_previous_is_forbidden(view: &View, service: &Service, trial: &Trial) -> Option<String> {
    let status = status(UpdateState::RollbackStarted, trial.started_at, "");
    let intent = Intent::RollBackFailedUpdate { service_id: service.id.clone(), status };
    match admit(view, &Caller::OWNER, &intent, &Facts::default()) {
        Err(Denied::Forbidden(reason)) => Some(reason),
        Ok(_) | Err(_) => None,
    }
}

fn has_old_tasks(view: &View, service: &Service) -> bool {
    let is_old = |task: &Arc<Task>| {
        task.is_wanted() && task.is_ready() && Some(task.spec_version) == service.previous_spec_version
    };
    view.tasks_of_service(&service.id).any(is_old)
}

/// Whether an update is about to begin, and old tasks run to compare with. A rollback has no trial.
fn needs_trial(view: &View, service: &Service) -> bool {
    service.update_status.is_none()
        && canaries(view, service).is_empty()
        && has_old_tasks(view, service)
        && !is_going_back(view, service)
}
