//! The leader's state machine for deploys: brings a stack's services to the wanted revision, or back to the last good
//! revision after a failure (ADR 0032).
//!
//! ```text
//!   Fetching --> Applying --> Deployed
//!      |            |
//!      +------------+--> TakingBack --> TakenBack | NotRestored
//! ```
//!
//! A *revision* is the stored content of one deploy. In `Fetching` the nodes pull the images, and in `Applying` the
//! services change. `TakingBack` is the rollback. It ends as `TakenBack` if the services are as before, and as
//! `NotRestored` if they are not.
//!
//! The leader writes a service's spec only if it differs from the spec in the revision. So a new leader does not repeat
//! the writes of the previous leader, and no migration job runs twice.
//!
//! The modules `apply` and `rollback` decide the order of the services, `health` judges the tasks, and `write` changes
//! a service. `data` has the backup or the restore that may come between `Fetching` and `Applying`. Before that,
//! [`sealed`] may try the revision on a copy of the stack.

mod apply;
mod conversion;
mod data;
mod dependencies;
mod health;
pub(crate) mod images;
mod leftovers;
mod lookup;
mod progress;
mod proof;
mod rollback;
pub mod sealed;
mod sweep;
#[cfg(test)]
mod tests;
mod upgrade_check;
mod write;

use skep_model::Timestamp;
use skep_model::deploys::stack::{
    DataStep, Ended, Failure, Origin, Outcome, Phase, Revision, Rollout, Stack, StackStatus,
};
use skep_model::deploys::validate::DEFAULT_UPDATE_DEADLINE;
use skep_model::resource::Stored;
use skep_store::View;

pub(crate) use self::data::stop_other_releases;
pub(crate) use self::dependencies::{SILENT_START, dependencies_ready_at, may_try_again, restarted_dependencies};
pub use self::dependencies::{is_forgiven, used_services};
pub use self::health::{is_healthy, stopping_tasks};
use self::images::Readiness;
pub use self::images::{ImageOrders, image_of_pods, images_in_use, kept_images, unpublished_image_of_tasks};
pub(crate) use self::lookup::{
    has_good_revision, in_order, is_deployed, is_going_back, is_rolling_out, rollout_of, service_of, stack_of,
};
pub use self::progress::{ServiceProgress, Step, progress};
pub use self::proof::proof;
pub(crate) use self::proof::{is_restarting, needs_probation, recovery_of, recovery_proof, release_of};
pub(crate) use self::rollback::keeps_new_image;
pub(crate) use self::upgrade_check::upgrade_checks;
use crate::ctx::IdSource;
use crate::dirty::Dirty;
use crate::faults::Part;
use crate::plan::Plan;

/// The result of one step of a phase.
enum Next {
    Wait,
    Fail(Failure),
    End(Outcome),
}

pub(crate) fn reconcile(plan: &mut Plan, dirty: &Dirty, ids: &mut dyn IdSource) {
    let view = plan.view().clone();
    let may_have_leftovers = dirty.everything || dirty.resources || dirty.world || dirty.freed;
    for stack in view.all::<Stack>().filter(|_| !view.is_recovering()) {
        let part = || Part::Stack(stack.name.to_owned());
        if stack.spec.is_busy(stack.status) {
            plan.part(part(), |plan| advance(plan, &view, dirty, &stack, ids));
        } else if may_have_leftovers {
            plan.part(part(), |plan| leftovers::remove(plan, &view, &stack));
        }
    }
    if !view.is_recovering() {
        plan.part(Part::Step("the sealed copies"), |plan| sealed::reconcile(plan, &view, ids));
    }
    if may_have_leftovers {
        plan.part(Part::Step("the removed previews"), |plan| leftovers::remove_previews(plan, &view));
    }
    if dirty.everything && view.is_converted() {
        plan.part(Part::Step("the old secrets and configs"), sweep::unused_versions);
    }
}

fn advance(plan: &mut Plan, view: &View, dirty: &Dirty, stack: &Stored<'_, Stack>, ids: &mut dyn IdSource) {
    let mut status = stack.status.clone();
    data::note_swap(plan, view, stack.name, &mut status);
    let is_interrupted = stack.spec.is_edited || stack.spec.is_removed;
    let is_current = status.rollout.as_ref().is_some_and(|rollout| rollout.revision == stack.spec.wanted);

    match view.revision(stack.name, stack.spec.wanted).filter(|_| !is_interrupted) {
        None => end_up_to(view, stack, &mut status, stack.spec.wanted, &Outcome::Interrupted, plan.now()),
        Some(_) if !is_current && lookup::has_running_migration(view, stack.name) => return,
        Some(wanted) => {
            if !is_current {
                end_up_to(view, stack, &mut status, wanted.number - 1, &Outcome::Superseded, plan.now());
                status.rollout = Some(enter(wanted.number, Phase::Fetching, plan.now()));
            }
            // The stack's change comes first in the log, and guards the changes of the services.
            let place = plan.reserve();
            step(plan, view, dirty, wanted, &mut status, ids);
            plan.fill(place, view.put(stack.with_status(status)));
            return;
        }
    }
    plan.push(view.put(stack.with_status(status)));
}

