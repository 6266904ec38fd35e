//! Tells whether a service has been rolled back, and whether a job belongs to a deploy that was rolled back.

use skep_model::STACK_LABEL;
use skep_model::deploys::automation::cron::is_one_off;
use skep_model::deploys::stack::{Origin, Outcome, Phase, Revision, Stack};
use skep_model::resource::Stored;
use skep_model::services::service::{Service, UpdateState, UpdateStatus};
use skep_store::View;

fn stack_of<'a>(view: &'a View, service: &Service) -> Option<Stored<'a, Stack>> {
    view.get::<Stack>(service.spec.labels.get(STACK_LABEL)?)
}

/// Returns the service's completed rollback after a failure, unless a deploy has succeeded since. After that, and after
/// a rollback on request, the service runs as asked.
pub fn standing_rollback<'a>(view: &View, service: &'a Service) -> Option<&'a UpdateStatus> {
    let update = service.update_status.as_ref().filter(|update| update.state == UpdateState::RollbackCompleted)?;
    let mut deploys = stack_of(view, service).into_iter().flat_map(|stack| stack.status.ended.values());
    let is_settled = deploys.any(|ended| ended.outcome == Outcome::Deployed && ended.at > update.started_at);
    // Only a rollback on request keeps the spec that it has left.
    (!is_settled && service.previous_spec.is_none()).then_some(update)
}

/// Whether the service is a job of a revision that was rolled back, after a failure or on request. It keeps that spec,
/// because writing the old one would run the job. So it must start no more tasks.
pub fn is_rolled_back_job(view: &View, service: &Service) -> bool {
    if !is_one_off(&service.spec) {
        return false;
    }
    let Some(stack) = stack_of(view, service) else { return false };
    let has_spec = |revision: &Revision| {
        revision.content.services.get(&service.spec.name).is_some_and(|entry| entry.spec == service.spec)
    };
    let Some(newest) = view.revisions(stack.name).into_iter().rfind(|revision| has_spec(revision)) else {
        return false;
    };
    let rollout = stack.status.rollout.as_ref().filter(|rollout| rollout.revision == newest.number);
    let outcome = stack.status.ended.get(&newest.number).map(|ended| &ended.outcome);
    let returned_to = match (rollout.map(|rollout| &rollout.phase), outcome, &newest.origin) {
        (Some(Phase::TakingBack { to, .. }), ..) | (_, Some(Outcome::Deployed), Origin::Rollback { to }) => {
            view.revision(stack.name, *to)
        }
        (_, Some(Outcome::TakenBack { .. } | Outcome::NotRestored { .. }), _) => view.last_good(stack.name),
        _ => None,
    };
    returned_to.is_some_and(|revision| !has_spec(revision))
}
