//! Finds the hosts whose load balancers and proxies have not yet applied the state up to a given index of the Raft log.

use std::collections::BTreeMap;

use skep_model::NodeId;
use skep_model::nodes::node::NodeState;
use skep_store::View;

use super::{Affected, Sessions};

/// The question whether every connected host has applied the state at an index.
pub struct Confirmation<S> {
    index: u64,
    /// The session and number of the message that completes that state, for each host. `None` until all are sent.
    messages: Option<BTreeMap<NodeId, (S, u64)>>,
}

impl<S> Confirmation<S> {
    pub fn new(index: u64) -> Self {
        Self { index, messages: None }
    }
}

impl<S: Clone + PartialEq> Sessions<S> {
    /// Returns the hosts that have not confirmed yet. Call it after [`tell`](Self::tell); `noted` is the index up to
    /// which changes were [noted](Self::note). A host that is down or disconnected is not waited for.
    pub fn lagging(&self, view: &View, noted: u64, confirmation: &mut Confirmation<S>) -> Vec<NodeId> {
        let is_all_told =
            noted >= confirmation.index && self.news.affected == Affected::Nobody && self.queue.is_empty();
        if confirmation.messages.is_none() && is_all_told {
            let sent = self.open.iter().map(|(node, session)| {
                (node.clone(), (session.id.clone(), session.sequence + u64::from(session.needs_all)))
            });
            confirmation.messages = Some(sent.collect());
        }
        let has_confirmed = |node: &NodeId| {
            let (Some(messages), Some(session)) = (&confirmation.messages, self.open.get(node)) else { return false };
            // The first message of a later session has the whole state.
            let needed = messages.get(node).filter(|(id, _)| *id == session.id).map_or(1, |(_, sequence)| *sequence);
            self.balancers.has_applied(node, needed)
        };
        let expected = view.nodes().filter(|node| matches!(node.status.state, NodeState::Ready | NodeState::Unknown));
        expected.map(|node| node.id.clone()).filter(|node| !has_confirmed(node)).collect()
    }
}
