//! The leader's dispatcher: sends and receives the messages on every node's session.
//! [`skep_control::dispatch::Sessions`] decides which nodes are alive and what each node receives.
//!
//! One tokio task owns all sessions, and runs for as long as this manager is the leader.

mod confirm;
mod pending;
mod session;
mod silence;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use skep_cluster::ca::{Identity, issuer_of};
use skep_cluster::gossip::Gossip;
use skep_cluster::message::{Down, Facts, Hello, LogRequest, RemoteManager, Trust, Up, Welcome};
use skep_cluster::transport::proto::Envelope;
use skep_consensus::{Consensus, Notice};
use skep_control::dispatch::{Heard, LivenessTimeouts, Opening, PortProbe, Sessions, Tell, managers};
use skep_control::{large_swarm, membership};
use skep_model::nodes::node::LEFT_THE_SWARM;
use skep_model::{NodeId, SessionId, TaskId};
use skep_store::{Format, Object, View, format};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;

use super::formats::Formats;
use crate::clock::now;
use crate::config::Timing;
use crate::loops::LoopHandle;
use crate::runtimes::computing;
use confirm::{Confirmations, Lagging};
use pending::PendingRequests;
pub(crate) use pending::TunnelEnds;
pub(super) use pending::{LogSink, Reached};
use session::Session;

/// Input for the log from sessions, with the sender to notify once it is written.
pub(super) type Input = skep_control::Input<oneshot::Sender<()>>;

pub(super) type DownStream = mpsc::Receiver<Result<Envelope, Status>>;

/// A session that has begun.
pub(super) struct Opened {
    pub(super) id: SessionId,
    pub(super) down: DownStream,
    /// Completes when the node's description is in the log, or never will be.
    pub(super) written: oneshot::Receiver<()>,
}

enum Command {
    Open {
        identity: Identity,
        hello: Box<Hello>,
        peer: IpAddr,
        reply: oneshot::Sender<Result<Opened, Status>>,
    },
    Heard {
        node_id: NodeId,
        session_id: SessionId,
        message: Up,
    },
    Closed {
        node_id: NodeId,
        session_id: SessionId,
    },
    Leave {
        node_id: NodeId,
    },
    /// The node's daemon stops in order and is about to restart.
    Restarts {
        node_id: NodeId,
    },
    Subscribe {
        tasks: Vec<TaskId>,
        request: LogRequest,
        sink: LogSink,
    },
    Reach {
        node_id: NodeId,
        ends: TunnelEnds,
        reply: oneshot::Sender<bool>,
    },
    Reached {
        id: u64,
        node_id: NodeId,
        /// The node would rather call the requesting manager directly.
        directly: bool,
        reply: oneshot::Sender<Option<Reached>>,
    },
    Confirm {
        index: u64,
        lagging: Lagging,
    },
    Probed {
        node_id: NodeId,
        /// Time of the request, since the leadership began.
        at: Duration,
        probe: PortProbe,
    },
    Publish {
        id: u64,
        node_id: NodeId,
        reply: oneshot::Sender<Option<LogSink>>,
    },
}

/// Handle for RPC calls.
#[derive(Clone)]
pub(crate) struct Dispatcher {
    commands: mpsc::Sender<Command>,
}

impl Dispatcher {
    pub(super) fn new(handle: LoopHandle) -> (Self, DispatcherTask) {
        let (commands, receiver) = mpsc::channel(4096);
        (Self { commands: commands.clone() }, DispatcherTask { commands: receiver, own: commands.downgrade(), handle })
    }

    pub(super) async fn open(&self, identity: Identity, hello: Hello, peer: IpAddr) -> Result<Opened, Status> {
        let (reply, answer) = oneshot::channel();
        let command = Command::Open { identity, hello: Box::new(hello), peer, reply };
        self.commands.send(command).await.map_err(|_| Status::unavailable("leadership ended"))?;
        answer.await.map_err(|_| Status::unavailable("leadership ended"))?
    }

    pub(super) async fn heard(&self, node_id: NodeId, session_id: SessionId, message: Up) -> bool {
        self.commands.send(Command::Heard { node_id, session_id, message }).await.is_ok()
    }

    pub(super) async fn closed(&self, node_id: NodeId, session_id: SessionId) {
        let _ = self.commands.send(Command::Closed { node_id, session_id }).await;
    }

    pub(super) async fn leave(&self, node_id: NodeId) {
        let _ = self.commands.send(Command::Leave { node_id }).await;
    }

