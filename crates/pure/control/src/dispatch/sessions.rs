//! The leader's side of its sessions with the nodes: which nodes are alive, and what each node is sent. It does no I/O,
//! so the daemon and the simulator can both use it.
//!
//! After a change of the state, the assignments of each node are derived anew from a snapshot of the state, and the
//! difference is sent. A node that missed a message gets the whole set. [`Liveness`] decides which nodes are down.
//!
//! `S` identifies a session, so that late input from a replaced session is ignored. `at` is the time since any fixed
//! moment, on a clock that never jumps; `now` is the time of day.

mod confirm;
mod tell;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use skep_model::data::volume::HostVolumes;
use skep_model::data::volume::occupancy::HomeNotes;
use skep_model::nodes::node::{Node, NodeDescription, NodeState, Role};
use skep_model::routing::load::LoadReport;
use skep_model::worker::assignment::{AssignmentChange, AssignmentSet, TaskReport};
use skep_model::worker::images::HostImages;
use skep_model::{NodeId, Timestamp};
use skep_store::{Change, Event, Format, Object, View};

pub use self::confirm::Confirmation;
use super::absences::Absences;
use super::records::Records;
use super::topics::{Common, Topics, echo_for};
use super::{
    Affected, Answers, Balancers, Gossip, LiveClock, Liveness, LivenessTimeouts, PROBE_AFTER, PROBE_PERIOD, Pace,
    PortProbe, RECONNECT,
};
use crate::automation::Meters;
use crate::large_swarm::{self, is_large};
use crate::membership;
use crate::stacks::images::concerns_orders;
use crate::writer::Input;

/// Longest time between two checks of the nodes.
const LOOK_PERIOD: Duration = Duration::from_secs(5);
/// Time between two probes of a host that answers although its node is down.
const DOWN_PROBE_PERIOD: Duration = Duration::from_secs(1);
/// In a large swarm the nodes are checked at this period, since finding the next one that is due costs as much.
const LARGE_LOOK_PERIOD: Duration = Duration::from_millis(150);
/// Time between two probes in a large swarm, once they have a result. A busy leader must not add to its load.
const SETTLED_PROBE_PERIOD: Duration = Duration::from_secs(10);
/// Limit of new probes at each check of a large swarm.
const PROBES_PER_LOOK: usize = 160;

/// Most nodes that get the echo of a report at once. With more, each echo would bring new endpoints along.
const MOST_WITH_PROMPT_ECHOES: usize = 10;
/// Pause between heartbeats above which only every second is answered. An answer costs as much as a heartbeat.
const SLOW_HEARTBEATS: Duration = Duration::from_secs(2);

/// A message of a node on its session.
#[derive(Clone, Debug)]
pub enum Heard {
    /// The answer repeats the number.
    Heartbeat(u64),
    Reports(Vec<TaskReport>),
    /// The node's named volumes, whole. It sends them in each new session, and after every change.
    Volumes(Box<HostVolumes>),
    /// The node's answer to its orders about images, whole. It is sent like the volumes.
    Images(Box<HostImages>),
    Load(LoadReport),
    /// The node's balancers comply with the message of this number.
    Applied(u64),
    /// The node missed a message and needs the whole set.
    Resync,
}

/// A message to a node.
#[derive(Clone, Debug, PartialEq)]
pub enum Tell {
    Managers(Vec<(NodeId, SocketAddr)>),
    /// The node should request a certificate for this role.
    Role(Role),
    Complete {
        results_in: u64,
        data_path_port: u16,
        set: Box<AssignmentSet>,
    },
    Incremental {
        applies_to: u64,
        results_in: u64,
        data_path_port: u16,
        change: Box<AssignmentChange>,
    },
}

/// What a node reports about itself when it opens a session.
#[derive(Clone, Copy, Debug)]
pub struct Opening<'a> {
    pub description: &'a NodeDescription,
    pub address: Option<IpAddr>,
    /// The role in its certificate.
    pub role: Role,
}

/// Result of [`Sessions::look`].
#[derive(Debug)]
pub struct Due<S> {
    pub changes: Vec<Change>,
    /// Sessions of nodes that are down or removed.
    pub ended: Vec<S>,
    /// Silent nodes.
    pub missed: BTreeSet<NodeId>,
    /// Silent nodes whose host should be probed with a connection, to learn whether it is there.
    pub probes: Vec<(NodeId, IpAddr)>,
}

