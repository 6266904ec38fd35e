//! Tracks the leader's unanswered requests to nodes, for task logs or for a connection to a node's container engine.
//!
//! Each request has a number. The node answers by opening a new stream to the leader, and identifies the request by
//! that number.

use std::collections::BTreeMap;

use skep_cluster::message::{Down, LogPart, LogRequest, LogSubscription};
use skep_cluster::transport::proto::Envelope;
use skep_model::{NodeId, TaskId};
use skep_store::View;
use tokio::sync::mpsc;
use tonic::metadata::{Ascii, MetadataValue};

use super::session::Session;

/// Receiver of a log subscription's lines.
pub(crate) type LogSink = mpsc::Sender<LogPart>;

/// This end of a connection to a node.
pub(crate) struct TunnelEnds {
    pub(crate) to_node: mpsc::Receiver<Envelope>,
    pub(crate) from_node: mpsc::Sender<Envelope>,
    /// Header that names the manager which the node may call instead.
    pub(crate) direct: Option<MetadataValue<Ascii>>,
}

/// Answer to a node that presents its number.
pub(crate) enum Reached {
    Here(TunnelEnds),
    /// The node should call this address; if it cannot, it may come back.
    Elsewhere(MetadataValue<Ascii>),
}

#[derive(Default)]
pub(super) struct PendingRequests {
    next: u64,
    subscriptions: BTreeMap<u64, (NodeId, LogSink)>,
    connections: BTreeMap<u64, (NodeId, TunnelEnds)>,
}

impl PendingRequests {
    fn number(&mut self) -> u64 {
        let number = self.next;
        self.next += 1;
        number
    }

    /// Drops requests that nobody waits for any more, and those to nodes that are gone.
    pub(super) fn retain(&mut self, sessions: &BTreeMap<NodeId, Session>) {
        self.connections.retain(|_, (node, ends)| !ends.from_node.is_closed() && sessions.contains_key(node));
        self.subscriptions.retain(|_, (node, sink)| !sink.is_closed() && sessions.contains_key(node));
    }

    /// Requests the logs from the tasks' nodes. The sink gets an error at once for a node without a session.
    pub(super) fn subscribe(
        &mut self,
        view: &View,
        sessions: &BTreeMap<NodeId, Session>,
        tasks: &[TaskId],
        request: &LogRequest,
        sink: &LogSink,
    ) {
        let mut by_node: BTreeMap<NodeId, Vec<TaskId>> = BTreeMap::new();
        for task in tasks.iter().filter_map(|id| view.task(id)) {
            if let Some(node_id) = &task.node_id {
                by_node.entry(node_id.clone()).or_default().push(task.id.clone());
            }
        }
        for (node_id, tasks) in by_node {
            let id = self.number();
            let subscription = LogSubscription { id, tasks: tasks.clone(), request: request.clone() };
            if sessions.get(&node_id).is_some_and(|s| s.send(&Down::Subscribe(subscription))) {
                self.subscriptions.insert(id, (node_id, sink.clone()));
                continue;
            }
            for task_id in tasks {
                // The logs of a removed node are gone for good, like those of a removed task.
                let error = view.node(&node_id).map(|_| format!("node {node_id} is not available"));
                let _ = sink.try_send(LogPart::Ended { task_id, error });
            }
        }
    }

    /// Returns the sink of a subscription that was sent to this node.
    pub(super) fn sink(&mut self, id: u64, node_id: &NodeId) -> Option<LogSink> {
        taken(&mut self.subscriptions, id, node_id)
    }

    /// Asks a node for a connection. Returns false if the node has no session.
    pub(super) fn reach(&mut self, sessions: &BTreeMap<NodeId, Session>, node_id: NodeId, ends: TunnelEnds) -> bool {
        let id = self.number();
        let told = sessions.get(&node_id).is_some_and(|s| s.send(&Down::Reach(id)));
        if told {
            self.connections.insert(id, (node_id, ends));
        }
        told
    }

    /// Returns the connection that this node was asked for, or the manager to call if the node prefers that.
    pub(super) fn connection(&mut self, id: u64, node_id: &NodeId, directly: bool) -> Option<Reached> {
        let request = self.connections.get(&id).filter(|(asked, _)| directly && asked == node_id);
        if let Some(direct) = request.and_then(|(_, ends)| ends.direct.clone()) {
            return Some(Reached::Elsewhere(direct));
        }
        taken(&mut self.connections, id, node_id).map(Reached::Here)
    }
}

/// Removes the request and returns it, but only for the node that was asked.
fn taken<T>(requests: &mut BTreeMap<u64, (NodeId, T)>, id: u64, node_id: &NodeId) -> Option<T> {
    let its_own = requests.get(&id).is_some_and(|(asked, _)| asked == node_id);
    its_own.then(|| requests.remove(&id)).flatten().map(|(_, request)| request)
}