    pub(super) async fn restarts(&self, node_id: NodeId) {
        let _ = self.commands.send(Command::Restarts { node_id }).await;
    }

    pub(crate) async fn subscribe(&self, tasks: Vec<TaskId>, request: LogRequest, sink: LogSink) {
        let _ = self.commands.send(Command::Subscribe { tasks, request, sink }).await;
    }

    /// Reports to `lagging` the hosts that have not applied the state at `index`, until there are none.
    pub(crate) async fn confirm(&self, index: u64, lagging: Lagging) {
        let _ = self.commands.send(Command::Confirm { index, lagging }).await;
    }

    /// Asks a node for a connection. Returns false if the node has no session.
    pub(crate) async fn reach(&self, node_id: NodeId, ends: TunnelEnds) -> bool {
        let (reply, answer) = oneshot::channel();
        let _ = self.commands.send(Command::Reach { node_id, ends, reply }).await;
        answer.await.unwrap_or(false)
    }

    /// Returns the connection that the node was asked for.
    pub(super) async fn reached(&self, id: u64, node_id: NodeId, directly: bool) -> Option<Reached> {
        let (reply, answer) = oneshot::channel();
        self.commands.send(Command::Reached { id, node_id, directly, reply }).await.ok()?;
        answer.await.ok()?
    }

    /// Returns the sink of a log subscription that was sent to this node.
    pub(super) async fn sink_of(&self, id: u64, node_id: NodeId) -> Option<LogSink> {
        let (reply, answer) = oneshot::channel();
        self.commands.send(Command::Publish { id, node_id, reply }).await.ok()?;
        answer.await.ok()?
    }
}

pub(super) struct DispatcherTask {
    commands: mpsc::Receiver<Command>,
    /// For background work of this task, which reports back to it.
    own: mpsc::WeakSender<Command>,
    handle: LoopHandle,
}

struct State {
    consensus: Consensus,
    inbox: mpsc::Sender<Input>,
    timing: Timing,
    gossip: Gossip,
    formats: Arc<Formats>,
    own: mpsc::WeakSender<Command>,
    began: Instant,
    nodes: Sessions<SessionId>,
    streams: BTreeMap<NodeId, Session>,
    /// True if some session may lack the current root, issuer or gossip key.
    introduce: bool,
    /// True if the last check found a silent node. Otherwise the next is usually short.
    misses_nodes: bool,
    probing: TaskTracker,
    pending: PendingRequests,
    confirmations: Confirmations,
}

fn patience(timing: &Timing) -> LivenessTimeouts {
    LivenessTimeouts {
        dead: timing.node_dead,
        alone: timing.node_timeout,
        late: timing.node_timeout_max,
        slow: timing.node_slow,
        restart: timing.node_restart,
        grace: timing.leader_grace,
    }
}

/// Number of tasks from which assignments take longer to compute than a switch of threads.
const MANY_TASKS: usize = 100;
/// Pause after each round in a large swarm, so that the next one serves many messages.
const LARGE_SWARM_PAUSE: Duration = Duration::from_millis(20);

impl DispatcherTask {
    pub(super) async fn run(
        mut self,
        consensus: Consensus,
        inbox: mpsc::Sender<Input>,
        timing: Timing,
        gossip: Gossip,
        formats: Arc<Formats>,
        cancel: CancellationToken,
    ) {
        formats.lead(consensus.leadership().borrow().term);
        let mut events = consensus.events();
        let mut leadership = consensus.leadership();
        let mut state = State {
            nodes: Sessions::new(patience(&timing), timing.heartbeat_period, Duration::ZERO),
            confirmations: Confirmations::new(consensus.view().index()),
            consensus,
            inbox,
            timing,
            gossip,
            formats,
            own: self.own,
            began: Instant::now(),
            streams: BTreeMap::new(),
            introduce: false,
            misses_nodes: false,
            probing: TaskTracker::new(),
            pending: PendingRequests::default(),
        };
        let unknown = membership::unknown(&state.consensus.view(), now());
        if state.inbox.send(Input::Changes(unknown)).await.is_err() {
            return;
        }
        loop {
            let now = Instant::now();
            let to_beat = |rest| timing.beats.heartbeat(now + rest) - now;
            let rest = state.nodes.rest(&state.consensus.view(), now - state.began, to_beat);
            tokio::select! {
                () = cancel.cancelled() => return,
                command = self.commands.recv() => match command {
                    Some(command) => state.command(command).await,
                    None => return,
                },
                notice = events.next() => match notice {
                    Some(notice) => state.note(&notice),
                    None => return,
                },
                () = tokio::time::sleep_until(now + rest) => {}
            }
            let is_large = large_swarm::is_large(&state.consensus.view());
            state.consensus.set_quorum_grace(large_swarm::quorum_grace(&state.consensus.view()));
            // Without a quorum another manager may lead, so no answer may renew a lease.
            if cancel.run_until_cancelled(leadership.wait_for(|now| now.is_leader)).await.is_none_or(|led| led.is_err())
            {
                return;
            }
            // Take everything else that is ready, so that one look at the state serves all of it.
            while let Ok(command) = self.commands.try_recv() {
                state.command(command).await;
            }
            while let Some(Some(notice)) = events.next().now_or_never() {
                state.note(&notice);
            }
            // A small swarm saves a wakeup by doing both at once.
            let has_answered = state.answer();
            if (has_answered && !is_large) || state.nodes.is_look_due(&state.consensus.view(), state.began.elapsed()) {
                state.look().await;
            }
            state.pending.retain(&state.streams);
            // Assignments of a large swarm take long enough to delay the heartbeats of consensus.
            if state.nodes.has_news() && state.consensus.view().tasks().nth(MANY_TASKS).is_some() {
                computing(|| state.dispatch());
            } else {
                state.dispatch();
            }
            state.confirmations.answer(&state.nodes, &state.consensus.view());
            self.handle.succeeded();
            if is_large {
                tokio::time::sleep(LARGE_SWARM_PAUSE).await;
            }
        }
    }
}