#[derive(Clone, Debug)]
struct Session<S> {
    id: S,
    address: Option<IpAddr>,
    /// The node's description, while the state format has no place for its inventory.
    unrecorded: Option<Box<NodeDescription>>,
    /// Most of its tasks share their memory with the store.
    sent: AssignmentSet,
    sequence: u64,
    /// True if nothing was sent yet, or the node missed a message.
    needs_all: bool,
    is_queued: bool,
    /// Whether the node is told of all others.
    knows_all: bool,
    /// How much later than in a small swarm its next heartbeat may come.
    slack: Duration,
    /// Arrival of its last heartbeat, unless that got no answer.
    answered_at: Option<Timestamp>,
    managers: Vec<(NodeId, SocketAddr)>,
    /// The role in its certificate.
    certified: Role,
    /// The role that the node has, or was last told to have.
    role: Role,
    data_path_port: u16,
}

/// What changed since the last messages to the nodes.
#[derive(Debug, Default)]
struct News {
    affected: Affected,
    /// Managers, wanted roles or the cluster changed.
    everywhere: bool,
    /// A node confirmed a message with its balancers.
    applied: bool,
    /// Any node may have other orders about images.
    images: bool,
    /// Some session needs its whole set.
    needs_all: bool,
}

pub struct Sessions<S> {
    open: BTreeMap<NodeId, Session<S>>,
    clock: LiveClock,
    liveness: Liveness,
    /// Time of the last call of [`look`](Self::look).
    looked: Timestamp,
    /// The leader's own node, once it is known.
    own: Option<NodeId>,
    answers: Answers<u64>,
    /// When each silent host was last probed.
    probed: BTreeMap<NodeId, Timestamp>,
    /// Nodes whose session broke, and when.
    broken: BTreeMap<NodeId, Timestamp>,
    /// Nodes that have left, with the reason. The view may not show that yet, and no later verdict must replace it.
    departed: BTreeMap<NodeId, String>,
    balancers: Balancers,
    records: Records,
    absences: Absences,
    pace: Pace,
    /// Whether the last messages were for all nodes.
    told_all: bool,
    news: News,
    /// Subjects of the events since all nodes were last considered.
    topics: Topics,
    common: Option<Common>,
    /// The homes that all nodes were last told.
    homes: Arc<HomeNotes>,
    /// Nodes whose assignments are to be computed.
    queue: VecDeque<NodeId>,
    /// Nodes that lack only the echo of their own reports. They can wait.
    echoes: BTreeSet<NodeId>,
    /// Index of the view of the last [`tell`](Self::tell).
    told_index: u64,
    /// True if every node that can fail was heard in this term, and none has left since the last check. Then only an
    /// overdue heartbeat or a broken session calls for a check of all nodes.
    is_calm: bool,
    /// True if a host answers although its node is down. Such a host is probed until it falls silent.
    has_answering_hosts: bool,
}

impl<S: Clone + PartialEq> Sessions<S> {
    /// For a new leader, which knows nothing about the nodes.
    pub fn new(timeouts: LivenessTimeouts, heartbeat_period: Duration, at: Duration) -> Self {
        let mut clock = LiveClock::default();
        let live = clock.now(at);
        Self {
            open: BTreeMap::new(),
            clock,
            liveness: Liveness::with(live, timeouts),
            looked: live,
            own: None,
            answers: Answers::new(heartbeat_period, live),
            probed: BTreeMap::new(),
            broken: BTreeMap::new(),
            departed: BTreeMap::new(),
            balancers: Balancers::default(),
            records: Records::default(),
            absences: Absences::default(),
            pace: Pace::default(),
            told_all: false,
            topics: Topics::default(),
            common: None,
            homes: Arc::default(),
            queue: VecDeque::new(),
            echoes: BTreeSet::new(),
            told_index: 0,
            is_calm: false,
            has_answering_hosts: false,
            news: News { affected: Affected::Everybody, everywhere: true, ..News::default() },
        }
    }

    pub fn id(&self, node: &NodeId) -> Option<&S> {
        self.open.get(node).map(|session| &session.id)
    }

    /// Returns all sessions at the end of the leadership.
    pub fn into_ids(self) -> impl Iterator<Item = S> {
        self.open.into_values().map(|session| session.id)
    }

