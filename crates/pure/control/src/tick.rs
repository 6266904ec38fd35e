//! One decision of the leader. It covers everything that a change causes, so that a new service's tasks are created,
//! given addresses and assigned in one log entry.

use skep_store::View;

use crate::ctx::{Ctx, Decision};
use crate::dirty::Dirty;
use crate::plan::Plan;
use crate::{allocate, orchestrate, resources, schedule, stacks, volumes};

/// Decides what is due. An empty decision means that nothing has to be done before `wake_at`, or before something is
/// marked again.
///
/// The caller proposes `changes` (see [`crate::split`]), marks what the resulting events concern, and calls again.
/// When `wake_at` has passed, it calls with [`Dirty::all`].
pub fn tick(view: &View, dirty: &Dirty, ctx: &mut Ctx<'_>) -> Decision {
    let mut plan = Plan::new(view, ctx.now, ctx.steady_since);
    resources::reconcile(&mut plan, dirty);
    allocate::networks_and_nodes(&mut plan, dirty);
    allocate::services(&mut plan, dirty);
    allocate::published_pods(&mut plan);
    volumes::remember_data(&mut plan, dirty);
    let planned = plan.len();
    volumes::reconcile(&mut plan, dirty, ctx.ids);
    // A task that is stopped for its volume gets its successor in the same decision, so its slot is never empty.
    let dirty = if plan.len() > planned { &Dirty::all() } else { dirty };
    if dirty.everything {
        schedule::enforce_requirements(&mut plan);
    }
    orchestrate::reconcile(&mut plan, dirty, ctx.ids);
    schedule::move_tasks(&mut plan, dirty, ctx.ids);
    volumes::register(&mut plan, dirty, ctx.ids);
    allocate::tasks(&mut plan);
    let placed = schedule::assign(plan.view(), plan.now());
    // Stacks are planned apart and come last: a service's new spec gets its version from the log, so no task can be
    // made from it in the same decision.
    let mut deploys = Plan::new(view, ctx.now, ctx.steady_since);
    stacks::reconcile(&mut deploys, dirty, ctx.ids);
    let wake_at = plan.wake_at().into_iter().chain(deploys.wake_at()).min();
    let mut changes = plan.conclude(placed);
    changes.extend(deploys.conclude(Vec::new()));
    Decision { changes, wake_at }
}
