//! The main phase of a deploy: creates or updates each of the stack's services once its `depends_on` conditions are
//! met. At the end it removes the services that the Compose file no longer has.

use skep_model::deploys::stack::{Condition, Content, Failure, Outcome, Revision, Rollout, StackService};
use skep_model::services::service::Service;
use skep_store::{Change, View};

use super::Next;
use super::health::{Health, Watch};
use super::lookup::{in_order, service_of};
use super::write::converge;
use crate::ctx::IdSource;
use crate::dirty::Dirty;
use crate::plan::Plan;

/// Judges only the services that `dirty` marks, so that a long chain of them does not cost its length at every step.
pub(super) fn step(
    plan: &mut Plan,
    view: &View,
    dirty: &Dirty,
    wanted: &Revision,
    rollout: &mut Rollout,
    ids: &mut dyn IdSource,
) -> Next {
    let (stack, content, now) = (wanted.stack.as_str(), &wanted.content, plan.now());
    let good = view.last_good(stack);
    let as_wanted = |name: &str| service_of(view, stack, name).filter(|it| it.spec == content.services[name].spec);
    let is_migration = |service: &Service| service.spec.mode.is_job() && content.is_migration(&service.spec.name);
    let mut due = Vec::new();
    let mut is_any_waiting = false;
    for name in in_order(content) {
        let entry = &content.services[name];
        let begun = rollout.begun.get(name).copied();
        let health_of = |other: &str| {
            Some(Health::in_revision(view, wanted, rollout.begun.get(other).and_then(|_| as_wanted(other))?))
        };
        if begun.is_none() && closed_gates(content, entry, health_of).next().is_some() {
            is_any_waiting = true;
            continue;
        }
        if begun.is_none() {
            rollout.begun.insert(name.to_owned(), now);
        }
        let Some(service) = as_wanted(name) else {
            due.push(&entry.spec);
            continue;
        };
        if begun.is_some() && !dirty.has_service(&service.id) && !dirty.stacks.contains(stack) {
            continue;
        }
        let (since, health) = (begun.unwrap_or(now), Health::in_revision(view, wanted, service));
        let is_lenient = good.is_none_or(|good| !good.content.services.contains_key(name));
        let watch = Watch { since, is_migration: is_migration(service), is_lenient };
        if let Some(failure) = watch.failure(view, service, &health, now) {
            return Next::Fail(failure);
        }
        if let Some((_, given_up_at)) = super::health::with_broken_check(view, service) {
            plan.wake(given_up_at);
        }
        if let Some(deadline) = health.deadline(service, since) {
            plan.wake(deadline);
        }
    }
    // Nothing is written before all written services are judged, so that a failure stops the deploy at once.
    for spec in &due {
        if let Err(refused) = converge(plan, stack, content, spec, ids) {
            let service = spec.name.clone();
            return Next::Fail(Failure { reason: format!("{service} was refused: {refused}"), service, task: None });
        }
    }
    if is_any_waiting || !due.is_empty() {
        return Next::Wait;
    }
    let is_done = |service: &Service, plan: &mut Plan| {
        let health = Health::of(view, service);
        if is_migration(service) {
            health.meets(Condition::Completed)
        } else {
            health.has_lasted(plan, service) && super::proof::is_proven(plan, view, service, health.all_run_since)
        }
    };
    if !content.services.keys().filter_map(|name| as_wanted(name)).all(|service| is_done(service, plan)) {
        return Next::Wait;
    }
    let mut next = Next::End(Outcome::Deployed);
    for service in view.services_of(stack).filter(|service| !content.services.contains_key(&service.spec.name)) {
        plan.push(Change::RemoveService { service_id: service.id.clone() });
        next = Next::Wait;
    }
    next
}

/// Returns the names of the services that this one still waits for. `health_of` knows those that have their spec of the
/// revision, and whose own gates have opened.
pub(super) fn closed_gates<'a>(
    content: &'a Content,
    entry: &'a StackService,
    health_of: impl Fn(&str) -> Option<Health>,
) -> impl Iterator<Item = &'a String> {
    let gates = entry.gates.iter().filter(|gate| content.services.contains_key(&gate.service));
    let closed = gates.filter(move |gate| !health_of(&gate.service).is_some_and(|health| health.meets(gate.condition)));
    closed.map(|gate| &gate.service)
}
