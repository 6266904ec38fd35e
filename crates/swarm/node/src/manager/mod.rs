//! The manager role of a node: Raft consensus, the server for cluster RPC and, while this manager leads, the leader's
//! loops.
//!
//! ```text
//! rpc (certificates, raft, forwarded writes, sessions)
//!   +--> consensus --> events --> leader: control::tick --> propose
//!   +--> leader.dispatcher --> assignments to every session
//! ```
//!
//! The module `rpc` serves the calls of other hosts. Each write that Raft commits produces events. The leader reacts to
//! the events by calling `control::tick`, which decides the next changes, and proposes those changes to Raft. Every
//! node keeps a *session* with the leader. Over that session, the leader's dispatcher sends the node its *assignments*,
//! such as the tasks that the node should run.

mod access;
mod attach;
mod backup;
mod calls;
mod conversion;
mod dispatcher;
mod formats;
mod issue;
mod leader;
mod lock;
mod peers;
mod roles;
mod root;
mod rpc;
mod setup;
mod writer;
mod writes;

pub(crate) use dispatcher::{Dispatcher, TunnelEnds};
pub(crate) use roles::Roster;
pub(crate) use setup::{listen, new_network_key, new_raft_id};

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use skep_cluster::ca::CertificateFiles;
use skep_cluster::gossip::Gossip;
use skep_cluster::message::JoinRaft;
use skep_cluster::transport::{Connection, LiveTls, pack, serve_diverting};
use skep_cluster::{NodeError, Result};
use skep_consensus::{Consensus, Notice, Peer};
use skep_model::NodeId;
use skep_model::nodes::node::{ManagerInfo, Node, Reachability};
use skep_os::locked;
use skep_store::{Format, View};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Request;

use crate::audit::AuditLog;
use crate::clock::now;
use crate::config::{NodeConfig, Timing};
use crate::events::{EventAction, EventCursor, EventKind, EventLog, SwarmEvent};
use crate::failed_call::cause;
use crate::loops::Loops;
use crate::proxy::HostProxy;
use crate::runtimes::{Runtimes, spawning_on};
use crate::state::{SavedState, StateFiles};
use calls::Calls;
use formats::Formats;
use peers::PeerPool;

/// The parts of a node that its manager uses, too.
pub(crate) struct NodeParts<'a> {
    pub(crate) config: &'a NodeConfig,
    pub(crate) certificates: &'a CertificateFiles,
    pub(crate) events: &'a Arc<EventLog>,
    pub(crate) gossip: &'a Gossip,
    pub(crate) proxy: Option<Arc<HostProxy>>,
}

#[derive(Clone)]
pub(crate) struct ManagerConfig {
    pub(crate) node_id: NodeId,
    pub(crate) raft_dir: PathBuf,
    pub(crate) raft_id: u64,
    pub(crate) storage_key: [u8; 32],
    /// Locked according to the swarm's setting.
    pub(crate) certificates: CertificateFiles,
    pub(crate) advertise: SocketAddr,
    pub(crate) tls: LiveTls,
    pub(crate) timing: Timing,
    pub(crate) runtimes: Runtimes,
    pub(crate) format: Format,
    pub(crate) events: Arc<EventLog>,
    pub(crate) gossip: Gossip,
    pub(crate) proxy: Option<Arc<HostProxy>>,
    pub(crate) audit: AuditLog,
    pub(crate) loops: Loops,
}

impl ManagerConfig {
    pub(crate) fn new(node: NodeParts<'_>, state: &SavedState, raft_id: u64, tls: &LiveTls) -> Result<Self> {
        let NodeParts { config, certificates, events, gossip, proxy } = node;
        crate::address::reach_locally(tls, state.advertise, state.listen);
        Ok(Self {
            node_id: state.node_id.clone(),
            raft_dir: StateFiles::new(&config.swarm_dir()).raft_dir(),
            raft_id,
            storage_key: certificates.log_key()?,
            certificates: certificates.clone(),
            advertise: state.advertise,
            tls: tls.clone(),
            timing: config.timing,
            runtimes: config.runtimes.clone(),
            format: config.format,
            events: events.clone(),
            audit: AuditLog::new(&config.data_root, events.timeline_queue.clone()),
            loops: config.loops.clone(),
            gossip: gossip.clone(),
            proxy,
        })
    }

