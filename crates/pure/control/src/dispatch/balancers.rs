//! Tracks which hosts may still send new connections to which tasks. A task gets its stop signal only when no host
//! sends new connections to it any more.
//!
//! The leader tells a host in a numbered message that a task takes no new connections. The host returns the message's
//! number once its load balancers have dropped the task. Until that answer, the leader assumes that the host still uses
//! the task. Before a host's first answer in a session, the leader assumes that the host uses every task that it was
//! ever told of. The leader does not wait for a host that is down.
//!
//! This state is not stored, because every host tells a new leader which message it has applied.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::nodes::node::NodeState;
use skep_model::services::task::{Task, TaskState};
use skep_model::shared_map::differences;
use skep_model::worker::assignment::{AssignmentSet, Endpoints};
use skep_model::{NetworkId, NodeId, TaskId};
use skep_store::View;

use crate::large_swarm::is_large;

/// What each host with a session was told, and what it has confirmed.
#[derive(Clone, Debug, Default)]
pub struct Balancers {
    hosts: BTreeMap<NodeId, Host>,
    /// Each host's own tasks that wait for other hosts. No set is empty.
    waiting: BTreeMap<NodeId, BTreeSet<TaskId>>,
}

#[derive(Clone, Debug, Default)]
struct Host {
    /// Last message that the host has applied; 0 if none in this session.
    applied: u64,
    /// Its endpoints according to the last message.
    endpoints: Endpoints,
    /// The networks of those.
    networks: BTreeSet<NetworkId>,
    /// Tasks that it must no longer balance over -> first message that said so. Confirmed ones are removed.
    dropped: BTreeMap<TaskId, u64>,
}

impl Host {
    fn may_balance_over(&self, task: &TaskId) -> bool {
        let mut own = self.networks.iter().filter_map(|network| self.endpoints.get(&(network.clone(), task.clone())));
        own.any(|endpoint| endpoint.serving)
    }
}

impl Balancers {
    /// Records a new session. What the host does is unknown until it reports.
    pub fn opened(&mut self, node: NodeId) {
        self.waiting.remove(&node);
        self.hosts.insert(node, Host::default());
    }

    /// Keeps the hosts that still have a session. Sessions end in many ways, so this is not told of each.
    pub fn retain(&mut self, has_session: impl Fn(&NodeId) -> bool) {
        self.hosts.retain(|id, _| has_session(id));
        self.waiting.retain(|id, _| has_session(id));
    }

    /// Records that message `sequence` was sent, which leaves the host with the assignments `set`.
    pub fn told(&mut self, node: &NodeId, sequence: u64, set: &AssignmentSet) {
        let Some(host) = self.hosts.get_mut(node) else { return };
        let before = std::mem::replace(&mut host.endpoints, set.endpoints.clone());
        host.networks = set.networks.keys().cloned().collect();
        for ((_, task), old, _) in differences(&before, &set.endpoints) {
            if old.is_some_and(|endpoint| endpoint.serving) && !host.may_balance_over(task) {
                host.dropped.insert(task.clone(), sequence);
            }
        }
        let waiting =
            BTreeSet::from_iter(stopping(set).map(|task| task.id.clone()).filter(|id| !set.left.contains(id)));
        if waiting.is_empty() {
            self.waiting.remove(node);
        } else {
            self.waiting.insert(node.clone(), waiting);
        }
    }

    /// Whether any task waits for other hosts.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether a task of this host waits for other hosts.
    pub fn is_waiting(&self, node: &NodeId) -> bool {
        self.waiting.contains_key(node)
    }

    /// Records that the host's balancers comply with message `sequence`.
    pub fn applied(&mut self, node: &NodeId, sequence: u64) {
        if let Some(host) = self.hosts.get_mut(node) {
            host.applied = host.applied.max(sequence);
            host.dropped.retain(|_, since| *since > sequence);
        }
    }

    /// Whether the host has confirmed message `sequence` of its session, or a later one.
    pub fn has_applied(&self, node: &NodeId, sequence: u64) -> bool {
        self.hosts.get(node).is_some_and(|host| host.applied >= sequence)
    }

    /// Those of the stopping tasks in `set` that no host sends new connections to. If the service was removed, its
    /// clients are not considered.
    pub fn left(&self, view: &View, set: &AssignmentSet) -> BTreeSet<TaskId> {
        // Asking thousands of hosts about each task is too slow, and none knows a task without an address.
        let is_unknown = |task: &Task| {
            is_large(view) && task.networks.is_empty() && task.status.addresses.is_empty() && task.identity().is_none()
        };
        let left = |t: &&Task| view.service(&t.service_id).is_none() || is_unknown(t) || self.has_left(view, &t.id);
        stopping(set).filter(left).map(|t| t.id.clone()).collect()
    }

    /// Hosts with a task that was waiting and no longer has to.
    pub fn due(&self, view: &View) -> BTreeSet<NodeId> {
        let due = self.waiting.iter().filter(|(_, tasks)| tasks.iter().any(|task| self.has_left(view, task)));
        due.map(|(id, _)| id.clone()).collect()
    }

    fn has_left(&self, view: &View, task: &TaskId) -> bool {
        let without =
            |host: &Host| host.applied > 0 && !host.may_balance_over(task) && !host.dropped.contains_key(task);
        view.nodes()
            .filter(|node| node.status.state != NodeState::Down)
            .all(|node| self.hosts.get(&node.id).is_some_and(without))
    }
}

/// A running task that is rejected was rejected by a manager, and still runs.
fn stopping(set: &AssignmentSet) -> impl Iterator<Item = &Task> {
    let runs = |t: &Task| match t.status.state {
        TaskState::Rejected => t.status.container.is_some(),
        state => !state.is_terminal(),
    };
    set.tasks.values().map(|task| &**task).filter(move |t| t.desired_state > TaskState::Running && runs(t))
}
