//! Connections to the other managers, and whether each manager answers. There is one connection per manager, which is
//! opened when first needed and also carries the Raft messages.
//!
//! Every manager pings the other managers periodically, so that it can report their reachability even when there is no
//! leader. A manager also pings at once when another manager did not answer, a node is down, or the leader changed. The
//! leader does not ping the managers that answer its Raft heartbeats.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use skep_boxed::boxed;
use skep_cluster::Result;
use skep_cluster::message::Pong;
use skep_cluster::transport::proto::Envelope;
use skep_cluster::transport::{Connection, LiveTls, TlsMaterial, pack, unpack};
use skep_consensus::{Consensus, EventStream, Member, Notice, Peer, Transport, TransportError};
use skep_model::nodes::node::{NodeState, Reachability};
use skep_os::locked;
use skep_store::{Object, Reader, View};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request};

use super::formats::Formats;
use crate::failed_call::cause;

/// Limit of kept connections, more than any sensible number of managers, so that those to former managers do not pile
/// up.
const MAX_KEPT: usize = 64;
const PING_PERIOD: Duration = Duration::from_secs(1);
/// Ping period after an unanswered ping.
const PING_AGAIN: Duration = Duration::from_millis(250);
/// Period at which all managers are pinged in any case, because only the answer reports their state format.
const PING_ALL_PERIOD: Duration = Duration::from_secs(5);
/// A manager that answered a heartbeat within this many milliseconds is reached: one and a half heartbeat periods.
const HEARD: u64 = 450;
/// Time to answer a ping. A manager that misses two in a row is unreachable: after about a second, as Docker's users
/// expect of `node ls`.
const PING_DEADLINE: Duration = Duration::from_millis(400);
const SILENT_PINGS: u32 = 2;

/// Last findings about another manager.
#[derive(Clone, Copy, Default)]
struct Seen {
    answered: bool,
    /// Number of unanswered pings in a row.
    missed: u32,
    /// No manager is at its address: the connection was refused, or another process answered.
    absent: bool,
    /// The manager reported that it leads.
    leads: bool,
}

impl Seen {
    fn reachability(&self) -> Reachability {
        match self {
            seen if seen.absent || seen.missed >= SILENT_PINGS => Reachability::Unreachable,
            Seen { answered: true, .. } => Reachability::Reachable,
            _ => Reachability::Unknown,
        }
    }
}

pub(crate) struct PeerPool {
    pub(super) formats: Arc<Formats>,
    tls: LiveTls,
    kept: Mutex<Kept>,
    seen: Mutex<BTreeMap<u64, Seen>>,
    /// Addresses in the newest membership, so that a manager that moved is not looked for at its old address.
    addresses: Mutex<BTreeMap<u64, String>>,
    /// Notified when a manager becomes reachable or unreachable.
    moved: watch::Sender<()>,
}

struct Kept {
    connections: BTreeMap<String, Connection>,
    /// Reports a new certificate. Connections made with the old one are closed before that expires.
    certificate: watch::Receiver<Arc<TlsMaterial>>,
}

impl PeerPool {
    pub(super) fn new(tls: LiveTls, formats: Formats) -> Self {
        let kept = Kept { connections: BTreeMap::new(), certificate: tls.subscribe() };
        Self {
            formats: Arc::new(formats),
            tls,
            kept: Mutex::new(kept),
            seen: Mutex::default(),
            addresses: Mutex::default(),
            moved: watch::Sender::default(),
        }
    }

    pub(crate) fn connection(&self, address: &str) -> Result<Connection> {
        let mut kept = locked(&self.kept);
        if kept.certificate.has_changed().unwrap_or(false) {
            kept.certificate.mark_unchanged();
            kept.connections.clear();
        }
        let connections = &mut kept.connections;
        if let Some(connection) = connections.get(address) {
            return Ok(connection.clone());
        }
        if connections.len() >= MAX_KEPT {
            connections.clear();
        }
        let connection = Connection::lazy(address, &self.tls)?;
        connections.insert(address.to_owned(), connection.clone());
        Ok(connection)
    }

    /// Drops the connection. The next call dials again, because another process may be at the address now.
    pub(crate) fn forget(&self, address: &str) {
        locked(&self.kept).connections.remove(address);
    }

