//! Reconcilers of resources. They run when any resource has changed, at the time that they ask for with
//! [`Plan::wake`], and with every full check. None removes a resource that it has changed in the same decision, because
//! a removal is guarded by the version that the log gave it.

use std::time::Duration;

use skep_model::access::{EndedSession, OpenSession};
use skep_model::alerts::Silence;

use crate::dirty::Dirty;
use crate::plan::Plan;

/// Time by which the managers' clocks may differ without bringing an ended session back.
const CLOCK_MARGIN: Duration = Duration::from_hours(1);

pub(crate) fn reconcile(plan: &mut Plan, dirty: &Dirty) {
    // Before the conversion, a plan cannot change resources that have an old form.
    if (dirty.everything || dirty.resources) && plan.view().is_converted() {
        forget_ended_sessions(plan);
        forget_ended_silences(plan);
    }
}

/// Removes the records of a session once its cookie has expired.
fn forget_ended_sessions(plan: &mut Plan) {
    let view = plan.view().clone();
    let now = plan.now();
    let expired = view.all::<EndedSession>().filter(|ended| ended.spec.0.plus(CLOCK_MARGIN) <= now);
    let over = view
        .all::<OpenSession>()
        .filter(|open| open.spec.ends <= now)
        .filter_map(|open| view.delete::<OpenSession>(open.name));
    for removal in expired.filter_map(|ended| view.delete::<EndedSession>(ended.name)).chain(over) {
        plan.push(removal);
    }
}

fn forget_ended_silences(plan: &mut Plan) {
    let view = plan.view().clone();
    for silence in view.all::<Silence>() {
        if plan.has_come(silence.spec.until)
            && let Some(removal) = view.delete::<Silence>(silence.name)
        {
            plan.push(removal);
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_model::Timestamp;
    use skep_model::resource::Resource;
    use skep_store::Change;

    use super::*;
    use crate::tests::World;

    #[test]
    fn an_ended_session_is_remembered_until_its_cookie_has_expired_on_every_clock() {
        let mut world = World::new(1);
        world.now = Timestamp::from_secs(10_000);
        world.apply(vec![Change::Migrate]);
        world.settle();
        for (name, ends) in [("expired", 1_000), ("just-expired", 9_000), ("open", 11_000)] {
            world.apply(vec![world.view().put(Resource::new(name, EndedSession(Timestamp::from_secs(ends))))]);
        }
        world.settle();
        assert_eq!(
            Vec::from_iter(world.view().all::<EndedSession>().map(|ended| ended.name)),
            ["just-expired", "open"]
        );
    }
}