    /// Records that the state changed.
    pub fn note(&mut self, events: &[Event]) {
        for event in events {
            if (self.common.is_some() || self.open.len() > MOST_WITH_PROMPT_ECHOES)
                && let Some(reporter) = echo_for(event)
            {
                self.echoes.insert(reporter.clone());
            } else {
                self.news.affected.note(event);
                if self.common.is_some() {
                    self.topics.note(event);
                }
            }
            self.is_calm &= !matches!(event.object, Object::Node(_, None));
            self.news.images |= concerns_orders(event) || Meters::depend_on(event);
            self.news.everywhere |= match &event.object {
                Object::Cluster(..) => true,
                Object::Node(Some(old), Some(new)) => old.manager != new.manager || old.spec.role != new.spec.role,
                Object::Node(None, Some(new)) => new.manager.is_some(),
                Object::Node(..) => true,
                Object::Service(..)
                | Object::Task(..)
                | Object::Network(..)
                | Object::Secret(..)
                | Object::Config(..)
                | Object::Resource(..) => false,
            };
        }
    }

    /// Records that anything in the state may have changed.
    pub fn note_all(&mut self) {
        self.news.affected = Affected::Everybody;
        self.news.everywhere = true;
        self.is_calm = false;
    }

    /// Records a new session, which replaces the node's earlier one. The node already has the current [`managers`].
    /// Returns changes for the log and the replaced session.
    pub fn opened(
        &mut self,
        view: &View,
        node: &NodeId,
        id: S,
        opening: Opening<'_>,
        (at, now): (Duration, Timestamp),
    ) -> (Vec<Change>, Option<S>) {
        let live = self.clock.now(at);
        let slack = large_swarm::heartbeat_period(view).map_or(Duration::ZERO, large_swarm::heartbeat_slack);
        self.liveness.heard(node, live.plus(slack));
        self.news.needs_all = true;
        self.broken.remove(node);
        self.departed.remove(node);
        self.answers.forget(node);
        self.balancers.opened(node.clone());
        let session = Session {
            id,
            address: opening.address,
            unrecorded: (!view.is_converted()).then(|| Box::new(opening.description.clone())),
            sent: AssignmentSet::default(),
            sequence: 0,
            needs_all: true,
            is_queued: false,
            knows_all: true,
            slack,
            answered_at: None,
            managers: managers(view),
            certified: opening.role,
            role: opening.role,
            data_path_port: 0,
        };
        let old = self.open.insert(node.clone(), session).map(|old| old.id);
        let mut changes = membership::ready(view, node, opening.description, opening.address, now);
        changes.extend(membership::carries_role(view, node, opening.role));
        (changes, old)
    }

    /// Handles a node's message. Returns input for the log, if there is any.
    pub fn heard<T>(
        &mut self,
        view: &View,
        node: &NodeId,
        id: &S,
        message: Heard,
        (at, now): (Duration, Timestamp),
    ) -> Option<Input<T>> {
        let live = self.clock.now(at);
        let session = self.open.get_mut(node).filter(|session| session.id == *id)?;
        self.liveness.heard(node, live.plus(session.slack));
        match message {
            Heard::Heartbeat(said) => {
                let pause = session.answered_at.take().map_or(Duration::ZERO, |answered_at| live.since(answered_at));
                if pause.min(session.slack) <= SLOW_HEARTBEATS {
                    session.answered_at = Some(live);
                    self.answers.owe(node.clone(), said);
                }
                if let Some(whole) = session.unrecorded.take_if(|_| view.is_converted()) {
                    return Some(Input::Changes(membership::ready(view, node, &whole, session.address, now)));
                }
                // A node that is marked down and still sends heartbeats was only late.
                let late = view.node(node).filter(|node| node.status.state != NodeState::Ready)?;
                let changes = membership::ready(view, node, &late.description, session.address, now);
                Some(Input::Changes(changes))
            }
            Heard::Reports(mut reports) => {
                // A node may only report its own tasks.
                reports.retain(|r| view.task(&r.task_id).is_some_and(|task| task.node_id.as_ref() == Some(node)));
                (!reports.is_empty()).then_some(Input::Reports(reports))
            }
            Heard::Volumes(volumes) => Some(Input::Volumes(node.clone(), volumes)),
            Heard::Load(report) => Some(Input::Load(node.clone(), report)),
            Heard::Images(images) => Some(Input::Images(node.clone(), images)),
            Heard::Applied(sequence) => {
                self.balancers.applied(node, sequence);
                self.news.applied |= self.balancers.has_waiting();
                None
            }
            Heard::Resync => {
                session.needs_all = true;
                self.news.needs_all = true;
                None
            }
        }
    }

    /// Records that a message could not be sent because the node reads none. It gets everything once it reads again.
    pub fn unread(&mut self, node: &NodeId) {
        if let Some(session) = self.open.get_mut(node) {
            session.needs_all = true;
            self.news.needs_all = true;
            session.managers.clear();
            session.role = session.certified;
        }
    }