    fn seen(&self) -> MutexGuard<'_, BTreeMap<u64, Seen>> {
        locked(&self.seen)
    }

    pub(crate) fn reachability(&self, raft_id: u64) -> Reachability {
        self.seen().get(&raft_id).map_or(Reachability::Unknown, Seen::reachability)
    }

    /// Notifies of changes in [`reachability`](Self::reachability) of any manager.
    pub(crate) fn moved(&self) -> watch::Receiver<()> {
        self.moved.subscribe()
    }

    fn note(&self, raft_id: u64, note: impl FnOnce(&mut Seen)) {
        let mut all = self.seen();
        let seen = all.entry(raft_id).or_default();
        let before = seen.reachability();
        note(seen);
        if seen.reachability() != before {
            self.moved.send_replace(());
        }
    }

    /// Returns true if all of these answered their last ping.
    fn all_answer(&self, peers: &[Peer]) -> bool {
        let seen = self.seen();
        peers.iter().all(|p| seen.get(&p.raft_id).is_some_and(|s| s.answered && !s.absent && s.missed == 0))
    }

    /// Returns true if that manager answers and reports that it leads.
    pub(crate) fn says_it_leads(&self, raft_id: u64) -> bool {
        self.reachability(raft_id) == Reachability::Reachable && self.seen().get(&raft_id).is_some_and(|s| s.leads)
    }

    async fn ping(&self, peer: &Peer) {
        let asked = async {
            let reply = self.connection(&peer.address).ok()?.raft().ping(pack(&())).await;
            Some(reply.and_then(|reply| unpack::<Pong>(reply.get_ref())))
        };
        let outcome = tokio::time::timeout(PING_DEADLINE, asked).await;
        self.note(peer.raft_id, |seen| match &outcome {
            Ok(Some(Ok(pong))) if pong.raft_id == peer.raft_id => {
                self.formats.of_manager(pong.raft_id, pong.format);
                *seen = Seen { answered: true, missed: 0, absent: false, leads: pong.leads };
            }
            Err(_) => seen.missed = seen.missed.saturating_add(1),
            Ok(_) => seen.absent = true,
        });
        if matches!(outcome, Ok(Some(Err(status))) if status.code() == Code::Unavailable) {
            self.forget(&peer.address);
        }
    }
}

/// Pings all other managers periodically, and a new one at once.
pub(super) async fn ping_all(pool: Arc<PeerPool>, consensus: Consensus, cancel: CancellationToken) {
    let (mut events, mut leadership) = (consensus.events(), consensus.leadership());
    let mut others: Vec<Peer> = Vec::new();
    let mut due = Instant::now();
    let mut ask_all = due;
    loop {
        let mut fell = BTreeSet::new();
        let round = async {
            tokio::select! {
                () = tokio::time::sleep_until(due), if !others.is_empty() => {}
                () = consensus.members_beside(&others) => {}
                Ok(()) = leadership.changed() => {}
                down = next_down(&mut events) => fell.extend(down),
            }
            let members = consensus.members();
            // A heartbeat shows the same as a ping.
            let heard = |m: &&Member| m.heard_ms_ago.is_some_and(|ago| ago <= HEARD);
            let mut heard: Vec<u64> = members.iter().filter(heard).map(|m| m.peer.raft_id).collect();
            let before = std::mem::take(&mut others);
            others = members.into_iter().map(|m| m.peer).filter(|peer| peer.raft_id != consensus.raft_id()).collect();
            if others != before || ask_all <= Instant::now() {
                heard.clear();
                ask_all = Instant::now() + PING_ALL_PERIOD;
            }
            *locked(&pool.addresses) = others.iter().map(|peer| (peer.raft_id, peer.address.clone())).collect();
            pool.seen().retain(|id, _| others.iter().any(|peer| peer.raft_id == *id));
            let (there, asked): (Vec<&Peer>, _) = others.iter().partition(|peer| heard.contains(&peer.raft_id));
            for peer in there {
                pool.note(peer.raft_id, |seen| *seen = Seen { answered: true, ..Seen::default() });
            }
            // The leader has waited for this one already, so that one more missed ping is enough.
            for peer in asked.iter().filter(|peer| fell.contains(&peer.raft_id)) {
                pool.note(peer.raft_id, |seen| seen.missed = seen.missed.max(SILENT_PINGS - 1));
            }
            due = Instant::now();
            join_all(asked.iter().map(|peer| pool.ping(peer))).await;
            due += if pool.all_answer(&others) { PING_PERIOD } else { PING_AGAIN };
        };
        tokio::select! { () = cancel.cancelled() => return, () = round => {} }
    }
}

/// Returns the next manager whose node is marked as down, or `None` after events were lost.
async fn next_down(events: &mut EventStream) -> Option<u64> {
    loop {
        let Some(notice) = events.next().await else { return std::future::pending().await };
        let Notice::Applied { events, .. } = notice else { return None };
        let down = events.iter().find_map(|event| match &event.object {
            Object::Node(_, Some(new)) if new.status.state == NodeState::Down => Some(new.manager.as_ref()?.raft_id),
            _ => None,
        });
        if down.is_some() {
            return down;
        }
    }
}

#[boxed]
impl Transport for PeerPool {
    async fn call(&self, peer: &Peer, message: Bytes, timeout: Duration) -> Result<Bytes, TransportError> {
        let known = locked(&self.addresses).get(&peer.raft_id).cloned();
        let address = known.as_deref().unwrap_or(&peer.address);
        let connection = self.connection(address).map_err(|error| TransportError::Unreachable(error.to_string()))?;
        let mut client = connection.raft();
        let call = client.call(Request::new(Envelope { body: message }));
        match tokio::time::timeout(timeout, call).await {
            Ok(Ok(reply)) => Ok(reply.into_inner().body),
            Ok(Err(status)) if status.code() == Code::Unavailable => {
                self.forget(address);
                Err(TransportError::Unreachable(status.message().to_owned()))
            }
            Ok(Err(status)) => Err(TransportError::Failed(cause(&status))),
            Err(_) => Err(TransportError::Failed(format!("no answer from {address} within {timeout:?}"))),
        }
    }

    fn readers(&self, view: &View) -> Vec<Reader> {
        self.formats.known().of(view).collect()
    }
}