    pub(crate) fn log(&self) -> skep_consensus::Config {
        let address = self.advertise.to_string();
        let log = skep_consensus::Config::new(&self.raft_dir, self.raft_id, address, self.storage_key);
        let timing = skep_consensus::Timing { beats: self.timing.beats, ..log.timing };
        skep_consensus::Config { format: self.format, timing, ..log }
    }
}

pub(crate) struct Manager {
    config: ManagerConfig,
    consensus: Consensus,
    peers: Arc<PeerPool>,
    roster: Arc<Roster>,
    calls: Calls,
    /// Present while this manager leads.
    dispatcher: watch::Receiver<Option<Dispatcher>>,
    cancel: CancellationToken,
    tasks: TaskTracker,
    /// Set by the first call of [`Manager::stop`].
    stopped: Mutex<bool>,
}

impl Manager {
    /// Opens the log and starts to serve. The caller makes sure that the manager is part of a cluster.
    pub(crate) async fn start(config: ManagerConfig, listener: TcpListener) -> Result<Arc<Self>> {
        let peers = Arc::new(PeerPool::new(config.tls.clone(), Formats::new(config.raft_id, config.format)));
        let runtime = config.runtimes.cluster.clone();
        let consensus = spawning_on(&runtime, Consensus::open(config.log(), peers.clone())).await.map_err(internal)?;
        let _entered = runtime.enter();
        let (cancel, tasks) = (CancellationToken::new(), TaskTracker::new());
        let (sender, dispatcher) = watch::channel(None);
        let roster = Arc::new(Roster::new(consensus.clone(), peers.clone()));
        let manager = Arc::new(Self {
            consensus: consensus.clone(),
            peers: peers.clone(),
            roster: roster.clone(),
            calls: Calls::default(),
            dispatcher,
            cancel: cancel.clone(),
            tasks: tasks.clone(),
            stopped: Mutex::new(false),
            config,
        });
        tasks.spawn(leader::lead(consensus.clone(), roster.clone(), manager.config.clone(), sender, cancel.clone()));
        tasks.spawn(peers::ping_all(peers, consensus.clone(), cancel.clone()));
        tasks.spawn(lock::follow(consensus.clone(), manager.config.certificates.clone(), cancel.clone()));
        let signal = signal_roles(consensus.clone(), manager.config.events.clone());
        tasks.spawn(cancel.clone().run_until_cancelled_owned(signal));
        tasks.spawn(publish(consensus, roster, manager.peers.clone(), manager.config.events.clone(), cancel.clone()));
        let routers = [rpc::router(&manager), rpc::router(&manager)];
        tasks.spawn(serve_diverting(listener, manager.config.tls.clone(), routers, rpc::diversion(&manager), cancel));
        Ok(manager)
    }

    pub(crate) async fn stop(&self) {
        {
            let mut stopped = locked(&self.stopped);
            if std::mem::replace(&mut *stopped, true) {
                return;
            }
        }
        self.hand_over().await;
        self.cancel.cancel();
        self.tasks.close();
        // Peers may keep their streams open; everything that matters is on disk.
        let _ = tokio::time::timeout(Duration::from_secs(3), self.tasks.wait()).await;
        self.consensus.shutdown().await;
    }

    #[cfg(test)]
    pub(crate) fn abandon(self: Arc<Self>) {
        self.cancel.cancel();
        tokio::spawn(async move { self.consensus.shutdown().await });
    }

    pub(crate) fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    pub(crate) fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Transfers leadership before this manager stops, so that nobody has to wait for an election timeout.
    pub(crate) async fn hand_over(&self) {
        if let Err(error) = self.roster.hand_over().await {
            tracing::debug!(%error, "going without a successor");
        }
    }

    pub(crate) fn tls(&self) -> &LiveTls {
        &self.config.tls
    }

    pub(crate) fn node_id(&self) -> &NodeId {
        &self.config.node_id
    }

    pub(crate) fn view(&self) -> View {
        self.consensus.view()
    }

    pub(crate) fn dispatcher(&self) -> Option<Dispatcher> {
        let is_leader = self.consensus.leadership().borrow().is_leader;
        self.dispatcher.borrow().clone().filter(|_| is_leader)
    }