fn enter(revision: u64, phase: Phase, since: Timestamp) -> Rollout {
    Rollout { revision, phase, since, begun: Default::default() }
}

/// Ends the rollout, and gives an outcome to every revision up to `last` that waits for one.
fn end_up_to(
    view: &View,
    stack: &Stored<'_, Stack>,
    status: &mut StackStatus,
    last: u64,
    outcome: &Outcome,
    at: Timestamp,
) {
    status.rollout = None;
    let deployed = view.revisions(stack.name).into_iter().filter(|revision| revision.origin != Origin::Found);
    // The wanted number counts even without its revision, or the stack would stay busy.
    let numbers = deployed.map(|revision| revision.number).chain([stack.spec.wanted]);
    for number in numbers.filter(|number| *number <= last) {
        status.ended.entry(number).or_insert_with(|| Ended { at, outcome: outcome.clone() });
    }
}

fn step(
    plan: &mut Plan,
    view: &View,
    dirty: &Dirty,
    wanted: &Revision,
    status: &mut StackStatus,
    ids: &mut dyn IdSource,
) {
    let Some(rollout) = &mut status.rollout else { return };
    let prepared = match &rollout.phase {
        Phase::Fetching => fetch(plan, view, wanted, rollout.since)
            .or_else(|| upgrade_check::await_checks(plan, view, wanted, rollout.since))
            .or_else(|| sealed::begin_try(plan, view, wanted, rollout))
            .or_else(|| data::begin(plan, view, wanted, rollout, ids)),
        Phase::Trying => sealed::await_try(view, wanted).or_else(|| data::begin(plan, view, wanted, rollout, ids)),
        Phase::Closing => data::begin(plan, view, wanted, rollout, ids),
        Phase::BackingUp(run) | Phase::Restoring(run) => data::follow(plan, view, wanted, &run.clone(), rollout, ids),
        Phase::Applying | Phase::TakingBack { .. } => None,
    };
    let next = match rollout.phase.clone() {
        Phase::Fetching | Phase::Trying | Phase::Closing | Phase::BackingUp(_) | Phase::Restoring(_) => prepared
            .unwrap_or_else(|| {
                *rollout = enter(wanted.number, Phase::Applying, plan.now());

                apply::step(plan, view, dirty, wanted, rollout, ids)
            }),
        Phase::Applying => apply::step(plan, view, dirty, wanted, rollout, ids),
        Phase::TakingBack { to, failure } => rollback::step(plan, view, wanted, to, &failure, rollout, ids),
    };
    let has_reached_all = rollout.phase == Phase::Applying && rollout.begun.len() == wanted.content.services.len();
    status.has_data_of.take_if(|number| *number != wanted.number && has_reached_all);
    let outcome = match next {
        Next::Wait => return,
        Next::End(outcome) => outcome,
        Next::Fail(failure)
            if let Some(restored) = status.has_data_of.and_then(|it| view.revision(&wanted.stack, it))
                && matches!(restored.data_step, DataStep::Restore(_)) =>
        {
            Outcome::NotRestored { failure, left: data::replaced(restored) }
        }
        Next::Fail(failure) => match view.last_good(&wanted.stack) {
            Some(good) => {
                *rollout = enter(wanted.number, Phase::TakingBack { to: good.number, failure }, plan.now());
                return;
            }
            None if plan.view().services_of(&wanted.stack).next().is_none() => {
                Outcome::TakenBack { failure, migrations: Vec::new() }
            }
            None => {
                let stays = "The stack has no good revision to return to, so its services stay for inspection.";
                Outcome::NotRestored { failure, left: vec![stays.to_owned()] }
            }
        },
    };
    status.has_data_of.take_if(|_| outcome == Outcome::Deployed);
    status.rollout = None;
    status.ended.insert(wanted.number, Ended { at: plan.now(), outcome });
}

/// Returns `None` once the nodes have the images.
fn fetch(plan: &mut Plan, view: &View, wanted: &Revision, since: Timestamp) -> Option<Next> {
    let fail = |service: String, reason: String| Next::Fail(Failure { service, task: None, reason });
    match images::readiness(view, wanted) {
        Readiness::Ready => None,
        Readiness::Failed { service, reason } => Some(fail(service, reason)),
        Readiness::Waiting => {
            let services = wanted.content.services.values();
            let longest = services.map(|service| crate::census::patience(&service.spec)).max();
            let patience = longest.unwrap_or(DEFAULT_UPDATE_DEADLINE);
            if !plan.has_come(since.plus(patience)) {
                return Some(Next::Wait);
            }
            let time = skep_model::time::in_words(patience);
            let advice = "the label skep.update-deadline allows more";
            Some(fail(String::new(), format!("the nodes did not fetch the images within {time}; {advice}")))
        }
    }
}
