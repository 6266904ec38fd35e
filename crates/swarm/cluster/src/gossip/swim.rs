//! The SWIM failure detector. It wraps the crate foca, and adds timers and the encoding of messages.
//!
//! The detector is tuned to suspect a node early, at the price of false alarms. The leader learns of a suspicion at
//! once, and has other evidence as well. A healthy node refutes a suspicion within one probe period.
//!
//! While all is well, nodes probe one another rarely. When a node's heartbeats stop, the leader does not wait for the
//! next regular probe. The leader probes the node at once, directly and through other nodes, with ordinary SWIM
//! messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use foca::{
    AccumulatingRuntime, Codec, Config, Foca, Header, Member, Message, NoCustomBroadcast, PeriodicParams, ProbeNumber,
    State, Timer,
};
use rand::rngs::StdRng;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skep_model::NodeId;
use skep_model::networking::anywhere::HOSTS_SUBNET;
use skep_store::messagepack::{self, Malformed};
use tokio::time::Instant;

/// Largest plain text. With the seal it fits an Ethernet frame, also inside a tunnel.
pub(super) const MAX_PLAIN: usize = 1200;
/// SWIM probe period.
const PROBE_PERIOD: Duration = Duration::from_secs(5);
/// Time to answer a probe, directly or through other members. After it, the member is suspected and the next one is
/// probed.
const PROBE_DEADLINE: Duration = Duration::from_millis(200);
/// Time to answer a probe directly, before other members are asked to probe the same one.
const PROBE_RTT: Duration = Duration::from_millis(70);
/// Factor for both times on the hosts' network, whose paths may cross the internet twice.
const DISTANT_PATIENCE: u32 = 10;
const INDIRECT_PROBES: usize = 3;
/// Probe period for nodes that the leader on this host misses.
const MISSED_PERIOD: Duration = Duration::from_millis(100);
/// News travels with probes. While there is any, it is also sent at this interval, to [`NEWS_TO`] members.
const NEWS_PERIOD: Duration = Duration::from_millis(100);
const NEWS_TO: usize = 3;
/// Number of times that each member passes on a piece of news.
const NEWS_TIMES: u8 = 6;
/// Time to refute a suspicion before the suspect is declared down.
const SUSPECT_FOR: Duration = Duration::from_secs(2);
/// Time for which a member that is down is remembered under its last identity.
const REMEMBERED: Duration = Duration::from_secs(600);
/// Probe number for missed nodes. If one of foca's own probes has it, too, the next only comes early.
const QUESTION: ProbeNumber = ProbeNumber::MAX;
/// Interval at which gossip contacts nodes that it does not reach, [`CALLS`] at a time.
const CALL_PERIOD: Duration = Duration::from_secs(1);
const CALLS: usize = 3;

/// Identity of one run of a node's gossip.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemberId {
    node: NodeId,
    address: Ipv4Addr,
    /// Incarnation. The higher one wins.
    life: u64,
}

impl foca::Identity for MemberId {
    type Addr = NodeId;

    fn renew(&self) -> Option<Self> {
        Some(Self { life: self.life.max(a_life()) + 1, ..self.clone() })
    }

    fn addr(&self) -> NodeId {
        self.node.clone()
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.life > adversary.life
    }
}

/// Returns a number from the clock, higher than that of the previous process.
fn a_life() -> u64 {
    u64::try_from(skep_os::clock::now().0).unwrap_or(0)
}

struct MemberCodec;