    pub(crate) fn leader(&self) -> Option<Peer> {
        self.consensus.leadership().borrow().leader.clone()
    }

    /// Returns the leader's node, as far as this manager can tell. A leader that is not reached, or that reports no
    /// quorum, does not count.
    pub(crate) fn leader_node(&self) -> Option<Arc<Node>> {
        let leadership = self.consensus.leadership().borrow().clone();
        let leader = leadership.leader?;
        let leads = if leader.raft_id == self.consensus.raft_id() {
            leadership.is_leader
        } else {
            self.peers.says_it_leads(leader.raft_id)
        };
        let view = self.view();
        let node = view.nodes().find(|n| n.manager.as_ref().is_some_and(|m| m.raft_id == leader.raft_id));
        node.filter(|_| leads).cloned()
    }

    /// Returns a connection to the leader if that is another manager.
    pub(crate) fn leader_connection(&self) -> Option<Connection> {
        let leader = self.leader().filter(|l| l.raft_id != self.consensus.raft_id())?;
        self.peers.connection(&leader.address).ok()
    }

    /// Applies the swarm's lock to this manager's keys. Returns when that is done or has failed for now.
    pub(crate) async fn lock_keys(&self) {
        lock::lock(&self.consensus, &self.config.certificates).await;
    }

    pub(crate) fn calls(&self) -> &Calls {
        &self.calls
    }

    /// Address at which nodes and managers call this one.
    pub(crate) fn address(&self) -> SocketAddr {
        self.config.advertise
    }

    pub(crate) fn audit(&self) -> &AuditLog {
        &self.config.audit
    }

    /// Describes what happens if this manager leaves, in the words of moby's `daemon/cluster/swarm.go`.
    pub(crate) fn leave_warning(&self) -> String {
        let mut text =
            String::from("You are attempting to leave the swarm on a node that is participating as a manager. ");
        let view = self.view();
        let ids = view.nodes().filter_map(|node| Some(node.manager.as_ref()?.raft_id));
        let reached: Vec<Reachability> = ids.map(|id| self.roster.reachability(id)).collect();
        // Unknown counts as reached: this manager may have joined too recently to have asked that one.
        let unreachable = reached.iter().filter(|r| **r == Reachability::Unreachable).count();
        let reachable = reached.len() - unreachable;
        if reachable <= unreachable + 2 {
            if (reachable, unreachable) == (1, 0) {
                text.push_str(
                    "Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message. ",
                );
                return text;
            }
            text.push_str(&format!(
                "Removing this node leaves {} managers out of {}. Without a Raft quorum your swarm will be inaccessible. ",
                reachable.saturating_sub(1),
                reachable + unreachable
            ));
        }
        text.push_str(
            "The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. Use `--force` to suppress this message.",
        );
        text
    }

    /// Returns true if this manager is a voter according to its own log.
    pub(crate) fn votes(&self) -> bool {
        self.consensus.is_voter(self.config.raft_id)
    }

    /// Returns true if it votes, and its log also shows that its promotion is complete.
    pub(crate) fn is_promoted(&self) -> bool {
        self.votes() && self.consensus.is_promoted(self.config.raft_id)
    }

    /// Asks the leader, through any of the given managers, to add this manager to consensus. A repeated call updates
    /// its address. Returns false if its certificate has to be renewed first.
    pub(crate) async fn join_consensus(&self, managers: &[String]) -> Result<bool> {
        if self.consensus.leadership().borrow().is_leader {
            let own = ManagerInfo { raft_id: self.config.raft_id, address: self.config.advertise };
            return Box::pin(self.roster.join(&self.config.node_id, own)).await.map(|()| true).map_err(internal);
        }
        let message =
            JoinRaft { raft_id: self.config.raft_id, address: self.config.advertise, format: self.config.format };
        let mut last = NodeError::NoLeader(String::new());
        let mut queue: Vec<String> = managers.to_vec();
        for _ in 0..40 {
            let Some(address) = queue.pop() else {
                tokio::time::sleep(Duration::from_millis(200)).await;
                queue = managers.to_vec();
                continue;
            };
            let connection = self.peers.connection(&address)?;
            let mut request = Request::new(pack(&message));
            request.set_timeout(Duration::from_secs(15));
            match connection.control().join_raft(request).await {
                Ok(_) => return Ok(true),
                // Demoted again or removed in the meantime. The node will be told.
                Err(status) if status.code() == tonic::Code::PermissionDenied => return Ok(true),
                Err(status) if status.code() == tonic::Code::Unauthenticated => return Ok(false),
                Err(status) => {
                    if let Some(leader) = status.metadata().get(crate::agent_loop::LEADER_HEADER) {
                        queue.extend(leader.to_str().ok().map(str::to_owned));
                    }
                    last = NodeError::Internal(cause(&status));
                }
            }
        }
        Err(last)
    }
}