    /// Records that a session's connection broke. This says nothing about the node's tasks; only silence does.
    pub fn closed(&mut self, node: &NodeId, id: &S, at: Duration) {
        if self.id(node) == Some(id) {
            self.open.remove(node);
            let live = self.clock.now(at);
            self.broken.insert(node.clone(), live);
        }
    }

    /// Records that the node's daemon stops in order and will come back. Returns its session, which ends here, so that
    /// late messages do not count as the return.
    pub fn restarts(&mut self, node: &NodeId, at: Duration) -> Option<S> {
        let live = self.clock.now(at);
        self.liveness.restarts(node, live);
        self.broken.insert(node.clone(), live);
        self.open.remove(node).map(|session| session.id)
    }

    /// Records that a node leaves the swarm, or must not be in it.
    pub fn left(&mut self, view: &View, node: &NodeId, why: &str, now: Timestamp) -> Option<Change> {
        self.open.remove(node);
        self.broken.remove(node);
        self.departed.insert(node.clone(), why.to_owned());
        self.liveness.forget(node);
        self.is_calm = false;
        membership::down(view, node, why, now)
    }

    /// Records the result of a probe that was sent at `asked`.
    pub fn probed(&mut self, node: &NodeId, asked: Duration, probe: PortProbe, at: Duration) {
        let live = self.clock.now(at);
        // Ignored if the node was heard after the probe was sent.
        if self.liveness.silent_for(node, live) > at.saturating_sub(asked) {
            self.liveness.probed(node, probe);
        }
    }

    /// Returns the answers to all heartbeats; empty if they are not due.
    pub fn answers(&mut self, at: Duration) -> Vec<(NodeId, u64)> {
        let live = self.clock.now(at);
        let answers = self.answers.take(live).into_iter();
        answers.filter(|(node, _)| self.open.contains_key(node)).collect()
    }

    /// Time for which nothing is due if no node sends anything. Answers to heartbeats are sent at a beat: `to_beat`
    /// returns the time until the beat for the given pause.
    pub fn rest(&mut self, view: &View, at: Duration, to_beat: impl Fn(Duration) -> Duration) -> Duration {
        let live = self.clock.now(at);
        let is_paced =
            self.news.affected != Affected::Nobody || !self.echoes.is_empty() || (is_large(view) && self.has_news());
        let news = is_paced.then(|| self.pace.next());
        let queued = (!self.queue.is_empty()).then_some(live);
        let due = news.into_iter().chain(queued).fold(self.look_at(view), Timestamp::min).since(live);
        self.answers.align(|due| live.plus(to_beat(due.since(live))));
        let answers = self.answers.due().map(|answers| answers.since(live));
        let rest = answers.into_iter().fold(due, Duration::min);
        self.clock.rests(rest);
        rest
    }

    /// When the next node may have been silent for too long, or the next broken session has not been replaced in time.
    fn look_at(&self, view: &View) -> Timestamp {
        if is_large(view) {
            return self.looked.plus(LARGE_LOOK_PERIOD);
        }
        let silent = self.liveness.look_at(view, self.own.as_ref(), self.looked);
        let broken = self.broken.values().map(|at| at.plus(RECONNECT));
        let period = if self.has_answering_hosts { DOWN_PROBE_PERIOD } else { LOOK_PERIOD };
        broken.chain(silent).fold(self.looked.plus(period), Timestamp::min)
    }

    pub fn is_look_due(&mut self, view: &View, at: Duration) -> bool {
        self.news.everywhere || self.look_at(view) <= self.clock.now(at)
    }

