//! Decides whether a service is ready for requests again after it was started or restarted. All commands that wait for
//! a service outside a deploy use this answer.

use skep_model::Timestamp;
use skep_model::monitoring::overview::StartProof;
use skep_model::monitoring::verdict::ProofState;
use skep_model::services::service::Service;
use skep_model::services::task::TaskState;
use skep_store::View;

use super::Sites;
use super::backends::is_backend;
use crate::census::longest_start;
use crate::stacks::{is_healthy, is_rolling_out};

/// The time at which the newest task that runs was made. It tells one start from another.
pub(super) fn last_start(view: &View, service: &Service) -> Option<Timestamp> {
    view.tasks_of_service(&service.id).filter(|task| view.is_up(task)).map(|task| task.meta.created_at).max()
}

/// Whether a task waits for its health check, and follows no task that has failed.
fn is_warming_up(view: &View, service: &Service, now: Timestamp) -> bool {
    view.tasks_of_service(&service.id).filter(|task| task.is_live()).any(|task| {
        let replaced = task.replaces.as_ref().and_then(|id| view.task(id));
        task.status.state == TaskState::Starting
            && now.since(task.meta.created_at) < longest_start(service)
            && task.status.check.as_ref().is_none_or(|check| check.allowance().is_none())
            && task.failures_in_place().is_none()
            && replaced.is_none_or(|old| !old.status.state.ended_by_itself())
    })
}

pub fn start_proof(view: &View, service: &Service, now: Timestamp) -> StartProof {
    if !is_healthy(view, service) {
        return if is_warming_up(view, service, now) { StartProof::Pending } else { StartProof::Unknown };
    }
    let is_judged = view.verdict(&service.id).is_some() && {
        let sites = Sites::of(view);
        sites.by_service.contains_key(&service.id) || is_backend(view, &sites, service)
    };
    // A deploy has its own proof.
    let Some(started_at) = last_start(view, service).filter(|_| is_judged && !is_rolling_out(view, service)) else {
        return StartProof::Passed;
    };
    let proof = view.verdict(&service.id).and_then(|verdict| verdict.recovery.as_ref());
    match proof.filter(|proof| proof.begun >= started_at).map(|proof| &proof.state) {
        None | Some(ProofState::Pending(_)) => StartProof::Pending,
        Some(ProofState::Passed) => StartProof::Passed,
        Some(ProofState::Failed { .. }) => StartProof::Failed,
    }
}