impl Drop for Manager {
    /// A manager that is dropped before it is complete must free its address and files.
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

fn internal(error: impl std::fmt::Display) -> NodeError {
    NodeError::Internal(error.to_string())
}

/// Wakes the readers of [`crate::Node::changes`]. A promotion ends in consensus, with no change of the view.
async fn signal_roles(consensus: Consensus, log: Arc<EventLog>) {
    consensus.follow_roles(|| log.changed.send_replace(())).await;
}

/// Delay before events report a new leader or a change of reachability, so that brief changes are not reported.
const SETTLED: Duration = Duration::from_millis(500);

/// Publishes Docker's events, on every manager from its own copy of the state.
async fn publish(
    consensus: Consensus,
    roster: Arc<Roster>,
    peers: Arc<PeerPool>,
    log: Arc<EventLog>,
    cancel: CancellationToken,
) {
    let (mut events, mut leadership, mut reached) = (consensus.events(), consensus.leadership(), peers.moved());
    log.begin_after(consensus.applied_index());
    let mut before: BTreeMap<NodeId, (bool, Reachability)> = BTreeMap::new();
    let mut look_at = Some(Instant::now());
    loop {
        let notice = tokio::select! {
            () = cancel.cancelled() => return,
            notice = events.next() => notice,
            Ok(()) = leadership.changed() => {
                look_at.get_or_insert(Instant::now() + SETTLED);
                continue;
            }
            Ok(()) = reached.changed() => {
                look_at.get_or_insert(Instant::now() + SETTLED);
                continue;
            }
            () = tokio::time::sleep_until(look_at.unwrap_or_else(Instant::now)), if look_at.is_some() => {
                look_at = None;
                let leader = consensus.leadership().borrow().leader.as_ref().map(|l| l.raft_id);
                let view = consensus.view();
                let managers = view.nodes().filter_map(|node| Some((node, node.manager.as_ref()?.raft_id)));
                let mut now = BTreeMap::new();
                for (node, raft_id) in managers {
                    let state = (leader == Some(raft_id), roster.reachability(raft_id));
                    // A manager that has joined since the last look did not lead then.
                    let joined = (!before.is_empty()).then_some((false, state.1));
                    if let Some(old) = before.get(&node.id).copied().or(joined).filter(|old| *old != state) {
                        log.seen(moved(node, old, state));
                    }
                    now.insert(node.id.clone(), state);
                }
                before = now;
                continue;
            }
        };
        match notice {
            None => return,
            Some(Notice::Resync { index }) => log.begin_after(index),
            Some(Notice::Applied { index, events }) => log.applied(index, &events),
        }
    }
}

fn moved(node: &Node, old: (bool, Reachability), new: (bool, Reachability)) -> SwarmEvent {
    let mut attributes = BTreeMap::from([("name".to_owned(), node.description.hostname.clone())]);
    let mut put = |key: &str, old: String, new: String| {
        if old != new {
            attributes.insert(format!("{key}.old"), old);
            attributes.insert(format!("{key}.new"), new);
        }
    };
    put("leader", old.0.to_string(), new.0.to_string());
    put("reachability", word(old.1).into(), word(new.1).into());
    SwarmEvent {
        kind: EventKind::Node,
        action: EventAction::Update,
        id: node.id.to_string(),
        attributes,
        at: now(),
        cursor: EventCursor::default(),
    }
}

fn word(reachability: Reachability) -> &'static str {
    match reachability {
        Reachability::Unknown => "unknown",
        Reachability::Unreachable => "unreachable",
        Reachability::Reachable => "reachable",
    }
}