    /// Finds silent nodes and marks dead ones as down. `own` is the leader's node, `gossip` what its peers know.
    pub fn look(
        &mut self,
        view: &View,
        own: Option<NodeId>,
        gossip: &BTreeMap<NodeId, Gossip>,
        (at, now): (Duration, Timestamp),
    ) -> Due<S> {
        let live = self.clock.now(at);
        self.looked = live;
        self.own = own;
        // No network lies between the leader and its own node. If the node stops, its session breaks.
        if let Some(own) = self.own.as_ref().filter(|own| self.open.contains_key(*own)) {
            self.liveness.heard(own, live);
        }
        let is_calm = self.is_calm && !self.has_answering_hosts && self.broken.is_empty();
        if is_large(view) && is_calm && self.liveness.overdue(live) == 0 {
            return Due { changes: Vec::new(), ended: Vec::new(), missed: BTreeSet::new(), probes: Vec::new() };
        }
        let is_given_up = |node: &Node| {
            is_large(view)
                && node.status.state == NodeState::Down
                && !node.status.host_answers
                && !self.open.contains_key(&node.id)
        };
        self.liveness.retain(|id| view.node(id).is_some_and(|node| !is_given_up(node)));
        self.probed.retain(|id, _| view.node(id).is_some());
        self.departed.retain(|id, _| view.node(id).is_some());
        let mut ended: Vec<S> =
            self.open.iter().filter(|(id, _)| view.node(id).is_none()).map(|(_, s)| s.id.clone()).collect();
        self.open.retain(|id, _| view.node(id).is_some());
        let is_silent = |node: &Node| {
            node.status.state != NodeState::Down && self.liveness.silent_for(&node.id, live) >= PROBE_AFTER
        };
        let silent: Vec<&Node> = view.nodes().map(|node| &**node).filter(|node| is_silent(node)).collect();
        let missed = silent.iter().map(|node| node.id.clone()).collect();
        self.is_calm = self.liveness.has_heard_all(view);
        let mut probes = Vec::new();
        for node in silent.into_iter().filter(|node| !self.liveness.is_searching(view, node, live)) {
            if is_large(view) && probes.len() == PROBES_PER_LOOK {
                break;
            }
            let is_settled = is_large(view) && self.liveness.has_probe_result(&node.id);
            let period = if is_settled { SETTLED_PROBE_PERIOD } else { PROBE_PERIOD };
            let asked = self.probed.get(&node.id).is_some_and(|at| live.since(*at) < period);
            if let Some(address) = node.status.address.filter(|_| !asked && !crate::anywhere::is_distant(view, node)) {
                self.probed.insert(node.id.clone(), live);
                probes.push((node.id.clone(), address));
            }
        }
        let known = gossip.iter().filter(|(id, _)| view.node(id).is_some());
        self.liveness.gossiped(&known.map(|(id, word)| (id.clone(), *word)).collect(), live);
        let (mut changes, _) = self.liveness.expire(view, live);
        for change in &mut changes {
            if let Change::SetNodeStatus { node_id, status } = change {
                status.since = now;
                if let Some(why) = self.departed.get(node_id) {
                    status.message.clone_from(why);
                } else if view.format() >= Format::FIFTH {
                    status.host_answers = self.liveness.is_host_there(node_id) == Some(true);
                }
                ended.extend(self.open.remove(node_id).map(|session| session.id));
                self.liveness.forget(node_id);
                // Or the node would be marked as only disconnected, after this verdict.
                self.broken.remove(node_id);
                // The log of a large swarm may take a while, and the verdict must not be repeated meanwhile.
                if is_large(view) {
                    self.liveness.heard(node_id, live.plus(SETTLED_PROBE_PERIOD));
                }
            }
        }
        self.broken.retain(|node, at| {
            let may_return = live.since(*at) < RECONNECT;
            if !may_return {
                changes.extend(membership::disconnected(view, node, now));
            }
            may_return
        });
        let mut due = Due { changes, ended, missed, probes };
        self.watch_answering_hosts(view, &mut due, live, now);
        due
    }

    /// Probes the hosts that answer although their nodes are down, and records when one has fallen silent. Until then
    /// its only writers are not replaced (ADR 0022).
    fn watch_answering_hosts(&mut self, view: &View, due: &mut Due<S>, live: Timestamp, now: Timestamp) {
        // The view does not show this check's verdicts yet.
        self.has_answering_hosts = due
            .changes
            .iter()
            .any(|change| matches!(change, Change::SetNodeStatus { status, .. } if status.host_answers));
        for node in view.nodes().filter(|node| node.status.host_answers && !self.open.contains_key(&node.id)) {
            self.has_answering_hosts = true;
            let was_asked = self.probed.get(&node.id).is_some_and(|at| live.since(*at) < DOWN_PROBE_PERIOD);
            if self.liveness.is_host_there(&node.id) == Some(false) {
                self.liveness.forget(&node.id);
                due.changes.push(membership::fell_silent(node, now));
            } else if let Some(address) = node.status.address.filter(|_| !was_asked) {
                self.probed.insert(node.id.clone(), live);
                due.probes.push((node.id.clone(), address));
            }
        }
    }
}

/// Address of each manager's cluster RPC server.
pub fn managers(view: &View) -> Vec<(NodeId, SocketAddr)> {
    struct Managers(Vec<(NodeId, SocketAddr)>);
    let compute = |view: &View| {
        Managers(view.nodes().filter_map(|node| Some((node.id.clone(), node.manager.as_ref()?.address))).collect())
    };
    view.derived(compute).0.clone()
}

#[cfg(test)]
mod large_tests;
#[cfg(test)]
mod tests;
