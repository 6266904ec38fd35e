//! The reconcilers for *resources*, which are skep's own kinds of objects in the store. For example, one reconciler
//! removes the records of expired dashboard sessions.
//!
//! The reconcilers run when any resource has changed, at the times that they request with [`Plan::wake`], and whenever
//! the leader reconciles everything.
//!
//! A reconciler never changes and removes the same resource in one decision. A removal must name the resource's
//! version, and the version of a changed resource is known only once the change is in the Raft log.

use std::time::Duration;

use skep_model::admin::access::{EndedSession, OpenSession};
use skep_model::clock::DOUBT;
use skep_model::monitoring::alerts::Silence;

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
    let is_past = |end| plan.removal_time(end, DOUBT) <= plan.now();
    let expired = view.all::<EndedSession>().filter(|ended| is_past(ended.spec.0.plus(CLOCK_MARGIN)));
    let over = view
        .all::<OpenSession>()
        .filter(|open| is_past(open.spec.ends))
        .filter_map(|open| view.delete::<OpenSession>(open.name));
    let removals = Vec::from_iter(expired.filter_map(|ended| view.delete::<EndedSession>(ended.name)).chain(over));
    for removal in removals {
        plan.push(removal);
    }
}

fn forget_ended_silences(plan: &mut Plan) {
    let view = plan.view().clone();
    for silence in view.all::<Silence>() {
        if plan.has_come(plan.removal_time(silence.spec.until, DOUBT))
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

    #[test]
    fn a_clock_that_is_ahead_does_not_undo_a_sign_out() {
        let mut world = World::new(1);
        world.apply(vec![Change::Migrate]);
        world.apply(vec![world.view().put(Resource::new("ended", EndedSession(world.now.plus(DOUBT))))]);
        world.set_clock(world.now.plus(DOUBT * 182));
        assert_eq!(world.view().all::<EndedSession>().count(), 1);
    }
}
