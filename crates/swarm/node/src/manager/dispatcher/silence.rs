//! Handles nodes whose heartbeats have stopped: probes their hosts, asks their peers about them, and records the nodes
//! that are down.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use skep_cluster::gossip;
use skep_cluster::message::Down;
use skep_cluster::transport::HostsNetwork;
use skep_control::dispatch::{due_keys, managers, rotate_overlay_keys, rotate_tunnel_keys};
use skep_control::large_swarm::is_large;
use skep_model::nodes::node::NodeState;
use skep_store::Change;

use super::Input;
use super::{Command, State};
use crate::clock::now;
use crate::manager::new_network_key;
use crate::runtimes::computing;

/// Limit of simultaneous probes, unless the swarm has more nodes.
const MAX_PROBES: usize = 256;

impl State {
    /// Answers the nodes' heartbeats. Returns false if no answer is due.
    pub(super) fn answer(&mut self) -> bool {
        let answers = self.nodes.answers(self.began.elapsed());
        for (node_id, sent_ms) in &answers {
            if let Some(stream) = self.streams.get(node_id) {
                stream.send(&Down::Heartbeat { sent_ms: *sent_ms });
            }
        }
        !answers.is_empty()
    }

    pub(super) async fn look(&mut self) {
        let view = self.consensus.view();
        let (at, raft_id) = (self.began.elapsed(), self.consensus.raft_id());
        let mut managers = managers(&view).into_iter().filter_map(|(id, _)| view.node(&id));
        let own = managers.find(|node| node.manager.as_ref().is_some_and(|m| m.raft_id == raft_id));
        let mut look = || self.nodes.look(&view, own.map(|node| node.id.clone()), &self.gossip.says(), (at, now()));
        // A check of thousands of nodes would delay the heartbeats of consensus. Followers would then expect such
        // silences, and take longer to replace this leader.
        let due = if self.misses_nodes && is_large(&view) { computing(look) } else { look() };
        self.misses_nodes = !due.missed.is_empty();
        self.end(&due.ended);
        self.gossip.miss(due.missed);
        for (node_id, address) in
            due.probes.into_iter().take(MAX_PROBES.max(view.nodes_len()).saturating_sub(self.probing.len()))
        {
            let own = self.own.clone();
            let port = SocketAddr::new(address, gossip::PORT);
            self.probing.spawn(gossip::probe_port(HostsNetwork::default(), port, async move |probe| {
                if let Some(own) = own.upgrade() {
                    let _ = own.send(Command::Probed { node_id: node_id.clone(), at, probe }).await;
                }
            }));
        }
        let mut changes = due.changes;
        for change in &changes {
            if let Change::SetNodeStatus { node_id, status } = change
                && status.state == NodeState::Down
            {
                tracing::info!(node.id = %node_id, reason = status.message, status.host_answers, "node is down");
            }
        }
        let key_is_gone = view.cluster().is_some_and(|c| c.gossip_key.is_none());
        changes.extend(key_is_gone.then(|| Change::SetGossipKey(gossip::new_key())));
        let rotate = |(network_id, from)| Change::RotateNetworkKeys { network_id, from, next: new_network_key() };
        changes.extend(due_keys(&view, now()).into_iter().map(rotate));
        changes.extend(rotate_tunnel_keys(&view, now(), new_network_key));
        changes.extend(rotate_overlay_keys(&view, now(), new_network_key));
        if !changes.is_empty() {
            let _ = self.inbox.send(Input::Changes(changes)).await;
        }
    }
}

impl Drop for State {
    /// A manager that no longer leads has no missing nodes.
    fn drop(&mut self) {
        self.gossip.miss(BTreeSet::new());
    }
}
