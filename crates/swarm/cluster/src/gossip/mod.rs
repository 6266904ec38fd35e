//! The gossip protocol, by which nodes tell each other which nodes they can reach. It is SWIM over UDP, encrypted with
//! a key that only the swarm's members have.
//!
//! The leader judges which nodes are alive mainly by the heartbeats on each node's session with the leader. Gossip only
//! adds a second opinion, which `control::dispatch::Liveness` weighs (ADR 0009). The list of nodes, their addresses and
//! their tasks come from the Raft log, never from gossip.
//!
//! Gossip cannot run before a node has the key, or while its port is taken or blocked. The leader then relies on the
//! heartbeats alone.

mod port_probe;
mod seal;
mod swim;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use skep_control::dispatch::Gossip as Opinion;
use skep_model::NodeId;
use skep_model::containers::secret::SecretBytes;
use skep_model::networking::anywhere::HOSTS_SUBNET;
use skep_model::nodes::cluster::GossipKey;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::transport::HostsNetwork;
use seal::Ring;
use swim::{MAX_PLAIN, Swim};

pub use port_probe::probe_port;

/// Swarm's gossip port, for UDP and TCP.
pub const PORT: u16 = skep_model::nodes::cluster::GOSSIP_PORT;
/// Delay before binding is retried: the previous daemon may still be stopping and hold the port.
const BIND_RETRY: Duration = Duration::from_secs(5);
/// Datagrams read before timers run: after a pause, those that arrived in the meantime count first.
const BURST: usize = 256;

/// Returns a new gossip key, for a new swarm or after a node was removed.
pub fn new_key() -> GossipKey {
    let secret: [u8; 32] = rand::random();
    GossipKey { number: rand::random(), secret: SecretBytes(secret.to_vec()) }
}

/// Gossip state that one host shares with the rest of its daemon.
#[derive(Clone, Default)]
pub struct Gossip(Arc<Shared>);

#[derive(Default)]
struct Shared {
    key: watch::Sender<Option<GossipKey>>,
    /// When each member was lost; `None` while it is reached.
    members: Mutex<BTreeMap<NodeId, Option<Instant>>>,
    /// Nodes that the leader on this host does not hear.
    missed: watch::Sender<BTreeSet<NodeId>>,
}

impl Gossip {
    /// Adopts the key that the leader sent.
    pub fn take_key(&self, key: GossipKey) {
        self.0.key.send_if_modified(|known| known.replace(key.clone()).is_none_or(|old| old != key));
    }

    /// Sets the nodes that the leader on this host does not hear. They are probed at once, and as long as they are in
    /// the set.
    pub fn miss(&self, nodes: BTreeSet<NodeId>) {
        self.0.missed.send_if_modified(|missed| std::mem::replace(missed, nodes) != *missed);
    }

    /// Returns the opinion on each of the other members.
    pub fn says(&self) -> BTreeMap<NodeId, Opinion> {
        let members = self.0.members.lock().unwrap_or_else(PoisonError::into_inner);
        let opinion = |lost: &Option<Instant>| match lost {
            None => Opinion::Reached,
            Some(since) => Opinion::Lost { lasting: since.elapsed() },
        };
        members.iter().map(|(id, lost)| (id.clone(), opinion(lost))).collect()
    }

    fn publish(&self, swim: Option<&Swim>) {
        let mut members = self.0.members.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(swim) = swim else { return members.clear() };
        let now = Instant::now();
        let before = std::mem::take(&mut *members);
        members.extend(swim.members().map(|(id, reached)| {
            let lost = (!reached).then(|| before.get(&id).copied().flatten().unwrap_or(now));
            (id, lost)
        }));
    }