#[derive(Debug, thiserror::Error)]
enum CodecError {
    #[error("malformed gossip: {0}")]
    Decode(#[from] Malformed),
    #[error("cannot encode gossip: {0}")]
    Encode(#[from] rmp_serde::encode::Error),
    #[error("no room for it")]
    Full,
}

fn encode(value: &impl Serialize, mut to: impl BufMut) -> Result<(), CodecError> {
    let bytes = rmp_serde::to_vec(value)?;
    if to.remaining_mut() < bytes.len() {
        return Err(CodecError::Full);
    }
    to.put_slice(&bytes);
    Ok(())
}

/// foca gives all of a datagram in one piece.
fn decode<T: DeserializeOwned>(mut from: impl Buf) -> Result<T, CodecError> {
    let (value, rest) = messagepack::decode_first(from.chunk())?;
    let read = from.chunk().len() - rest.len();
    from.advance(read);
    Ok(value)
}

impl foca::Codec<MemberId> for MemberCodec {
    type Error = CodecError;

    fn encode_header(&mut self, header: &Header<MemberId>, to: impl BufMut) -> Result<(), CodecError> {
        encode(header, to)
    }

    fn decode_header(&mut self, from: impl Buf) -> Result<Header<MemberId>, CodecError> {
        decode(from)
    }

    fn encode_member(&mut self, member: &Member<MemberId>, to: impl BufMut) -> Result<(), CodecError> {
        encode(member, to)
    }

    fn decode_member(&mut self, from: impl Buf) -> Result<Member<MemberId>, CodecError> {
        decode(from)
    }
}

fn config(patience: u32) -> Config {
    let some = |n: usize| NonZeroUsize::new(n).unwrap_or(NonZeroUsize::MIN);
    Config {
        probe_period: PROBE_DEADLINE * patience,
        probe_rtt: PROBE_RTT * patience,
        num_indirect_probes: some(INDIRECT_PROBES),
        max_transmissions: NonZeroU8::new(NEWS_TIMES).unwrap_or(NonZeroU8::MIN),
        suspect_to_down_after: SUSPECT_FOR,
        remove_down_after: Some(REMEMBERED),
        max_packet_size: some(MAX_PLAIN),
        notify_down_members: true,
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        periodic_gossip: Some(PeriodicParams { frequency: NEWS_PERIOD, num_members: some(NEWS_TO) }),
    }
}

pub(super) struct Swim {
    foca: Foca<MemberId, MemberCodec, StdRng, NoCustomBroadcast>,
    runtime: AccumulatingRuntime<MemberId>,
    /// Timers by due time. The number keeps timers with the same time in the order in which they were set.
    timers: BTreeMap<(Instant, u64), Timer<MemberId>>,
    asked: u64,
    /// Factor for the deadlines of regular probes.
    patience: u32,
    /// The member whose regular probe is unanswered.
    probed: Option<MemberId>,
    /// Timer that passes on news; set aside while there is none.
    news: Option<Timer<MemberId>>,
    /// The swarm's nodes, from the replicated state.
    nodes: BTreeMap<NodeId, Ipv4Addr>,
    next_call: Instant,
    /// Nodes that the leader on this host misses, with the time each was last reached, or first missed.
    missed: BTreeMap<NodeId, Instant>,
    next_question: Instant,
    questions: VecDeque<(Ipv4Addr, Bytes)>,
}

impl Swim {
    pub(super) fn new(node: &NodeId, address: Ipv4Addr) -> Self {
        let own = MemberId { node: node.clone(), address, life: a_life() };
        let patience = if HOSTS_SUBNET.contains(&address) { DISTANT_PATIENCE } else { 1 };
        Self {
            patience,
            foca: Foca::new(own, config(patience), rand::make_rng(), MemberCodec),
            runtime: AccumulatingRuntime::new(),
            timers: BTreeMap::new(),
            asked: 0,
            probed: None,
            news: None,
            nodes: BTreeMap::new(),
            next_call: Instant::now(),
            missed: BTreeMap::new(),
            next_question: Instant::now(),
            questions: VecDeque::new(),
        }
    }

    /// Sets the swarm's nodes and this host's address.
    pub(super) fn know(&mut self, own: Ipv4Addr, nodes: BTreeMap<NodeId, Ipv4Addr>) {
        if nodes.keys().any(|id| !self.nodes.contains_key(id)) {
            self.next_call = Instant::now();
        }
        self.nodes = nodes;
        let before = self.foca.identity();
        if before.address != own
            && let Some(now) = foca::Identity::renew(before)
        {
            let changed = self.foca.change_identity(MemberId { address: own, ..now }, &mut self.runtime);
            self.after(changed);
        }
    }

    /// Handles a datagram from a member.
    pub(super) fn take(&mut self, plain: &[u8]) {
        let taken = self.foca.handle_data(plain, &mut self.runtime);
        self.after(taken);
        let mut front = plain;
        let Ok(header) = MemberCodec.decode_header(&mut front) else { return };
        let Header { src, message, .. } = header;
        let now = Instant::now();
        if let Some(at) = self.missed.get_mut(&src.node) {
            *at = now;
        }
        match message {
            Message::Ack(number) if number != QUESTION => self.answered(&src),
            Message::ForwardedAck { origin, probe_number } => {
                if let Some(at) = self.missed.get_mut(&origin.node) {
                    *at = now;
                }
                if probe_number != QUESTION {
                    self.answered(&origin);
                }
            }
            _ => {}
        }
    }

    /// Handles the answer to a regular probe: cancels the indirect probes, and delays the next probe to the full
    /// period. Only a suspect is followed by another probe at once.
    fn answered(&mut self, member: &MemberId) {
        if self.probed.take_if(|probed| probed == member).is_none() {
            return;
        }
        let mut over = Vec::new();
        for ((at, number), timer) in std::mem::take(&mut self.timers) {
            match timer {
                Timer::SendIndirectProbe { .. } => over.push(timer),
                Timer::ProbeRandomMember(_) => {
                    _ = self.timers.insert((at + PROBE_PERIOD - PROBE_DEADLINE * self.patience, number), timer)
                }
                timer => _ = self.timers.insert((at, number), timer),
            }
        }
        for timer in over {
            let handled = self.foca.handle_timer(timer, &mut self.runtime);
            self.after(handled);
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        let timer = self.timers.keys().next().map(|(at, _)| *at);
        let call = self.unreached().next().map(|_| self.next_call);
        let question = (!self.missed.is_empty()).then_some(self.next_question);
        [timer, call, question].into_iter().flatten().min()
    }

    /// Runs the timers that are due.
    pub(super) fn tick(&mut self) {
        let now = Instant::now();
        while let Some(entry) = self.timers.first_entry().filter(|e| e.key().0 <= now) {
            let timer = entry.remove();
            let handled = self.foca.handle_timer(timer, &mut self.runtime);
            self.after(handled);
        }
        if self.next_call <= now {
            self.next_call = now + CALL_PERIOD;
            self.call();
        }
        if self.next_question <= now {
            self.next_question = now + MISSED_PERIOD;
            self.ask();
        }
    }

    /// Nodes that gossip does not reach: all of them at first, later those that were away or are suspected.
    fn unreached(&self) -> impl Iterator<Item = MemberId> {
        let own = &self.foca.identity().node;
        let alive = self.foca.iter_members().filter(|member| member.state() == State::Alive);
        let reached: BTreeSet<&NodeId> = alive.map(|member| &member.id().node).collect();
        let missing = self.nodes.iter().filter(move |(id, _)| *id != own && !reached.contains(id));
        missing.map(|(id, address)| MemberId { node: id.clone(), address: *address, life: 0 })
    }

    fn call(&mut self) {
        let mut missing: Vec<MemberId> = self.unreached().collect();
        for _ in 0..CALLS.min(missing.len()) {
            let chosen = missing.swap_remove(rand::random_range(0..missing.len()));
            self.questions.extend(self.reminder(&chosen.node));
            let called = self.foca.announce(chosen, &mut self.runtime);
            self.after(called);
        }
    }

    /// Returns a datagram that tells a suspect of the suspicion, which only it can refute. The first news may have been
    /// lost in a partition, and foca drops a suspicion's timer when this member rejoins.
    fn reminder(&self, node: &NodeId) -> Option<(Ipv4Addr, Bytes)> {
        let suspect = self.foca.iter_members().find(|member| member.id().node == *node)?;
        let (src, dst) = (self.foca.identity().clone(), suspect.id().clone());
        let (mut plain, updates) = (Vec::new(), 1);
        encode(&Header { src, src_incarnation: 0, dst, message: Message::Gossip }, &mut plain).ok()?;
        plain.put_u16(updates);
        encode(suspect, &mut plain).ok()?;
        Some((suspect.id().address, plain.into()))
    }

    /// Sets the nodes that the leader on this host misses. Other members are asked whether they reach them.
    pub(super) fn miss(&mut self, nodes: &BTreeSet<NodeId>) {
        let now = Instant::now();
        self.missed.retain(|id, _| nodes.contains(id));
        if nodes.iter().any(|id| !self.missed.contains_key(id)) {
            self.next_question = now;
        }
        for id in nodes {
            self.missed.entry(id.clone()).or_insert(now);
        }
    }

    fn ask(&mut self) {
        let members: Vec<MemberId> = self.foca.iter_members().map(|m| m.id().clone()).collect();
        for missed in members.iter().filter(|m| self.missed.contains_key(&m.node)) {
            let mut others: Vec<&MemberId> = members.iter().filter(|m| !self.missed.contains_key(&m.node)).collect();
            let mut questions = vec![(missed, Message::Ping(QUESTION))];
            for _ in 0..INDIRECT_PROBES.min(others.len()) {
                let other = others.swap_remove(rand::random_range(0..others.len()));
                questions.push((other, Message::PingReq { target: missed.clone(), probe_number: QUESTION }));
            }
            for (to, message) in questions {
                let src = self.foca.identity().clone();
                let header = Header { src, src_incarnation: 0, dst: to.clone(), message };
                let mut plain = Vec::new();
                if encode(&header, &mut plain).is_ok() {
                    self.questions.push_back((to.address, plain.into()));
                }
            }
        }
    }

    fn after(&mut self, outcome: Result<(), foca::Error>) {
        if let Err(error) = outcome {
            tracing::debug!(%error, "gossip");
        }
        let now = Instant::now();
        while let Some((delay, timer)) = self.runtime.to_schedule() {
            match &timer {
                Timer::PeriodicGossip(_) => {
                    self.news = Some(timer);
                    continue;
                }
                Timer::SendIndirectProbe { probed_id, .. } => self.probed = Some(probed_id.clone()),
                _ => {}
            }
            self.put(now + delay, timer);
        }
        if self.foca.updates_backlog() > 0
            && let Some(timer) = self.news.take()
        {
            self.put(now + NEWS_PERIOD, timer);
        }
        while let Some(news) = self.runtime.to_notify() {
            tracing::debug!(?news, "gossip");
        }
    }

    fn put(&mut self, at: Instant, timer: Timer<MemberId>) {
        self.asked += 1;
        self.timers.insert((at, self.asked), timer);
    }

    /// Returns the next datagram to send, with its destination.
    pub(super) fn next_datagram(&mut self) -> Option<(Ipv4Addr, Bytes)> {
        self.questions.pop_front().or_else(|| self.runtime.to_send().map(|(to, plain)| (to.address, plain)))
    }

    /// Returns the other known members, and whether they are reached.
    pub(super) fn members(&self) -> impl Iterator<Item = (NodeId, bool)> {
        let now = Instant::now();
        let silent = move |at: &Instant| now.duration_since(*at) >= PROBE_DEADLINE;
        self.foca.iter_membership_state().map(move |m| {
            let node = m.id().node.clone();
            let reached = m.state() == State::Alive && !self.missed.get(&node).is_some_and(silent);
            (node, reached)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members that receive one another's datagrams at once, unless the link between them is cut.
    struct Members {
        all: Vec<Swim>,
        cut: BTreeSet<(usize, usize)>,
        datagrams: usize,
        /// Number of wakeups by the members' own timers.
        woken: usize,
    }

    fn id(member: usize) -> NodeId {
        format!("n{member}").parse().unwrap()
    }

    impl Members {
        async fn new(count: u8) -> Self {
            let address = |n: u8| Ipv4Addr::new(10, 0, 0, n);
            let nodes: BTreeMap<_, _> = (0..count).map(|n| (id(n.into()), address(n))).collect();
            let member = |n| {
                let mut swim = Swim::new(&id(usize::from(n)), address(n));
                swim.know(address(n), nodes.clone());
                swim
            };
            let mut members =
                Self { all: (0..count).map(member).collect(), cut: BTreeSet::new(), datagrams: 0, woken: 0 };
            members.live(Duration::from_secs(20)).await;
            (members.datagrams, members.woken) = (0, 0);
            members
        }

        fn cut(&mut self, one: usize, other: usize) {
            self.cut.extend([(one, other), (other, one)]);
        }

        fn deliver(&mut self) {
            while let Some((from, (to, plain))) =
                self.all.iter_mut().enumerate().find_map(|(n, swim)| Some((n, swim.next_datagram()?)))
            {
                self.datagrams += 1;
                let to = usize::from(to.octets()[3]);
                if !self.cut.contains(&(from, to)) {
                    self.all[to].take(&plain);
                }
            }
        }

        async fn live(&mut self, length: Duration) {
            let end = Instant::now() + length;
            loop {
                self.deliver();
                let next = self.all.iter().filter_map(Swim::due).min().unwrap_or(end);
                tokio::time::sleep_until(next.min(end)).await;
                if next > end {
                    return;
                }
                for swim in self.all.iter_mut().filter(|swim| swim.due().is_some_and(|due| due <= Instant::now())) {
                    swim.tick();
                    self.woken += 1;
                }
            }
        }

        fn reached(&self, by: usize) -> Vec<NodeId> {
            let mut reached: Vec<_> =
                self.all[by].members().filter(|(_, reached)| *reached).map(|(id, _)| id).collect();
            reached.sort();
            reached
        }
    }

    #[tokio::test(start_paused = true)]
    async fn members_at_rest_wake_once_in_five_seconds_to_ping_one_other() {
        let mut members = Members::new(3).await;
        members.live(Duration::from_secs(60)).await;
        assert!((33..=39).contains(&members.woken), "woken {} times a minute", members.woken);
        assert!((66..=78).contains(&members.datagrams), "{} datagrams a minute", members.datagrams);
        assert_eq!(members.reached(0), [id(1), id(2)]);
    }

    #[tokio::test(start_paused = true)]
    async fn no_member_stays_suspected_after_a_partition() {
        let mut members = Members::new(3).await;
        for round in 0..300 {
            let alone = round % 3;
            (0..3).for_each(|other| members.cut(alone, other));
            members.live(Duration::from_millis(2000 + 10 * round as u64)).await;
            members.cut.clear();
            members.live(Duration::from_secs(20)).await;
            for member in 0..3 {
                assert_eq!(members.reached(member).len(), 2, "round {round}, member {member}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_missed_node_is_lost_at_once_unless_another_member_reaches_it() {
        let mut members = Members::new(4).await;
        members.cut(0, 2);
        members.all[0].miss(&[id(2)].into());
        members.live(Duration::from_millis(300)).await;
        assert_eq!(members.reached(0), [id(1), id(2), id(3)], "others reach it");
        (1..4).filter(|other| *other != 2).for_each(|other| members.cut(other, 2));
        members.live(Duration::from_millis(300)).await;
        assert_eq!(members.reached(0), [id(1), id(3)]);
        members.cut.clear();
        members.live(Duration::from_millis(200)).await;
        assert_eq!(members.reached(0), [id(1), id(2), id(3)], "it is back");
    }
}
