//! Writes the services of a revision, each once its gates are open, and removes the others at the end.

use std::collections::BTreeMap;

use skep_model::stack::{Condition, Content, Failure, Outcome, Revision, Rollout, StackService};
use skep_store::{Change, View};

use super::Next;
use super::health::{Health, Watch};
use super::lookup::{in_order, service_of};
use super::write::converge;
use crate::ctx::IdSource;
use crate::plan::Plan;

/// The health of the services that have their spec of the revision, and whose gates have opened.
pub(super) type Written<'a> = BTreeMap<&'a str, Health>;

pub(super) fn step(
    plan: &mut Plan,
    view: &View,
    wanted: &Revision,
    rollout: &mut Rollout,
    ids: &mut dyn IdSource,
) -> Next {
    let (stack, content, now) = (wanted.stack.as_str(), &wanted.content, plan.now());
    let good = view.last_good(stack);
    let mut written = Written::new();
    let mut due = Vec::new();
    let mut is_done = true;
    for name in in_order(content) {
        let entry = &content.services[name];
        if !rollout.begun.contains_key(name) && closed_gates(content, entry, &written).next().is_some() {
            is_done = false;
            continue;
        }
        let since = *rollout.begun.entry(name.to_owned()).or_insert(now);
        let Some(service) = service_of(view, stack, name).filter(|service| service.spec == entry.spec) else {
            due.push(&entry.spec);
            continue;
        };
        let health = Health::of(view, service);
        let is_migration = service.spec.mode.is_job() && content.is_migration(name);
        let is_lenient = good.is_none_or(|good| !good.content.services.contains_key(name));
        if let Some(failure) = (Watch { since, is_migration, is_lenient }).failure(view, service, &health, now) {
            return Next::Fail(failure);
        }
        if let Some(deadline) = health.deadline(service, since) {
            plan.wake(deadline);
        }
        is_done &= if is_migration { health.meets(Condition::Completed) } else { health.has_lasted(plan, service) };
        written.insert(name, health);
    }
    // Nothing is written before all written services are judged, so that a failure stops the deploy at once.
    for spec in &due {
        if let Err(refused) = converge(plan, stack, content, spec, ids) {
            let service = spec.name.clone();
            return Next::Fail(Failure { reason: format!("{service} was refused: {refused}"), service, task: None });
        }
    }
    if !is_done || !due.is_empty() {
        return Next::Wait;
    }
    let mut next = Next::End(Outcome::Deployed);
    for service in view.services_of(stack).filter(|service| !content.services.contains_key(&service.spec.name)) {
        plan.push(Change::RemoveService { service_id: service.id.clone() });
        next = Next::Wait;
    }
    next
}

/// Returns the names of the services that this one still waits for.
pub(super) fn closed_gates<'a>(
    content: &'a Content,
    entry: &'a StackService,
    written: &'a Written<'_>,
) -> impl Iterator<Item = &'a String> {
    let gates = entry.gates.iter().filter(|gate| content.services.contains_key(&gate.service));
    let closed = gates.filter(|gate| !written.get(&*gate.service).is_some_and(|health| health.meets(gate.condition)));
    closed.map(|gate| &gate.service)
}
