//! Invariant: once the swarm has settled, the managers are exactly the nodes that users have asked to be managers. The
//! roles in the node objects and the list of Raft voters must both agree with that.

use std::collections::BTreeSet;

use skep_model::nodes::node::{NodeState, Role};

use super::{Holds, Invariant, Settled};
use crate::world::roles::seats;

pub(crate) struct Members;

impl Invariant for Members {
    fn settled(&mut self, world: &Settled) -> Holds {
        let Some((host, view)) = world.managers.first() else { return Err("nobody manages".into()) };
        for node in view.nodes() {
            // Its host has left, or never learned that it had joined, and will not follow the role.
            let is_nobody = matches!(node.status.state, NodeState::Down | NodeState::Unknown);
            if is_nobody && node.manager.is_none() {
                continue;
            }
            let (name, shall) = (&node.description.hostname, node.spec.role);
            if node.role != shall || node.manager.is_some() != (shall == Role::Manager) {
                return Err(format!("{name} shall be a {shall:?} and is not: {:?}, {:?}", node.role, node.manager));
            }
        }
        let seats = seats(view);
        let voters: BTreeSet<u64> = world.members.iter().filter(|(_, votes)| *votes).map(|(id, _)| *id).collect();
        if voters != seats || world.members.len() != voters.len() {
            return Err(format!("{host} has the managers {seats:?}, and consensus has {:?}", world.members));
        }
        if world.managers.len() != seats.len() {
            return Err(format!("{} hosts manage, of {}", world.managers.len(), seats.len()));
        }
        Ok(())
    }
}
