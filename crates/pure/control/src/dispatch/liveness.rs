//! The failure detector: decides when a silent node is down.
//!
//! It combines three sources, because none is sufficient alone (ADR 0009):
//!
//! - The node's session. Its silence may also be the fault of the link or of the leader.
//! - The node's peers ([`Gossip`]). They know whether anybody reaches the node.
//! - The node's kernel ([`PortProbe`]). A host whose daemon is paused or gone still answers a connection.
//!
//! If all three are silent, the host is dead and is soon declared down. Otherwise the node is only slow, and gets more
//! time. Without gossip the session's timeout is longer, and longer still for a node that was late before.
//!
//! The detector's state is only in the leader's memory. A new leader gives every node a full timeout, so that only the
//! time in which this leader was listening counts as silence.
//!
//! The argument `now` comes from a clock that never jumps, and that stands still while the leader's process is paused
//! (see [`LiveClock`](super::LiveClock)).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use skep_model::nodes::node::{Node, NodeState};
use skep_model::{NodeId, Timestamp};
use skep_store::{Change, View};

use crate::large_swarm::is_large;
use crate::{anywhere, membership};

/// Number of intervals between signs of life that are remembered per node.
const GAPS: usize = 64;
/// Number of unanswered probes in a row after which a kernel counts as silent. A single one is easily lost.
const UNANSWERED_PROBES: u32 = 4;
/// Gossip that lost a node this long before the node's last sign of life is wrong about it, for example because of a
/// firewall, and is ignored.
const CONTRADICTION: Duration = Duration::from_secs(2);

/// Time in which the workers of a large swarm find a new leader. They come one after the other.
const LARGE_SWARM_SEARCH: Duration = Duration::from_secs(30);
/// Limit of that time while more of them keep arriving, as at an overloaded leader.
const LONGEST_SEARCH: Duration = Duration::from_mins(5);

/// How often [`Liveness::expire`] is called while a node is silent.
pub const CHECK_PERIOD: Duration = Duration::from_millis(50);
/// Silence after which a node's host is probed. Nodes are heard every 300 ms.
pub const PROBE_AFTER: Duration = Duration::from_millis(400);
pub const PROBE_PERIOD: Duration = CHECK_PERIOD;
/// A node whose session broke usually has a new one within this time. Otherwise it is [`membership::disconnected`].
pub const RECONNECT: Duration = Duration::from_millis(300);

/// How long a node may be silent, depending on what else is known. swarmkit waits fifteen seconds, which a local
/// network does not need.
#[derive(Clone, Copy, Debug)]
pub struct LivenessTimeouts {
    /// Peers do not reach the node, and its kernel does not answer.
    pub dead: Duration,
    /// Nothing else is known.
    pub alone: Duration,
    /// Nothing else is known, but the node's signs of life came late before. Also for a host that answers but runs no
    /// daemon.
    pub late: Duration,
    /// A peer reaches the node, or its daemon's port is open. Also the least for a distant host (ADR 0039).
    pub slow: Duration,
    /// The node's daemon stopped in order, for a restart or an upgrade. Its containers keep running.
    pub restart: Duration,
    /// Time after the beginning of a term in which a node may find the new leader.
    pub grace: Duration,
}

impl Default for LivenessTimeouts {
    fn default() -> Self {
        Self {
            dead: Duration::from_millis(700),
            alone: Duration::from_millis(1_000),
            late: Duration::from_millis(3_000),
            slow: Duration::from_secs(10),
            restart: Duration::from_secs(30),
            grace: Duration::from_secs(5),
        }
    }
}

/// What the leader's gossip knows of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gossip {
    Reached,
    /// Nobody who tried has reached it for this long.
    Lost {
        lasting: Duration,
    },
}

/// Result of a connection from the leader to the node's gossip port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortProbe {
    /// A daemon is there, though it may be paused.
    Open,
    /// The host is there, the daemon is not.
    Refused,
    Unanswered,
}

#[derive(Clone, Debug, Default)]
struct NodeHealth {
    heard: Option<Timestamp>,
    gaps: VecDeque<Duration>,
    /// `None` if gossip does not know the node, `Some(None)` if it reaches the node, otherwise since when it does not.
    gossip: Option<Option<Timestamp>>,
    probe: Option<PortProbe>,
    unanswered: u32,
    /// The daemon announced a restart and was not heard since.
    restarts: bool,
}

#[derive(Clone, Debug)]
pub struct Liveness {
    began: Timestamp,
    /// When a node was last heard for the first time in this term.
    last_arrival: Timestamp,
    nodes: BTreeMap<NodeId, NodeHealth>,
    timeouts: LivenessTimeouts,
}

impl Liveness {
    /// With one timeout for all cases.
    pub fn new(began: Timestamp, timeout: Duration, grace: Duration) -> Self {
        Self::with(
            began,
            LivenessTimeouts { dead: timeout, alone: timeout, late: timeout, slow: timeout, restart: timeout, grace },
        )
    }

