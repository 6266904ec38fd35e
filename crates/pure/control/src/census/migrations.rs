//! Which jobs are migrations, and when they may start tasks.

use skep_model::STACK_LABEL;
use skep_model::service::Service;
use skep_model::stack::{Content, Phase, Stack};
use skep_store::View;

/// Whether the service is a job that others wait for. Its task is never replaced, because it may have run.
pub(crate) fn is_migration(view: &View, service: &Service) -> bool {
    let Some(stack) = service.spec.labels.get(STACK_LABEL).filter(|_| service.spec.mode.is_job()) else { return false };
    let name = &service.spec.name;
    let has_spec = |content: &Content| content.services.get(name).is_some_and(|entry| entry.spec == service.spec);
    view.revisions(stack).iter().any(|revision| has_spec(&revision.content) && revision.content.is_migration(name))
}

/// Whether the service is a migration that must not begin, because its deploy has failed, has ended or is not due.
pub(crate) fn is_barred_migration(view: &View, service: &Service) -> bool {
    let rollout =
        service.spec.labels.get(STACK_LABEL).and_then(|stack| view.get::<Stack>(stack)?.status.rollout.as_ref());
    !rollout.is_some_and(|rollout| rollout.phase == Phase::Applying) && is_migration(view, service)
}
