//! Retries a volume move that `kubectl drain` has asked for. The leader must retry by itself, because kubectl asks only
//! once and then waits for the pod to end.

use std::time::Duration;

use skep_model::nodes::node::Availability;

use super::drain::plan_drain;
use super::record::{Record, Records};
use super::uses::Uses;
use crate::plan::Plan;

/// Period at which a node is looked for while none can take the volume.
const SEARCH_PERIOD: Duration = Duration::from_secs(30);

/// Runs before the moves, which carry out the request.
pub(super) fn advance(plan: &mut Plan, uses: &Uses, records: &mut Records) {
    for volume in records.iter_mut().filter(|volume| volume.status.evicted_from.is_some()) {
        if uses.mounts(&volume.name).next().is_none() {
            volume.status.evicted_from = None;
        }
        plan.part(uses.part(&volume.name), |plan| renew(plan, volume));
    }
}

fn renew(plan: &mut Plan, Record { name, spec, status }: &mut Record) {
    let view = plan.view().clone();
    let is_cordoned = |id| view.node(id).is_some_and(|node| node.spec.availability == Availability::Pause);
    let Some(home) =
        status.home.node().filter(|home| status.evicted_from.as_ref() == Some(*home) && is_cordoned(*home))
    else {
        status.evicted_from = None;
        return;
    };
    let retry_at = status.failure.as_ref().and_then(|failure| failure.retry_at);
    if spec.move_to.is_none() && status.moving.is_none() && retry_at.is_none_or(|at| plan.has_come(at)) {
        let planned = plan_drain(&view, home).into_iter().find(|drained| drained.name == *name);
        spec.move_to = planned.and_then(|drained| drained.to.ok());
        if let (None, Some(failure)) = (&spec.move_to, &mut status.failure) {
            let next = plan.now().plus(SEARCH_PERIOD);
            failure.retry_at = Some(next);
            plan.wake(next);
        }
    }
}