    pub fn with(began: Timestamp, timeouts: LivenessTimeouts) -> Self {
        Self { began, last_arrival: began, nodes: BTreeMap::new(), timeouts }
    }

    /// Records a sign of life, such as a heartbeat or a report. For a node with rare heartbeats, `now` is later by
    /// their slack.
    pub fn heard(&mut self, node: &NodeId, now: Timestamp) {
        let health = self.nodes.entry(node.clone()).or_default();
        if let Some(before) = health.heard {
            if health.gaps.len() == GAPS {
                health.gaps.pop_front();
            }
            health.gaps.push_back(now.since(before));
        } else {
            self.last_arrival = now;
        }
        health.heard = Some(now);
        (health.probe, health.unanswered, health.restarts) = (None, 0, false);
    }

    /// Records that the node's daemon stops in order and will come back.
    pub fn restarts(&mut self, node: &NodeId, now: Timestamp) {
        self.heard(node, now);
        self.nodes.entry(node.clone()).or_default().restarts = true;
    }

    /// Records gossip's knowledge of all nodes. A node that is missing is judged without it.
    pub fn gossiped(&mut self, said: &BTreeMap<NodeId, Gossip>, now: Timestamp) {
        for (node, health) in &mut self.nodes {
            if !said.contains_key(node) {
                health.gossip = None;
            }
        }
        for (node, word) in said {
            let health = self.nodes.entry(node.clone()).or_default();
            health.gossip = Some(match word {
                Gossip::Reached => None,
                Gossip::Lost { lasting } => {
                    let lasting = i64::try_from(lasting.as_nanos()).unwrap_or(i64::MAX);
                    Some(Timestamp(now.0.saturating_sub(lasting)))
                }
            });
        }
    }

    /// Records the result of a probe that was sent after the node was last heard.
    pub fn probed(&mut self, node: &NodeId, probe: PortProbe) {
        let health = self.nodes.entry(node.clone()).or_default();
        match probe {
            PortProbe::Open | PortProbe::Refused => (health.probe, health.unanswered) = (Some(probe), 0),
            PortProbe::Unanswered => {
                health.unanswered = health.unanswered.saturating_add(1);
                if health.unanswered >= UNANSWERED_PROBES {
                    health.probe = Some(probe);
                }
            }
        }
    }

