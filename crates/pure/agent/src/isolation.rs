//! Finds out whether this host is cut off from all other nodes, or only from the managers.
//!
//! The host probes the other nodes by connecting to their gossip port, as the leader does (ADR 0009). The kernel of a
//! reachable node accepts or refuses the connection, even if that node's daemon is down. The host probes only while no
//! leader answers and a task depends on the result. Times are durations since the host's boot.

use std::net::Ipv4Addr;
use std::time::Duration;

/// Time from the start of one round of probes to the start of the next.
const ROUND_PERIOD: Duration = Duration::from_secs(1);
/// Number of rounds in a row that nobody answers before the host counts as cut off.
const UNANSWERED_ROUNDS: u32 = 3;
/// The probes begin this long before their result is needed.
const LEAD: Duration = Duration::from_secs(4);

#[derive(Clone, Debug, Default)]
pub(crate) struct Isolation {
    /// Time at which the last answered heartbeat was sent; `None` until the first answer to this daemon.
    answered: Option<Duration>,
    /// Addresses of all other nodes.
    peers: Vec<Ipv4Addr>,
    /// The node that answered in the last round. It alone is asked in the next.
    witness: Option<Ipv4Addr>,
    unanswered: u32,
    is_probing: bool,
    next_round: Duration,
}

impl Isolation {
    pub(crate) fn know(&mut self, peers: Vec<Ipv4Addr>) {
        self.peers = peers;
    }

    pub(crate) fn answered(&self) -> Option<Duration> {
        self.answered
    }

    /// Records a leader's answer to the heartbeat that was sent at `sent`.
    pub(crate) fn answer(&mut self, sent: Duration) {
        if self.answered < Some(sent) {
            self.answered = Some(sent);
            self.unanswered = 0;
        }
    }

    /// Time at which the leader's silence has lasted for `silence`. A new daemon does not know when the silence began,
    /// so it assumes that this was long ago.
    fn silent_at(&self, silence: Duration) -> Duration {
        self.answered.map_or(Duration::ZERO, |sent| sent + silence)
    }

    /// Whether no leader has answered for `silence`, and no other node answers either.
    pub(crate) fn is_cut_off(&self, silence: Duration, now: Duration) -> bool {
        self.unanswered >= UNANSWERED_ROUNDS && self.silent_at(silence) <= now
    }

    /// Time of the next round, if the result is needed after a silence of `needed_after`.
    fn round_at(&self, needed_after: Duration) -> Option<Duration> {
        let first = self.silent_at(needed_after.saturating_sub(LEAD).max(ROUND_PERIOD));
        (!self.is_probing && !self.peers.is_empty()).then_some(first.max(self.next_round))
    }

    /// Time at which a round is due, or the verdict. `None` while a round is under way.
    pub(crate) fn wake_at(&self, needed_after: Duration) -> Option<Duration> {
        let verdict = (self.unanswered >= UNANSWERED_ROUNDS).then(|| self.silent_at(needed_after));
        self.round_at(needed_after).into_iter().chain(verdict).min()
    }

    /// Begins a round if one is due, and returns the addresses to probe.
    pub(crate) fn begin_round(&mut self, needed_after: Duration, now: Duration) -> Option<Vec<Ipv4Addr>> {
        self.round_at(needed_after).filter(|at| *at <= now)?;
        self.is_probing = true;
        self.next_round = now + ROUND_PERIOD;
        Some(self.witness.map_or_else(|| self.peers.clone(), |witness| vec![witness]))
    }

    /// Records the end of a round, with the first node that answered.
    pub(crate) fn end_round(&mut self, answered_by: Option<Ipv4Addr>) {
        self.is_probing = false;
        self.witness = answered_by;
        self.unanswered = if answered_by.is_some() { 0 } else { self.unanswered.saturating_add(1) };
    }
}
