//! Reaches a task's container on another node: finds the node, and opens a connection to that node's container API.

use std::sync::Arc;
use std::time::Duration;

use skep_cluster::transport::pack;
use skep_cluster::transport::proto::Envelope;
use skep_cluster::transport::splice::{DIRECT_HEADER, Direct, IN_FLIGHT, splice};
use skep_cluster::{NodeError, Result};
use skep_model::NodeId;
use skep_model::nodes::node::NodeState;
use skep_model::services::task::{Task, TaskState};
use skep_store::{SlotKey, View};
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Request;

use super::Node;
use crate::boxed;
use crate::manager::{Manager, TunnelEnds};

/// Time to wait for a node's answer.
const PATIENCE: Duration = Duration::from_secs(5);
const LOOK_AGAIN: Duration = Duration::from_millis(100);
const BUFFER: usize = 64 * 1024;

/// A task's container on any node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteContainer {
    pub node_id: NodeId,
    pub container_id: String,
}

impl Node {
    /// Finds a task's container on any node: by its id or a prefix, by its name `web.1.<task>`, or by `web.1` or
    /// `agent.node2` for the one that is running; with `tasks`, also by the task's id. Returns `None` if it is unknown
    /// or this node is not a manager. Another container of a pod has its name after that of the task: `web.1.vpn`.
    pub fn remote_container(&self, reference: &str, tasks: bool) -> Result<Option<RemoteContainer>> {
        let Ok(manager) = self.inner.manager() else { return Ok(None) };
        let found = find_container(&manager.view(), reference, tasks)?;
        Ok(found
            .and_then(|(task, container_id)| Some(RemoteContainer { node_id: task.node_id.clone()?, container_id })))
    }

    /// Returns the task and the id of a container on any node, by the references of [`Self::remote_container`].
    pub fn task_of_container(&self, reference: &str) -> Result<Option<(Arc<Task>, String)>> {
        find_container(&self.view()?, reference, true)
    }

    /// Opens a connection on which that node serves HTTP for its tasks' containers.
    #[boxed]
    pub async fn reach(&self, node_id: &NodeId) -> Result<DuplexStream> {
        let manager = self.inner.manager()?;
        let view = manager.view();
        let node = view.node(node_id);
        let name = node.map_or_else(|| node_id.to_string(), |n| format!("{} ({node_id})", n.description.hostname));
        let gone = |what: &str| NodeError::Unreachable(format!("node {name} {what}: its containers cannot be reached"));
        match node.map(|n| n.status.state) {
            None => return Err(gone("was removed")),
            Some(NodeState::Down) => return Err(gone("is down")),
            Some(NodeState::Ready | NodeState::Unknown | NodeState::Disconnected) => {}
        }
        // After a change of leader, nodes have no session for a moment.
        let mut why = "does not answer";
        let connected = async {
            loop {
                match connect(&manager, node_id).await {
                    Some(connection) => return connection,
                    None => why = "is not connected to the leader",
                }
                tokio::time::sleep(LOOK_AGAIN).await;
            }
        };
        let connected = tokio::time::timeout(PATIENCE, connected).await;
        connected.map_err(|_| gone(why))
    }
}

fn find_container(view: &View, reference: &str, tasks: bool) -> Result<Option<(Arc<Task>, String)>> {
    if let Some(task) = find(view, reference, tasks)? {
        let ids = || task.status.container_ids();
        let id = ids().find(|id| id.starts_with(reference)).or_else(|| ids().next());
        return Ok(id.map(|id| (task.clone(), id.to_owned())));
    }
    let Some((of_task, name)) = reference.rsplit_once('.').filter(|(of_task, _)| of_task.contains('.')) else {
        return Ok(None);
    };
    Ok(find(view, of_task, false)?.and_then(|task| {
        let (_, report) = task.container_reports().find(|(lifecycle, _)| lifecycle.name == name)?;
        Some((task.clone(), report.container_id.clone()))
    }))
}

fn find<'v>(view: &'v View, reference: &str, tasks: bool) -> Result<Option<&'v Arc<Task>>> {
    if let Some((_, last)) = reference.rsplit_once('.') {
        let named = last.parse().ok().and_then(|id| view.task(&id)).filter(|task| task.name() == reference);
        if named.is_some() {
            return Ok(named);
        }
        let (name, place) = reference.split_once('.').unwrap_or_default();
        let node = || Some(SlotKey::Node(view.find_node(place).ok()?.id.clone()));
        let slot = place.parse().ok().map(SlotKey::Slot).or_else(node).zip(view.find_service(name).ok());
        // A container that is not healthy yet runs before its task does, and so do those of a pod.
        let runs = |t: &&Arc<Task>| t.is_live() && (t.status.state >= TaskState::Starting || t.status.pod.is_some());
        return Ok(slot.and_then(|(slot, service)| {
            view.tasks_of_slot(&service.id, &slot).filter(runs).max_by_key(|t| (t.status.state, t.meta.created_at))
        }));
    }
    if tasks && let Some(task) = reference.parse().ok().and_then(|id| view.task(&id)) {
        return Ok(Some(task));
    }
    if reference.is_empty() || !reference.bytes().all(|b| b.is_ascii_hexdigit()) {
        return Ok(None);
    }
    let has = |t: &&Arc<Task>| t.status.container_ids().any(|id| id.starts_with(reference));
    let mut found = view.tasks().filter(has);
    match (found.next(), found.next()) {
        (Some(_), Some(_)) => {
            Err(NodeError::BadRequest(format!("Multiple IDs found with provided prefix: {reference}")))
        }
        (found, _) => Ok(found),
    }
}

/// Requests the connection through the leader, which has the node's session. Returns `None` if there is no session.
async fn connect(manager: &Manager, node_id: &NodeId) -> Option<DuplexStream> {
    let (ours, theirs) = tokio::io::duplex(BUFFER);
    let (outgoing, to_node) = mpsc::channel::<Envelope>(IN_FLIGHT);
    let (from_node, mut incoming) = mpsc::channel(IN_FLIGHT);
    let ends = TunnelEnds { to_node, from_node, direct: None };
    if let Some(dispatcher) = manager.dispatcher() {
        if !dispatcher.reach(node_id.clone(), ends).await {
            return None;
        }
        incoming.recv().await?;
        tokio::spawn(splice(theirs, ReceiverStream::new(incoming), outgoing));
        return Some(ours);
    }
    let expected = manager.calls().expect(node_id.clone(), ends);
    let direct = Direct { address: manager.address().to_string(), ticket: expected.ticket };
    let (by_leader, pieces) = mpsc::channel::<Envelope>(IN_FLIGHT);
    by_leader.send(pack(node_id)).await.ok()?;
    let mut request = Request::new(ReceiverStream::new(pieces));
    request.metadata_mut().insert(DIRECT_HEADER, direct.to_string().parse().ok()?);
    let call = manager.leader_connection()?.control().reach(request).await;
    let mut from_leader = call.ok()?.into_inner();
    // The node calls this manager or, if it cannot, the leader; never both.
    tokio::select! {
        Some(_) = incoming.recv() => drop(tokio::spawn(splice(theirs, ReceiverStream::new(incoming), outgoing))),
        Some(Ok(_)) = from_leader.next() => {
            drop(tokio::spawn(splice(theirs, from_leader.map_while(std::result::Result::ok), by_leader)));
        }
        else => return None,
    }
    Some(ours)
}