    pub fn forget(&mut self, node: &NodeId) {
        self.nodes.remove(node);
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&NodeId) -> bool) {
        self.nodes.retain(|node, _| keep(node));
    }

    /// How long the node has been silent; since the term began if it was never heard.
    pub fn silent_for(&self, node: &NodeId, now: Timestamp) -> Duration {
        let heard = self.nodes.get(node).and_then(|p| p.heard);
        now.since(heard.unwrap_or(self.began))
    }

    /// Number of nodes that were heard in this term and are overdue.
    pub fn overdue(&self, now: Timestamp) -> usize {
        self.nodes.values().filter_map(|health| health.heard).filter(|heard| now.since(*heard) >= PROBE_AFTER).count()
    }

    /// Whether every node that can go down was heard in this term, so that [`overdue`](Self::overdue) covers it.
    pub fn has_heard_all(&self, view: &View) -> bool {
        let was_heard = |node: &Node| self.nodes.get(&node.id).is_some_and(|health| health.heard.is_some());
        view.nodes().all(|node| was_heard(node) || !self.is_watched(view, node))
    }

    /// Whether probes have shown something since the node was last heard.
    pub fn has_probe_result(&self, node: &NodeId) -> bool {
        self.nodes.get(node).is_some_and(|health| health.probe.is_some())
    }

    /// Whether the node's host is there: its kernel answers, or its peers reach it. `None` until a probe has a result.
    pub fn is_host_there(&self, node: &NodeId) -> Option<bool> {
        let health = self.nodes.get(node)?;
        Some(health.probe? != PortProbe::Unanswered || health.gossip == Some(None))
    }

    /// Whether a worker of a large swarm may still be on its way to this leader. Managers come at once.
    pub fn is_searching(&self, view: &View, node: &Node, now: Timestamp) -> bool {
        let is_early = is_large(view) && node.manager.is_none() && now < self.end_of_search();
        is_early && self.nodes.get(&node.id).is_none_or(|health| health.heard.is_none())
    }

    fn end_of_search(&self) -> Timestamp {
        self.last_arrival.clamp(self.began.plus(LARGE_SWARM_SEARCH), self.began.plus(LONGEST_SEARCH))
    }

    /// A large swarm has no gossip, and its leader is often the one that is late. So only probes shorten the wait.
    fn deadline_in_large_swarm(&self, node: &Node, are_many_silent: bool) -> Timestamp {
        let health = self.nodes.get(&node.id);
        let probe = health.and_then(|health| health.probe);
        // Usually the old leader. Its tasks get requests until it is down.
        let is_dead_manager = node.manager.is_some() && probe == Some(PortProbe::Unanswered);
        let expected_by = if is_dead_manager { self.began.plus(self.timeouts.late) } else { self.end_of_search() };
        let since = health.and_then(|health| health.heard).unwrap_or(expected_by);
        let restarts = health.is_some_and(|health| health.restarts);
        // A worker may lose its first session with an overloaded leader, and then searches again among the others.
        let at_the_latest = since.max(self.end_of_search()).plus(self.timeouts.restart);
        match probe {
            _ if are_many_silent => at_the_latest,
            Some(PortProbe::Unanswered) => since.plus(self.timeouts.dead),
            Some(PortProbe::Refused) if !restarts => since.plus(self.timeouts.late),
            Some(PortProbe::Open | PortProbe::Refused) | None => at_the_latest,
        }
    }

    /// When to call [`expire`](Self::expire) next, if nobody is heard until then and the last call was at `looked`. A
    /// silent node is checked often; while there is none, nothing can be due. `own` is the leader's node, which needs
    /// no check.
    pub fn look_at(&self, view: &View, own: Option<&NodeId>, looked: Timestamp) -> Option<Timestamp> {
        let watched = view.nodes().filter(|node| own != Some(&node.id) && self.is_watched(view, node));
        let falls_silent = watched.map(|node| {
            let heard = self.nodes.get(&node.id).and_then(|p| p.heard);
            heard.unwrap_or(self.began).plus(PROBE_AFTER)
        });
        falls_silent.min().map(|at| at.max(looked.plus(CHECK_PERIOD)))
    }

    /// When the node is declared down, if nothing more is learnt of it.
    fn deadline(&self, node: &NodeId) -> Timestamp {
        let LivenessTimeouts { dead, alone, late, slow, restart, grace } = self.timeouts;
        let Some(health) = self.nodes.get(node) else { return self.began.plus(alone.max(grace)) };
        let since = health.heard.unwrap_or(self.began);
        // A node that was never heard in this term may not have found this leader yet.
        let allowed = |timeout: Duration| if health.heard.is_some() { timeout } else { timeout.max(grace) };
        // If the host dies meanwhile, its kernel does not answer either.
        if health.restarts && health.probe != Some(PortProbe::Unanswered) {
            return since.plus(restart);
        }
        since.plus(match (self.is_reached(node, health), health.probe) {
            (_, Some(PortProbe::Open)) | (Some(true), _) => allowed(slow),
            (_, Some(PortProbe::Refused)) => allowed(late),
            (Some(false), Some(PortProbe::Unanswered)) => dead,
            (Some(false) | None, _) => {
                let worst = health.gaps.iter().max().copied().unwrap_or_default();
                allowed((worst * 3).clamp(alone, late))
            }
        })
    }

    /// Whether peers reach the node. `None` if gossip is no evidence: while it reaches no other node either, the leader
    /// may be cut off or gossip may be blocked.
    fn is_reached(&self, node: &NodeId, health: &NodeHealth) -> Option<bool> {
        let Some(lost) = health.gossip? else { return Some(true) };
        let others = self.nodes.iter().any(|(id, p)| id != node && p.gossip == Some(None));
        let contradicted = health.heard.is_some_and(|heard| heard.since(lost) > CONTRADICTION);
        (others && !contradicted).then_some(false)
    }

    /// Returns changes that mark nodes as down, and when the next node is due.
    pub fn expire(&self, view: &View, now: Timestamp) -> (Vec<Change>, Option<Timestamp>) {
        let (mut changes, mut next) = (Vec::new(), None::<Timestamp>);
        // Then the fault is more likely the leader's, and moving all those tasks would make it worse.
        let are_many_silent = self.overdue(now) > view.nodes_len() / 4;
        for node in view.nodes().filter(|node| self.is_watched(view, node)) {
            let mut waits_for = if is_large(view) {
                self.deadline_in_large_swarm(node, are_many_silent)
            } else {
                self.deadline(&node.id)
            };
            if waits_for <= now && anywhere::is_distant(view, node) {
                waits_for = now.plus(self.timeouts.slow.saturating_sub(self.silent_for(&node.id, now)));
            }
            if waits_for <= now {
                let has_stopped = self.nodes.get(&node.id).is_some_and(|health| health.restarts);
                let why = if has_stopped { "its daemon was stopped and has not come back" } else { why(node) };
                changes.extend(membership::down(view, &node.id, why, now));
            } else {
                next = Some(next.map_or(waits_for, |n| n.min(waits_for)));
            }
        }
        (changes, next)
    }

    fn is_watched(&self, view: &View, node: &Node) -> bool {
        match node.status.state {
            NodeState::Down => false,
            // The node never had a session, and nothing runs there.
            NodeState::Unknown => {
                self.nodes.get(&node.id).is_some_and(|p| p.heard.is_some())
                    || node.status.address.is_some()
                    || view.tasks_of_node(&node.id).next().is_some()
            }
            NodeState::Ready | NodeState::Disconnected => true,
        }
    }
}

/// swarmkit's texts (`manager/dispatcher`).
fn why(node: &Node) -> &'static str {
    match node.status.state {
        NodeState::Unknown => "heartbeat failure for node in \"unknown\" state",
        NodeState::Ready | NodeState::Disconnected | NodeState::Down => "heartbeat failure",
    }
}
