//! Stops and starts services on request, in the order of their dependencies (ADR 0050).

use skep_model::STACK_LABEL;
use skep_model::deploys::stack::chores::ServiceStop;
use skep_model::deploys::stack::{Condition, Gate, Outcome, Stack};
use skep_model::services::service::Service;
use skep_model::services::task::TaskState;
use skep_store::View;

use super::{ServiceReconciler, is_over, reap};
use crate::census::Census;

impl ServiceReconciler<'_> {
    /// Returns true if the service must have no task now, and then stops those that it has. They stay in the
    /// store, because they show where its data is.
    pub(super) fn keep_stopped(&mut self, service: &Service) -> bool {
        let view = self.plan.view();
        let Some(stop) = view.service_stop(&service.id) else { return false };
        let next = next_stage(view, service, stop);
        let may_run = match next {
            None | Some(ServiceStop::Stopping(_)) => true,
            Some(ServiceStop::Deploying) => is_reached_by_deploy(view, service),
            Some(ServiceStop::Stopped | ServiceStop::Starting(_)) => false,
        };
        let tasks = Vec::from_iter(view.tasks_of_service(&service.id).cloned());
        let starts_anew = next.is_none() && *stop != ServiceStop::Deploying && !view.is_scheduled(&service.spec);
        let change = match &next {
            None => view.delete::<ServiceStop>(service.id.as_str()),
            Some(next) => (next != stop).then(|| view.put_stop(&service.id, next.clone())),
        };
        if let Some(change) = change {
            self.plan.push(change);
        }
        // A task that had failed for good would keep its slot empty.
        for task in tasks.iter().filter(|task| starts_anew && task.status.state.ended_by_itself()) {
            self.desire(&task.id, TaskState::Remove);
        }
        if may_run {
            return false;
        }
        self.suspend_schedule(service);
        for task in tasks.iter().filter(|task| task.is_wanted()) {
            self.desire(&task.id, TaskState::Shutdown);
        }
        reap::history(self.plan, service);
        true
    }
}

/// Returns `None` if the service starts.
fn next_stage(view: &View, service: &Service, stop: &ServiceStop) -> Option<ServiceStop> {
    let is_still_stopping = |name: &String| {
        view.service_named(name).is_some_and(|other| {
            view.is_stopped(&other.id) && view.tasks_of_service(&other.id).any(|task| !is_over(view, task))
        })
    };
    match stop {
        ServiceStop::Stopping(dependants) if !dependants.iter().any(is_still_stopping) => Some(ServiceStop::Stopped),
        ServiceStop::Starting(gates) if are_open(view, gates) => None,
        ServiceStop::Deploying => in_deploy(view, service),
        ServiceStop::Stopping(_) | ServiceStop::Stopped | ServiceStop::Starting(_) => Some(stop.clone()),
    }
}

/// A deploy that fails leaves the service stopped, as it was before.
fn in_deploy(view: &View, service: &Service) -> Option<ServiceStop> {
    let stack = view.get::<Stack>(service.spec.labels.get(STACK_LABEL)?)?;
    match stack.status.ended.get(&stack.spec.wanted).map(|ended| &ended.outcome) {
        Some(Outcome::Deployed) => None,
        _ if view.coming_revision(stack.name).is_some() => Some(ServiceStop::Deploying),
        Some(_) | None => Some(ServiceStop::Stopped),
    }
}

fn is_reached_by_deploy(view: &View, service: &Service) -> bool {
    let Some(stack) = service.spec.labels.get(STACK_LABEL).and_then(|name| view.get::<Stack>(name)) else {
        return false;
    };
    let (name, wanted) = (&service.spec.name, stack.spec.wanted);
    let entry = view.revision(stack.name, wanted).and_then(|revision| revision.content.services.get(name));
    let rollout = stack.status.rollout.as_ref().filter(|rollout| rollout.revision == wanted);
    let has_started = view.tasks_of_service(&service.id).any(|task| task.is_live());
    has_started
        || (rollout.is_some_and(|rollout| rollout.begun.contains_key(name))
            && entry.is_some_and(|entry| entry.spec == service.spec))
}

/// A service that is meant to have no task holds up no other.
pub(super) fn are_open(view: &View, gates: &[Gate]) -> bool {
    gates.iter().all(|gate| {
        let Some(other) = view.service_named(&gate.service) else { return true };
        let mut live = view.tasks_of_service(&other.id).filter(|task| task.is_live());
        let has_started = live.any(|task| task.status.state >= TaskState::Starting);
        let census = Census::of(view, other);
        census.missing == 0 || census.running > 0 || (gate.condition == Condition::Started && has_started)
    })
}
