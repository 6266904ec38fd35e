//! Makes a deploy wait until its new tasks answer the leader's test requests (the site checks of [`crate::visits`]).
//!
//! While an old task still serves, a new task gets no real requests until the new task has passed a check.

use std::sync::Arc;
use std::time::Duration;

use skep_model::deploys::stack::chores::ServiceStop;
use skep_model::deploys::stack::{Phase, Stack};
use skep_model::monitoring::verdict::ProofState;
use skep_model::services::service::{Service, ServiceSpec, UpdateState};
use skep_model::services::task::{Task, TaskSpec};
use skep_model::{TaskId, Timestamp};
use skep_store::{Format, View};

use super::lookup::{is_going_back, rollout_of, stack_of};
use crate::census::patience;
use crate::plan::Plan;

/// Time for which a deploy waits for the first word on a service. It goes on without one, so that a fault of the
/// checks blocks no deploy.
const FIRST_WORD: Duration = Duration::from_secs(10);

/// Returns the time at which the service's deploy or canary began, while that is under way. A rollback is none.
pub(crate) fn release_of(view: &View, service: &Service) -> Option<Timestamp> {
    let Some(rollout) = rollout_of(view, service) else {
        return view.holding_trial(service).map(|trial| trial.started_at);
    };
    let wanted = view.revision(stack_of(service)?, rollout.revision)?.content.services.get(&service.spec.name)?;
    let is_written = rollout.phase == Phase::Applying && wanted.spec == service.spec;
    let is_tested = is_written && !is_going_back(view, service) && !may_lack_stopped_backend(view, service);
    if is_tested { rollout.begun.get(&service.spec.name).copied() } else { None }
}

/// Whether the deploy leaves the service as it is, beside one that a user has stopped. A gateway's errors then say
/// nothing about the release.
fn may_lack_stopped_backend(view: &View, service: &Service) -> bool {
    let Some(stack) = stack_of(service) else { return false };
    let mut stopped = view.all::<ServiceStop>().filter_map(|stop| view.find_service(stop.name).ok());
    let before = || view.last_good(stack)?.content.services.get(&service.spec.name);
    stopped.any(|other| stack_of(other) == Some(stack) && view.is_stopped(&other.id))
        && before().is_some_and(|entry| entry.spec == service.spec)
}

/// Returns the time at which the rollback of a service that has served or listened began, while that is under way.
pub(crate) fn recovery_of(view: &View, service: &Service) -> Option<Timestamp> {
    let begun = rollout_of(view, service)?.begun.get(&service.spec.name)?;
    let verdict = view.verdict(&service.id)?;
    (is_going_back(view, service) && (verdict.has_served || !verdict.known_ports.is_empty())).then_some(*begun)
}

/// Returns whether a site that is rolled back serves again. Its tasks have run since `all_run_since`.
pub(super) fn recovery(plan: &mut Plan, view: &View, service: &Service, all_run_since: Timestamp) -> ProofState {
    let Some(begun) = recovery_of(view, service) else { return ProofState::Passed };
    let wait = match recovery_proof(view, service) {
        Some(ended @ (ProofState::Passed | ProofState::Failed { .. })) => return ended.clone(),
        Some(ProofState::Pending(_)) => patience(&service.spec),
        None => FIRST_WORD,
    };
    let is_over = plan.has_come(plan.at_the_latest(all_run_since.max(begun)).plus(wait));
    if is_over { ProofState::Passed } else { ProofState::Pending(String::new()) }
}

/// Returns the verdict on the rollback that is under way.
pub(crate) fn recovery_proof<'a>(view: &'a View, service: &Service) -> Option<&'a ProofState> {
    let recovery = view.verdict(&service.id)?.recovery.as_ref()?;
    (Some(recovery.begun) == recovery_of(view, service)).then_some(&recovery.state)
}

/// Returns the verdict on the release that is under way.
pub fn proof<'a>(view: &'a View, service: &Service) -> Option<&'a ProofState> {
    let release = view.verdict(&service.id)?.release.as_ref()?;
    (Some(release.begun) == release_of(view, service)).then_some(&release.state)
}

/// Whether a service of `skep deploy` is being restarted, which changes nothing but its tasks.
pub(crate) fn is_restarting(view: &View, service: &Service) -> bool {
    let is_under_way = service.update_status.as_ref().is_none_or(|update| update.state == UpdateState::Updating);
    let is_forced = |old: &ServiceSpec| {
        let task = &service.spec.task;
        old.task.force_update != task.force_update
            && TaskSpec { force_update: task.force_update, ..old.task.clone() } == *task
    };
    is_under_way
        && view.format() >= Format::FOURTH
        && service.spec.workload.is_none()
        && stack_of(service).is_some_and(|stack| view.get::<Stack>(stack).is_some_and(|it| it.status.rollout.is_none()))
        && service.previous_spec.as_deref().is_some_and(is_forced)
}

/// Whether a new task must answer the leader before it gets visitors. That needs an old task that serves meanwhile.
pub(crate) fn needs_probation(view: &View, service: &Service, replaced: Option<&TaskId>) -> bool {
    let is_served =
        |site: &Service| view.verdict(&site.id).is_some_and(|verdict| verdict.has_served && verdict.outage().is_none());
    // A gateway may name its backends only in its own configuration, so every service beside a site counts.
    let is_backend = || {
        view.verdict(&service.id).is_none_or(|verdict| !verdict.has_served)
            && crate::census::is_visited(view, service)
            && stack_of(service).is_some_and(|stack| view.services_of(stack).any(|other| is_served(other)))
    };
    let stays =
        |task: &Arc<Task>| view.is_up(task) && task.spec_version != service.spec_version && Some(&task.id) != replaced;
    let is_judged = |stored: &Service| {
        release_of(view, stored).or_else(|| recovery_of(view, stored)).is_some() || is_restarting(view, stored)
    };
    view.service(&service.id).is_some_and(|stored| stored.spec_version == service.spec_version && is_judged(stored))
        && view.tasks_of_service(&service.id).any(stays)
        // Last, because it reads the whole stack.
        && (is_served(service) || is_backend())
}

/// Whether the deploy need not wait for the service's verdict any longer. Its tasks have run since `all_run_since`.
pub(super) fn is_proven(plan: &mut Plan, view: &View, service: &Service, all_run_since: Timestamp) -> bool {
    let has_routes = skep_routes::selection::may_have_routes(&service.spec) && crate::census::is_visited(view, service);
    let wait = match proof(view, service) {
        Some(ProofState::Passed) => return true,
        Some(ProofState::Failed { .. }) => return false,
        Some(ProofState::Pending(_)) => patience(&service.spec).saturating_mul(2),
        None if has_routes && !is_going_back(view, service) => FIRST_WORD,
        None => return !matches!(recovery(plan, view, service, all_run_since), ProofState::Pending(_)),
    };
    let begun = release_of(view, service).unwrap_or(plan.now());
    plan.has_come(plan.at_the_latest(all_run_since.max(begun)).plus(wait))
}