    /// Takes part in gossip until cancelled.
    ///
    /// `nodes` returns the swarm's nodes and their addresses from what `members` has. `serve` gets the TCP port,
    /// and must accept connections: they are the probes. While the hosts' network exists, datagrams take that.
    pub async fn run<T, F: Future>(
        self,
        node_id: NodeId,
        (listen, mut network): (IpAddr, HostsNetwork),
        members: watch::Receiver<T>,
        nodes: impl Fn(&T) -> BTreeMap<NodeId, Ipv4Addr>,
        serve: impl FnOnce(TcpListener) -> F,
        cancel: CancellationToken,
    ) {
        let run = async {
            let mut said = false;
            let at = SocketAddr::new(listen, PORT);
            let (socket, listener) = loop {
                match (UdpSocket::bind(at).await, TcpListener::bind(at).await) {
                    (Ok(socket), Ok(listener)) => break (socket, listener),
                    (Err(error), _) | (_, Err(error)) => {
                        if !std::mem::replace(&mut said, true) {
                            tracing::warn!(%at, %error, "no gossip: this node is judged by its session alone");
                        }
                        tokio::time::sleep(BIND_RETRY).await;
                    }
                }
            };
            let talk = async {
                loop {
                    self.publish(None);
                    let Ok(inside) = network.exists().then(|| network.bind(PORT)).transpose() else {
                        tokio::time::sleep(BIND_RETRY).await;
                        continue;
                    };
                    let socket = inside.as_ref().unwrap_or(&socket);
                    tokio::select! {
                        () = self.talk(node_id.clone(), socket, inside.is_some(), members.clone(), &nodes) => return,
                        () = network.changed() => {}
                    }
                }
            };
            tokio::join!(serve(listener), talk);
        };
        tokio::select! { () = cancel.cancelled() => {}, () = run => {} }
        self.publish(None);
    }

    async fn talk<T>(
        &self,
        node_id: NodeId,
        socket: &UdpSocket,
        is_inside: bool,
        mut members: watch::Receiver<T>,
        nodes: impl Fn(&T) -> BTreeMap<NodeId, Ipv4Addr>,
    ) {
        let mut keys = self.0.key.subscribe();
        let mut missed = self.0.missed.subscribe();
        let mut ring = Ring::default();
        let mut swim: Option<Swim> = None;
        let mut buffer = [0; MAX_PLAIN + seal::OVERHEAD];
        keys.mark_changed();
        members.mark_changed();
        missed.mark_changed();
        loop {
            let due = swim.as_ref().and_then(Swim::due);
            tokio::select! {
                biased;
                ready = socket.readable() => {
                    if ready.is_err() {
                        return;
                    }
                    for _ in 0..BURST {
                        // An error concerns an earlier datagram to a host that is not there.
                        let Ok((length, _)) = socket.try_recv_from(&mut buffer) else { break };
                        if let (Some(swim), Some(plain)) = (&mut swim, ring.open(&mut buffer[..length], Instant::now())) {
                            swim.take(plain);
                        }
                    }
                }
                changed = keys.changed() => {
                    if changed.is_err() { return }
                    if let Some(key) = keys.borrow_and_update().clone() {
                        ring.put(&key, Instant::now());
                    }
                }
                changed = members.changed() => {
                    if changed.is_err() { return }
                    let nodes = nodes(&members.borrow_and_update());
                    if nodes.is_empty() {
                        swim = None;
                        self.publish(None);
                    }
                    // After a change of the setting, the new addresses come before the socket that reaches them.
                    if let Some(own) = nodes.get(&node_id).copied().filter(|own| HOSTS_SUBNET.contains(own) == is_inside) {
                        swim.get_or_insert_with(|| Swim::new(&node_id, own)).know(own, nodes);
                    }
                }
                changed = missed.changed() => {
                    if changed.is_err() { return }
                    if let Some(swim) = &mut swim {
                        swim.miss(&missed.borrow_and_update());
                        swim.tick();
                    }
                }
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    if let Some(swim) = &mut swim {
                        swim.tick();
                    }
                }
            }
            let Some(swim) = &mut swim else { continue };
            while let Some((to, plain)) = swim.next_datagram() {
                if let Some(sealed) = ring.seal(&plain) {
                    // Gossip tolerates lost datagrams.
                    let _ = socket.try_send_to(&sealed, (to, PORT).into());
                }
            }
            self.publish(Some(swim));
        }
    }
}
