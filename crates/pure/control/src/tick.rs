//! `tick`, one pass of the leader's reconciliation. A pass covers everything that a change causes, so that a new
//! service's tasks are created, given addresses and assigned in one log entry.

use std::rc::Rc;

use skep_store::{Change, View};

use crate::ctx::{Ctx, Decision};
use crate::dirty::Dirty;
use crate::faults::{Isolation, Part};
use crate::plan::Plan;
use crate::{allocate, orchestrate, resources, schedule, stacks, volumes};

/// Decides what is due. An empty decision means that nothing has to be done before one of its timers is due, or
/// before something is marked again.
///
/// The caller proposes `changes` (see [`crate::split`]), marks what the resulting events concern, and calls again.
/// It keeps the [`Timers`](crate::Timers), and marks the subjects of those that are due.
pub fn tick(view: &View, dirty: &Dirty, ctx: &mut Ctx<'_>) -> Decision {
    decide(view, dirty, ctx, &Rc::default())
}

/// Like [`tick()`], but a panic leaves out only the object or the step that it is about, and becomes a fault.
pub(crate) fn tick_isolated(view: &View, dirty: &Dirty, ctx: &mut Ctx<'_>) -> Decision {
    Isolation::decide(view, |isolation| decide(view, dirty, ctx, isolation))
}

pub(crate) fn decide(view: &View, dirty: &Dirty, ctx: &mut Ctx<'_>, isolation: &Rc<Isolation>) -> Decision {
    let mut plan = Plan::new(view, ctx.now, ctx.steady_since).isolated(isolation);
    plan.part(Part::Step("the sign-outs"), |plan| resources::reconcile(plan, dirty));
    plan.part(Part::Step("nginx-proxy's passwords"), |plan| crate::routing::htpasswd::remember(plan, dirty));
    plan.part(Part::Step("the networks"), |plan| allocate::networks_and_nodes(plan, dirty));
    plan.part(Part::Step("the services' addresses"), |plan| allocate::services(plan, dirty));
    plan.part(Part::Step("the published pods"), |plan| allocate::published_pods(plan, dirty));
    plan.part(Part::Volumes, |plan| volumes::remember_data(plan, dirty));
    let planned = plan.len();
    plan.part(Part::Volumes, |plan| volumes::reconcile(plan, dirty, ctx.ids));
    plan.part(Part::Backups, stacks::stop_other_releases);
    let dirty = &after_volumes(&plan, planned, dirty);
    plan.part(Part::Step("the nodes' constraints"), |plan| schedule::enforce_requirements(plan, dirty));
    orchestrate::reconcile(&mut plan, dirty, ctx.ids);
    plan.part(Part::Step("the moves of tasks"), |plan| schedule::move_tasks(plan, dirty, ctx.ids));
    plan.part(Part::Volumes, |plan| volumes::register(plan, dirty, ctx.ids));
    plan.part(Part::Step("the tasks' addresses"), allocate::tasks);
    let mut placed = Vec::new();
    plan.part(Part::Step("the scheduling"), |plan| placed = schedule::assign(plan.view(), plan.now(), isolation));
    // Stacks are planned apart and come last: a service's new spec gets its version from the log, so no task can be
    // made from it in the same decision.
    let mut deploys = Plan::new(view, ctx.now, ctx.steady_since).isolated(isolation);
    stacks::reconcile(&mut deploys, dirty, ctx.ids);
    deploys.part(Part::Backups, |plan| volumes::keep_loaders(plan, dirty, stacks::upgrade_checks, ctx.ids));
    let mut timers = plan.take_timers();
    timers.add(&deploys.take_timers());
    let mut changes = plan.conclude(placed);
    changes.extend(deploys.conclude(Vec::new()));
    Decision { changes, timers, faults: isolation.take_faults() }
}

/// Returns the marks for the steps after the volumes, whose changes begin at `first`.
fn after_volumes(plan: &Plan, first: usize, dirty: &Dirty) -> Dirty {
    // A task that is stopped for its volume gets its successor in the same decision, so its slot is never empty. It can
    // be of a service that has no volumes any more.
    let stops_a_task = plan.changes_from(first).any(|change| matches!(change, Change::SetTaskDesired { .. }));
    if dirty.everything || stops_a_task {
        Dirty::all()
    } else if dirty.volumes || plan.len() > first {
        volumes::with_users(plan.view(), dirty)
    } else {
        dirty.clone()
    }
}