pub(crate) fn managers_of(view: &View) -> Vec<RemoteManager> {
    managers(view).into_iter().map(RemoteManager::from).collect()
}

fn trust_of(view: &View) -> Option<Trust> {
    let root = &view.cluster()?.root_ca;
    let issuer = issuer_of(root.signing().0).ok()?;
    Some(Trust { root_pem: root.cert_pem.clone(), issuer_key: issuer.key })
}

impl State {
    fn note(&mut self, notice: &Notice) {
        self.confirmations.note(notice);
        match notice {
            Notice::Applied { events, .. } => {
                self.introduce |= events.iter().any(|event| matches!(event.object, Object::Cluster(..)));
                self.nodes.note(events);
            }
            Notice::Resync { .. } => {
                self.introduce = true;
                self.nodes.note_all();
            }
        }
    }

    async fn command(&mut self, command: Command) {
        match command {
            Command::Open { identity, hello, peer, reply } => {
                let opened = self.open(identity, *hello, peer).await;
                let _ = reply.send(opened);
            }
            Command::Heard { node_id, session_id, message } => self.heard(node_id, &session_id, message).await,
            Command::Closed { node_id, session_id } => {
                self.nodes.closed(&node_id, &session_id, self.began.elapsed());
                if self.streams.get(&node_id).is_some_and(|stream| stream.id == session_id) {
                    self.streams.remove(&node_id);
                }
            }
            Command::Probed { node_id, at, probe } => {
                self.nodes.probed(&node_id, at, probe, self.began.elapsed());
            }
            Command::Confirm { index, lagging } => self.confirmations.add(index, lagging),
            Command::Leave { node_id } => self.left(&node_id, LEFT_THE_SWARM).await,
            Command::Restarts { node_id } => {
                tracing::info!(node.id = %node_id, "the node's daemon restarts");
                let ended = self.nodes.restarts(&node_id, self.began.elapsed());
                self.end(ended.as_slice());
            }
            Command::Subscribe { tasks, request, sink } => {
                self.pending.subscribe(&self.consensus.view(), &self.streams, &tasks, &request, &sink);
            }
            Command::Reach { node_id, ends, reply } => {
                let _ = reply.send(self.pending.reach(&self.streams, node_id, ends));
            }
            Command::Reached { id, node_id, directly, reply } => {
                let _ = reply.send(self.pending.connection(id, &node_id, directly));
            }
            Command::Publish { id, node_id, reply } => {
                let _ = reply.send(self.pending.sink(id, &node_id));
            }
        }
    }

