//! Invariant: once the swarm has settled, the leader has nothing left to do. A full reconciliation of any manager's
//! copy of the state returns no changes.

use skep_control::{Ctx, Dirty, SeededIds, tick};

use super::{Holds, Invariant, Settled};

pub(crate) struct Quiet;

impl Invariant for Quiet {
    fn settled(&mut self, world: &Settled) -> Holds {
        for (host, view) in &world.managers {
            let mut ids = SeededIds(1);
            let decision = tick(
                view,
                &Dirty::all(),
                &mut Ctx { now: world.clock, steady_since: world.steady_since, ids: &mut ids },
            );
            if let Some(change) = decision.changes.first() {
                return Err(format!(
                    "{host} would still do {} things, the first of them {change:?}",
                    decision.changes.len()
                ));
            }
        }
        Ok(())
    }
}
