//! Lets a manager that is not the leader reach another node on behalf of an API client. The manager cannot dial that
//! node, so the node dials the manager, and this module accepts the connection.
//!
//! The leader only tells the node to dial. The connection does not pass through the leader, so it survives a change of
//! leader.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use skep_model::NodeId;
use skep_os::locked;

use super::dispatcher::TunnelEnds;

#[derive(Default)]
pub(crate) struct Calls(Mutex<BTreeMap<u64, (NodeId, TunnelEnds)>>);

/// Accepts the node's call until dropped.
pub(crate) struct Expected<'c> {
    calls: &'c Calls,
    /// Random, so that nobody can guess it and it never matches one from before a restart of this daemon.
    pub(crate) ticket: u64,
}

impl Calls {
    pub(crate) fn expect(&self, node_id: NodeId, ends: TunnelEnds) -> Expected<'_> {
        let ticket = rand::random();
        self.waiting().insert(ticket, (node_id, ends));
        Expected { calls: self, ticket }
    }

    /// Returns the ends to connect with this node's call.
    pub(super) fn answered(&self, ticket: u64, node_id: &NodeId) -> Option<TunnelEnds> {
        let mut waiting = self.waiting();
        let its_own = waiting.get(&ticket).is_some_and(|(asked, _)| asked == node_id);
        its_own.then(|| waiting.remove(&ticket)).flatten().map(|(_, ends)| ends)
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeMap<u64, (NodeId, TunnelEnds)>> {
        locked(&self.0)
    }
}

impl Drop for Expected<'_> {
    fn drop(&mut self) {
        self.calls.waiting().remove(&self.ticket);
    }
}
