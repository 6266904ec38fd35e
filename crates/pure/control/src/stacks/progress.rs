//! Reports how far each service of a stack has got in a deploy, for display to users.

use std::collections::BTreeMap;

use skep_model::Timestamp;
use skep_model::deploys::stack::{Condition, Outcome, Phase, Revision, Stack, StackService};
use skep_model::monitoring::verdict::ProofState;
use skep_model::services::service::Mode;
use skep_store::View;

use super::apply::closed_gates;
use super::health::Health;
use super::lookup::{in_order, service_of};
use super::proof::{proof, recovery_proof};
use crate::census::monitor;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceProgress {
    pub name: String,
    pub step: Step,
    /// Tasks of the revision that are healthy or have completed.
    pub ready: u64,
    pub wanted: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The spec is not written yet. The names are of the services that it waits for, if any.
    Waiting(Vec<String>),
    Starting,
    /// All tasks are healthy, and the monitor period runs.
    Monitored,
    Done,
    /// This service has failed the deploy, and is not restored.
    Failed,
    Removing,
}

/// Returns the services in the order of the deploy. During and after a rollback they are those of the good revision.
pub fn progress(view: &View, stack: &str, now: Timestamp) -> Vec<ServiceProgress> {
    let Some(stored) = view.get::<Stack>(stack) else { return Vec::new() };
    let rollout = stored.status.rollout.as_ref().filter(|rollout| rollout.revision == stored.spec.wanted);
    let outcome = stored.status.ended.get(&stored.spec.wanted).map(|ended| &ended.outcome);
    let (failure, good) = match (rollout.map(|rollout| &rollout.phase), outcome) {
        (Some(Phase::TakingBack { to, failure }), _) => (Some(failure), view.revision(stack, *to)),
        (_, Some(Outcome::TakenBack { failure, .. })) => (Some(failure), view.last_good(stack)),
        (_, outcome) => (outcome.and_then(Outcome::failure), None),
    };
    let Some(goal) = good.or_else(|| view.revision(stack, stored.spec.wanted)) else { return Vec::new() };
    let mut rows = of_revision(view, goal, now, good.is_some() || outcome.is_some());
    for service in view.services_of(stack).filter(|service| !goal.content.services.contains_key(&service.spec.name)) {
        let health = Health::of(view, service);
        let step = if outcome.is_some() { Step::Done } else { Step::Removing };
        rows.push(ServiceProgress {
            name: service.spec.name.clone(),
            step,
            ready: health.ready,
            wanted: health.wanted,
        });
    }
    for row in rows.iter_mut().filter(|row| failure.is_some_and(|failure| failure.service == row.name)) {
        let old = good.and_then(|good| good.content.services.get(&row.name));
        let is_restored =
            service_of(view, stack, &row.name).is_some_and(|live| old.is_some_and(|old| old.spec == live.spec));
        if !is_restored {
            row.step = Step::Failed;
        }
    }
    rows
}

/// With `keeps_jobs`, no job will be written, so each counts as it is.
fn of_revision(view: &View, goal: &Revision, now: Timestamp, keeps_jobs: bool) -> Vec<ServiceProgress> {
    let mut written = BTreeMap::<&str, Health>::new();
    let mut rows = Vec::new();
    for name in in_order(&goal.content) {
        let entry = &goal.content.services[name];
        let is_kept = keeps_jobs && entry.spec.mode.is_job();
        let service = service_of(view, &goal.stack, name).filter(|live| is_kept || live.spec == entry.spec);
        let Some(service) = service else {
            let step =
                Step::Waiting(closed_gates(&goal.content, entry, |name| written.get(name).copied()).cloned().collect());
            rows.push(ServiceProgress { name: name.to_owned(), step, ready: 0, wanted: wanted_at_first(entry) });
            continue;
        };
        let health = Health::in_revision(view, goal, service);
        let is_migration = entry.spec.mode.is_job() && goal.content.is_migration(name);
        let doubt = match proof(view, service).or_else(|| recovery_proof(view, service)) {
            Some(ProofState::Pending(reason)) => Some(reason),
            Some(ProofState::Passed | ProofState::Failed { .. }) | None => None,
        };
        let step = match health.meets(if is_migration { Condition::Completed } else { Condition::Healthy }) {
            false => Step::Starting,
            true if doubt.is_some_and(|reason| !reason.is_empty()) => Step::Starting,
            true if doubt.is_some() || health.all_run_since.plus(monitor(&service.spec)) > now => Step::Monitored,
            true => Step::Done,
        };
        rows.push(ServiceProgress { name: name.to_owned(), step, ready: health.ready, wanted: health.wanted });
        written.insert(name, health);
    }
    rows
}

/// A global service counts as one task until it is written.
fn wanted_at_first(entry: &StackService) -> u64 {
    match entry.spec.mode {
        Mode::Replicated { replicas } => replicas,
        Mode::ReplicatedJob { total_completions, .. } => total_completions,
        Mode::Global | Mode::GlobalJob => 1,
    }
}