    async fn open(&mut self, identity: Identity, mut hello: Hello, peer: IpAddr) -> Result<Opened, Status> {
        let view = self.consensus.view();
        let node_id = identity.node_id;
        if view.node(&node_id).is_none() {
            return Err(super::access::removed());
        }
        self.formats.of_node(node_id.clone(), hello.format);
        let manager = view.node(&node_id).and_then(|node| node.manager.as_ref());
        let needed = if manager.is_some() { view.needs().managers } else { view.needs().workers };
        if let Err(too_old) = format::may_join(hello.format, needed) {
            self.left(&node_id, &too_old).await;
            return Err(Status::aborted(too_old));
        }
        let address = Some(hello.address.unwrap_or(peer));
        hello.description.tls_certificate.clone_from(&identity.certificate);
        let id = SessionId::from_bits(rand::random());
        // This host's own session needs heartbeats only for the supervisor's leases.
        let is_own = manager.is_some_and(|manager| manager.raft_id == self.consensus.raft_id());
        let usual = self.timing.heartbeat_period * if is_own { 3 } else { 1 };
        // An older host would not speed up again when its assignments say so.
        let period =
            large_swarm::heartbeat_period(&view).filter(|_| hello.format >= Format::RESOURCES).unwrap_or(usual);
        let welcome = Welcome {
            session_id: id.clone(),
            heartbeat_ms: u64::try_from(period.as_millis()).unwrap_or(u64::MAX),
            managers: managers_of(&view),
            takes_volumes: true,
            takes_images: true,
        };
        let trust = Trust {
            root_pem: hello.description.tls_trust_root_pem.clone(),
            issuer_key: hello.description.tls_issuer_key.clone(),
        };
        let (mut session, down) = Session::open(welcome, trust);
        tracing::info!(node.id = %node_id, session.id = %id, "session opened");
        let opening = Opening { description: &hello.description, address, role: identity.role };
        let times = (self.began.elapsed(), now());
        let (changes, _) = self.nodes.opened(&view, &node_id, id.clone(), opening, times);
        let key = view.cluster().and_then(|cluster| cluster.gossip_key.as_ref());
        self.introduce |= !session.introduce(trust_of(&view).as_ref(), key);
        self.streams.insert(node_id, session);
        let (is_written, written) = oneshot::channel();
        let _ = self.inbox.send(Input::Opened(changes, is_written)).await;
        Ok(Opened { id, down, written })
    }

    async fn heard(&mut self, node_id: NodeId, session_id: &SessionId, message: Up) {
        let message = match message {
            Up::Heartbeat { sent_ms } => Heard::Heartbeat(sent_ms),
            Up::Reports(reports) => Heard::Reports(reports),
            Up::Applied { sequence } => Heard::Applied(sequence),
            Up::Resync => Heard::Resync,
            Up::Volumes(volumes) => Heard::Volumes(volumes),
            Up::Images(images) => Heard::Images(images),
            Up::Load(report) => Heard::Load(report),
            Up::Hello(_) => return,
        };
        let (view, times) = (self.consensus.view(), (self.began.elapsed(), now()));
        if let Some(input) = self.nodes.heard(&view, &node_id, session_id, message, times) {
            let _ = self.inbox.send(input).await;
        }
    }

    async fn left(&mut self, node_id: &NodeId, why: &str) {
        self.streams.remove(node_id);
        if let Some(change) = self.nodes.left(&self.consensus.view(), node_id, why, now()) {
            tracing::info!(node.id = %node_id, reason = why, "node is down");
            let _ = self.inbox.send(Input::Changes(vec![change])).await;
        }
    }

    fn end(&mut self, sessions: &[SessionId]) {
        let sessions = BTreeSet::from_iter(sessions);
        if !sessions.is_empty() {
            self.streams.retain(|_, session| !sessions.contains(&session.id));
        }
    }

    fn dispatch(&mut self) {
        let (begun, view) = (Instant::now(), self.consensus.view());
        if self.introduce {
            let trust = trust_of(&view);
            let key = view.cluster().and_then(|cluster| cluster.gossip_key.as_ref());
            let sent = self.streams.values_mut().map(|stream| stream.introduce(trust.as_ref(), key));
            self.introduce = sent.filter(|sent| !sent).count() > 0;
        }
        for (node_id, message) in self.nodes.tell(&view, self.began.elapsed()) {
            let message = match message {
                Tell::Managers(managers) => Down::Managers(managers.into_iter().map(RemoteManager::from).collect()),
                Tell::Role(role) => Down::Role(role),
                Tell::Complete { results_in, data_path_port, set } => {
                    Down::Complete { results_in, facts: Facts { data_path_port }, set }
                }
                Tell::Incremental { applies_to, results_in, data_path_port, change } => {
                    Down::Incremental { applies_to, results_in, facts: Facts { data_path_port }, change }
                }
            };
            if !self.streams.get(&node_id).is_some_and(|stream| stream.send(&message)) {
                self.nodes.unread(&node_id);
            }
        }
        self.nodes.told(self.began.elapsed(), begun.elapsed());
    }
}
