//! Recognizes migrations (jobs that other services wait for) and services that run only once, and decides when they may
//! start tasks.

use std::time::Duration;

use skep_model::STACK_LABEL;
use skep_model::deploys::stack::{Content, Phase, Stack};
use skep_model::services::service::Service;
use skep_model::services::task::{RestartCondition, Task, TaskState};
use skep_store::{SlotKey, View};

/// Whether the service is a job that others wait for. A task that is lost is never replaced: it may have run.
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

/// Whether a migration's task has reported a failure after which its file asks for another try.
pub(crate) fn is_retried(view: &View, service: &Service, task: &Task) -> bool {
    let is_asked = service.spec.task.restart.is_some_and(|policy| policy.condition == RestartCondition::OnFailure);
    is_asked
        && task.status.state == TaskState::Failed
        && !super::attempt::has_ended_with_host(view, task)
        && !is_barred_migration(view, service)
}

/// Whether the task was the only run of a one-shot. Compose repeats nothing without `restart`, while a server must
/// come back here. So the rule takes only a first run that has ended soon and by itself, of what is no known server.
pub(crate) fn is_failed_one_shot(view: &View, service: &Service, task: &Task) -> bool {
    const LONGEST_RUN: Duration = Duration::from_mins(10);
    /// Higher codes stand for signals, and for the end of the host.
    const OWN_CODES: std::ops::Range<i64> = 1..128;
    let spec = &service.spec;
    let Some(stack) = spec.labels.get(STACK_LABEL) else { return false };
    let has_exited = task.status.container.as_ref().is_some_and(|container| OWN_CODES.contains(&container.exit_code));
    let was_short = task.ran_since.is_none_or(|since| task.status.at.since(since) < LONGEST_RUN);
    if !has_exited
        || !was_short
        || skep_model::services::task_end::is_server(spec)
        || skep_model::data::volume::database::is_server(&spec.task.container)
    {
        return false;
    }
    let has_forerunner = view.tasks_of_service(&service.id).any(|other| {
        other.spec_version == task.spec_version
            && SlotKey::of(other) == SlotKey::of(task)
            && other.ran_since.is_some()
            && other.meta.created_at < task.meta.created_at
    });
    let entries =
        view.revisions(stack).into_iter().rev().filter_map(|revision| revision.content.services.get(&spec.name));
    !has_forerunner
        && entries.into_iter().find(|entry| entry.spec.task == spec.task).is_some_and(|entry| entry.has_no_restart)
}
