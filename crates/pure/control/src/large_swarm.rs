//! The rules for a swarm of more than 256 nodes (ADR 0042). Heartbeats are rarer in such a swarm, and each worker is
//! told only about the nodes that it needs to know.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use skep_model::NodeId;
use skep_model::data::volume::OrderKind;
use skep_model::nodes::node::{Node, NodeState};
use skep_model::worker::assignment::AssignmentSet;
use skep_store::View;

use crate::sharing::{Trust, trust};

/// Most nodes of a swarm that is not large.
pub const MAX_SMALL: usize = 256;
/// Number of nodes in a cell. They share images, and probe each other to learn whether they are cut off.
const CELL_SIZE: u16 = 16;
/// The period in a small swarm.
pub const FAST_HEARTBEAT: Duration = Duration::from_millis(300);

pub fn is_large(view: &View) -> bool {
    view.nodes_len() > MAX_SMALL
}

/// Time for which the leader's sessions stay open without a quorum. In a large swarm the usual cause is a busy manager,
/// and the return of thousands of workers would make it busier.
pub fn quorum_grace(view: &View) -> Duration {
    if is_large(view) { Duration::from_secs(4) } else { Duration::ZERO }
}

/// The period of most workers' heartbeats, or `None` in a small swarm. Up to 5,400 nodes, the leader gets less than
/// 2,000 heartbeats per second.
pub fn heartbeat_period(view: &View) -> Option<Duration> {
    match view.nodes_len() {
        ..=MAX_SMALL => None,
        nodes if nodes <= 2048 => Some(Duration::from_millis(900)),
        _ => Some(Duration::from_millis(1800)),
    }
}

/// The period for the node of `set`. Leases and guards count on quick answers, and a manager must find a new leader
/// soon.
pub(crate) fn heartbeat_period_of(view: &View, node: &Node, set: &AssignmentSet) -> Option<Duration> {
    let usual = heartbeat_period(view)?;
    let has_lease = set.tasks.values().any(|task| !task.status.state.is_terminal() && task.stop_after().is_some());
    Some(if node.manager.is_some() || has_lease || !set.guards.is_empty() { FAST_HEARTBEAT } else { usual })
}

/// How much later than in a small swarm the next heartbeat may come. A worker whose answer came early in its period
/// sends the next one after one and a half periods.
pub(crate) fn heartbeat_slack(period: Duration) -> Duration {
    if period > FAST_HEARTBEAT { period * 3 / 2 } else { Duration::ZERO }
}

/// Managers and builders have images for all nodes, so they know all and are known to all.
fn is_hub(node: &Node) -> bool {
    node.manager.is_some() || trust(node) == Trust::Everything
}

/// The nodes that are asked for an image's name. In a large swarm only the hubs can send an image to every node.
pub fn offering_nodes(view: &View) -> impl Iterator<Item = &Arc<Node>> {
    view.nodes().filter(|node| node.status.state != NodeState::Down && (!is_large(view) || is_hub(node)))
}

pub(crate) fn cell_of(node: &Node) -> Option<u16> {
    node.mesh_index.map(|index| index / CELL_SIZE)
}

/// The nodes that know each other whatever their tasks are.
#[derive(Default)]
pub(crate) struct Neighbours {
    /// Known to all: the hubs, and the node with the narrowest link, from which every host derives the same MTU.
    pub(crate) common: BTreeSet<NodeId>,
    cells: BTreeMap<u16, Vec<NodeId>>,
}

impl Neighbours {
    pub(crate) fn of(view: &View) -> Arc<Self> {
        view.derived(Self::compute)
    }

    fn compute(view: &View) -> Self {
        let mut neighbours = Self::default();
        let mut narrowest = None;
        for node in view.nodes().filter(|node| node.status.vtep().is_some()) {
            if is_hub(node) {
                neighbours.common.insert(node.id.clone());
            }
            if let Some(cell) = cell_of(node) {
                neighbours.cells.entry(cell).or_default().push(node.id.clone());
            }
            // Among equal links the oldest node stays chosen, so that a join changes nothing.
            let link = node.description.link_mtu.map(|mtu| (mtu, node.meta.created_at, &node.id));
            narrowest = narrowest.into_iter().chain(link).min();
        }
        neighbours.common.extend(narrowest.map(|(.., id)| id.clone()));
        neighbours
    }
}

/// Whether the node must be told of all others. Every host sends requests to endpoints on the ingress network and on
/// the proxy's networks, which are those where nodes have an address of their own.
pub(crate) fn knows_all(view: &View, node: &Node, set: &AssignmentSet) -> bool {
    if !is_large(view) || is_hub(node) || !set.tunnel_hosts.is_empty() {
        return true;
    }
    let mut shared =
        set.networks.values().filter(|network| network.spec.ingress || node.attachments.contains_key(&network.id));
    shared.any(|network| {
        let has_task = set.tasks.values().any(|task| !task.status.state.is_terminal() && task.joins(&network.id));
        has_task || network.attachments.values().any(|attachment| attachment.node_id == node.id)
    })
}

/// The nodes that a node deals with, itself included. `set` has its networks, endpoints and orders about volumes.
pub(crate) fn peers(view: &View, node: &Node, set: &AssignmentSet) -> BTreeSet<NodeId> {
    let neighbours = Neighbours::of(view);
    let cell = cell_of(node).and_then(|cell| neighbours.cells.get(&cell)).into_iter().flatten();
    let with_endpoints = set.endpoints.values().map(|endpoint| &endpoint.node_id);
    let attachments = set.networks.values().flat_map(|network| network.attachments.values());
    let with_copies = set.volumes.values().flat_map(|order| partners(&order.kind)).flatten();
    let always = neighbours.common.iter().chain(cell).chain([&node.id]);
    always
        .chain(with_endpoints)
        .chain(attachments.map(|attachment| &attachment.node_id))
        .chain(with_copies)
        .cloned()
        .collect()
}

/// The nodes that a volume's data goes to or comes from.
fn partners(kind: &OrderKind) -> [Option<&NodeId>; 2] {
    match kind {
        OrderKind::Keep { grant, standby, .. } => {
            [grant.as_ref().map(|grant| &grant.node), standby.as_ref().map(|standby| &standby.node)]
        }
        OrderKind::Fetch { from, .. } => [Some(from), None],
        OrderKind::Standby { from, .. } => [from.as_ref(), None],
        OrderKind::Release { .. } => [None, None],
    }
}
