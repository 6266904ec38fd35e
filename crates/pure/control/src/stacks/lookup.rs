//! Finds a stack's services and migration jobs in the swarm's state, and sorts the services by their dependencies.

use std::sync::Arc;

use skep_model::STACK_LABEL;
use skep_model::deploys::stack::{Content, Origin, Phase, Rollout, Stack};
use skep_model::services::service::Service;
use skep_model::services::task::Task;
use skep_store::View;

use crate::census::is_migration;

pub(crate) fn stack_of(service: &Service) -> Option<&str> {
    service.spec.labels.get(STACK_LABEL).map(String::as_str)
}

/// Returns the stack's service of this full name.
pub(crate) fn service_of<'a>(view: &'a View, stack: &str, name: &str) -> Option<&'a Arc<Service>> {
    view.service_named(name).filter(|found| found.spec.name == name && stack_of(found) == Some(stack))
}

/// Whether a deploy of the service's stack is under way. The deploy then decides about a rollback, not the service.
pub(crate) fn is_rolling_out(view: &View, service: &Service) -> bool {
    rollout_of(view, service).is_some()
}

/// Whether the service is as a deploy has written it, so that Compose's rules hold for it and not Swarm's.
pub(crate) fn is_deployed(view: &View, service: &Service) -> bool {
    let stack = stack_of(service).and_then(|stack| view.get::<Stack>(stack));
    stack.is_some_and(|stack| stack.status.rollout.is_some() || !stack.spec.is_edited)
}

/// Whether the last deploy that succeeded has had the service.
pub(crate) fn has_good_revision(view: &View, service: &Service) -> bool {
    let good = stack_of(service).and_then(|stack| view.last_good(stack));
    good.is_some_and(|good| good.content.services.contains_key(&service.spec.name))
}

/// Whether the service's stack is returning to an earlier revision, after a failure or on request.
pub(crate) fn is_going_back(view: &View, service: &Service) -> bool {
    let Some(stack) = stack_of(service).and_then(|stack| view.get::<Stack>(stack)) else { return false };
    stack.status.rollout.as_ref().is_some_and(|rollout| {
        let origin = view.revision(stack.name, rollout.revision).map(|revision| &revision.origin);
        matches!(rollout.phase, Phase::TakingBack { .. }) || matches!(origin, Some(Origin::Rollback { .. }))
    })
}

pub(super) fn has_running_migration(view: &View, stack: &str) -> bool {
    view.services_of(stack).any(|service| is_migrating(view, service))
}

pub(super) fn is_migrating(view: &View, service: &Service) -> bool {
    let may_run = |task: &Arc<Task>| task.is_live() && task.node_id.is_some() && !view.is_lost(task);
    is_migration(view, service) && view.tasks_of_service(&service.id).any(may_run)
}

/// Returns the names of the services, each after those that it waits for: level by level, and by name within a level.
pub(crate) fn in_order(content: &Content) -> Vec<&str> {
    let names = Vec::from_iter(content.services.keys().map(String::as_str));
    // Pairs of positions in `names`: a service, and one that waits for it.
    let mut gates = Vec::new();
    let mut closed_gates = vec![0_usize; names.len()];
    for (waiter, entry) in content.services.values().enumerate() {
        for awaited in entry.gates.iter().filter_map(|gate| names.binary_search(&gate.service.as_str()).ok()) {
            gates.push((awaited, waiter));
            closed_gates[waiter] += 1;
        }
    }
    gates.sort_unstable();
    let mut ordered = Vec::from_iter((0..names.len()).filter(|position| closed_gates[*position] == 0));
    let mut level = 0..ordered.len();
    while !level.is_empty() {
        for index in level.clone() {
            let done = ordered[index];
            let from = &gates[gates.partition_point(|(awaited, _)| *awaited < done)..];
            for (_, waiter) in from.iter().take_while(|(awaited, _)| *awaited == done) {
                closed_gates[*waiter] -= 1;
                ordered.extend((closed_gates[*waiter] == 0).then_some(*waiter));
            }
        }
        level = level.end..ordered.len();
        ordered[level.clone()].sort_unstable();
    }
    // The loader refuses cycles. This only keeps the list whole.
    ordered.extend((0..names.len()).filter(|position| closed_gates[*position] > 0));
    ordered.into_iter().map(|position| names[position]).collect()
}

pub(crate) fn rollout_of<'a>(view: &'a View, service: &Service) -> Option<&'a Rollout> {
    view.get::<Stack>(stack_of(service)?)?.status.rollout.as_ref()
}
