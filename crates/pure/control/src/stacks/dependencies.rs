//! Tolerates a service that crashes while its database is still starting. In a deploy, a service's failures count only
//! once the services that it needs are healthy or listen on their ports.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::data::volume::database;
use skep_model::deploys::stack::{Outcome, Revision, Stack};
use skep_model::services::service::Service;
use skep_model::services::task::{Task, TaskState};
use skep_model::services::task_error::{OOM_KILLED, START_FAILED};
use skep_store::View;

use super::lookup::{rollout_of, stack_of};
use crate::census::{patience, start_allowance};

/// Time after which a dependency without a health check counts as ready, although it listens on no port.
pub(crate) const SILENT_START: Duration = Duration::from_secs(90);

/// Returns the services of its stack that this one needs. Many files lack `depends_on`, so a database and a service
/// that the variables or arguments name count, too.
fn needed<'a>(view: &'a View, service: &'a Service, revision: Option<&Revision>) -> Vec<&'a Arc<Service>> {
    let Some(stack) = stack_of(service) else { return Vec::new() };
    let gates_of = |name: &str| {
        let entry = revision.and_then(|revision| revision.content.services.get(name));
        entry.map_or(&[][..], |entry| &entry.gates)
    };
    let mut awaited = BTreeSet::new();
    let mut pending = vec![&service.spec.name];
    while let Some(name) = pending.pop() {
        pending.extend(gates_of(name).iter().map(|gate| &gate.service).filter(|other| awaited.insert(*other)));
    }
    let container = &service.spec.task.container;
    let texts = container.env.iter().chain(&container.command).chain(&container.args);
    let words = BTreeSet::from_iter(
        texts.flat_map(|text| text.split(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter))),
    );
    let is_needed = |other: &Service| {
        let comes_later = gates_of(&other.spec.name).iter().any(|gate| gate.service == service.spec.name);
        let is_implied = words.contains(other.spec.short_name()) || database::is_server(&other.spec.task.container);
        awaited.contains(&other.spec.name) || (is_implied && !comes_later)
    };
    let others = view.services_of(stack).filter(|other| other.id != service.id && !view.is_scheduled(&other.spec));
    others.filter(|other| is_needed(other)).collect()
}

/// Returns the services that this one uses while it runs. The variables of a database name its clients, not what it
/// uses.
pub fn used_services<'a>(view: &'a View, service: &'a Service) -> Vec<&'a Arc<Service>> {
    if database::is_server(&service.spec.task.container) {
        return Vec::new();
    }
    let stack = stack_of(service).and_then(|name| view.get::<Stack>(name));
    let mut used = needed(view, service, stack.and_then(|stack| view.revision(stack.name, stack.spec.wanted)));
    used.retain(|other| !other.spec.mode.is_job());
    used
}

/// Returns the services that this one needs, and for which the deploy has made tasks.
pub(crate) fn restarted_dependencies<'a>(view: &'a View, service: &'a Service) -> Vec<&'a Arc<Service>> {
    let Some((stack, rollout)) = stack_of(service).zip(rollout_of(view, service)) else { return Vec::new() };
    let Some(revision) = view.get::<Revision>(&Revision::key(stack, rollout.revision)) else { return Vec::new() };
    let mut found = needed(view, service, Some(revision.spec));
    found.retain(|other| view.tasks_of_service(&other.id).any(|task| task.meta.created_at >= revision.meta.created_at));
    found
}

/// Returns the time from which the service's dependencies answer, which may lie ahead. It is `None` outside a deploy,
/// and if they all answered before the deploy reached the service.
pub(crate) fn dependencies_ready_at(view: &View, service: &Service) -> Option<Timestamp> {
    let rollout = rollout_of(view, service)?;
    let begun = |service: &Service| rollout.begun.get(&service.spec.name).copied().unwrap_or(rollout.since);
    let times = restarted_dependencies(view, service).into_iter().map(|other| ready_at(view, other, begun(other)));
    times.max().filter(|ready| *ready > begun(service))
}

fn ready_at(view: &View, service: &Service, begun: Timestamp) -> Timestamp {
    let newest = view
        .tasks_of_service(&service.id)
        .filter(|task| service.is_current(task))
        .max_by_key(|task| task.meta.created_at);
    let Some(task) = newest else { return begun.plus(SILENT_START) };
    let has_check = task
        .spec
        .container
        .healthcheck
        .as_ref()
        .is_some_and(|check| check.test.first().is_some_and(|kind| kind != "NONE"));
    if task.status.state == TaskState::Complete || (has_check && task.is_ready()) {
        task.meta.updated_at.min(begun.plus(patience(&service.spec)))
    } else if task.is_becoming_healthy() || service.spec.mode.is_job() {
        begun.plus(patience(&service.spec))
    } else {
        let listens_since = view.verdict(&service.id).and_then(|verdict| verdict.listens_since);
        let limit = begun.plus(start_allowance(&service.spec, SILENT_START));
        listens_since.filter(|since| *since >= task.meta.created_at).map_or(limit, |since| since.min(limit))
    }
}

/// Whether the task's failure may be the fault of a dependency. The deploy then judges its successors, and the update
/// goes on.
pub(crate) fn may_try_again(view: &View, service: &Service, task: &Task) -> bool {
    let status = &task.status;
    let lacks_program = status.container.as_ref().is_some_and(|container| matches!(container.exit_code, 126 | 127));
    let is_own_fault = lacks_program
        || status.state == TaskState::Rejected
        || [START_FAILED, OOM_KILLED].iter().any(|text| status.error.contains(text));
    !is_own_fault && dependencies_ready_at(view, service).is_some()
}

/// Whether a failure at this time is no sign of a crash loop: its deploy has succeeded, or waits for a dependency.
pub fn is_forgiven(view: &View, service: &Service, task: &Task, at: Timestamp) -> bool {
    let Some(stack) = stack_of(service).and_then(|stack| view.get::<Stack>(stack)) else { return false };
    let had_begun = |number: u64| {
        view.get::<Revision>(&Revision::key(stack.name, number)).is_some_and(|revision| revision.meta.created_at <= at)
    };
    stack
        .status
        .ended
        .iter()
        .any(|(number, ended)| ended.outcome == Outcome::Deployed && ended.at > at && had_begun(*number))
        || may_try_again(view, service, task)
}
