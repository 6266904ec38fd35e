//! Invariant: a standalone container (`docker run`) on a swarm network keeps its IP address while it runs.
//!
//! The swarm records the container's address in an *attachment*. The attachment must exist after every entry of the
//! replicated log, unless the container's node was removed.
//!
//! Once the swarm has settled, every attachment must belong to a running container. A node that has left the swarm but
//! was not removed may keep its attachments.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use skep_agent::attachments::Key;
use skep_model::NodeId;
use skep_model::nodes::node::NodeState;

use super::{Entry, Holds, Invariant, Settled, State};

#[derive(Default)]
pub(crate) struct Places {
    living: BTreeMap<Key, (Ipv4Addr, NodeId)>,
}

fn has(state: &State, (network, container): &Key, address: Ipv4Addr) -> bool {
    let attachment = state.networks.get(network).and_then(|n| n.attachments.get(container));
    attachment.is_some_and(|attachment| attachment.address == Some(address))
}

impl Invariant for Places {
    fn entry(&mut self, entry: &Entry<'_>) -> Holds {
        self.living.retain(|_, (_, node)| entry.state.nodes.contains_key(node));
        match self.living.iter().find(|(key, (address, _))| !has(entry.state, key, *address)) {
            Some(((_, container), (address, _))) => {
                Err(format!("container {} lives and lost {address} at entry {}", container.short(), entry.index))
            }
            None => Ok(()),
        }
    }

    fn placed(&mut self, key: &Key, address: Ipv4Addr, node: &NodeId, state: &State) -> Holds {
        if !state.nodes.contains_key(node) {
            return Ok(());
        }
        let other = self.living.iter().find(|((network, _), (there, _))| *network == key.0 && *there == address);
        if let Some(((_, other), _)) = other {
            return Err(format!("containers {} and {} both have {address}", other.short(), key.1.short()));
        }
        if !has(state, key, address) {
            return Err(format!("container {} starts with {address}, which is not its own", key.1.short()));
        }
        self.living.insert(key.clone(), (address, node.clone()));
        Ok(())
    }

    fn left(&mut self, key: &Key) {
        self.living.remove(key);
    }

    fn settled(&mut self, world: &Settled) -> Holds {
        for (host, view) in &world.managers {
            let has_left = |node| view.node(node).is_some_and(|node| node.status.state == NodeState::Down);
            let known: BTreeMap<_, _> = view
                .networks()
                .flat_map(|n| n.attachments.iter().map(|(container, a)| ((n.id.clone(), container.clone()), a)))
                .filter(|(_, a)| !has_left(&a.node_id))
                .filter_map(|(key, a)| Some((key, (a.address?, a.node_id.clone()))))
                .collect();
            if known != self.living {
                return Err(format!("{host} has attachments {known:?}, and there are {:?}", self.living));
            }
        }
        Ok(())
    }
}
