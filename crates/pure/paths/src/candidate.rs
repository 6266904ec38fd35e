//! The health of one possible network path to another host, either direct or through a relay.
//!
//! A path counts as working only after a ping on that path was answered, so an attacker cannot redirect traffic by
//! replaying a message. A path fails after a number of unanswered pings, and not after a timeout. So a daemon that was
//! paused for a while keeps its paths.

use std::collections::VecDeque;
use std::net::SocketAddrV4;
use std::time::Duration;

use skep_model::networking::anywhere::{HostNumber, PathKind};

/// Period of [`crate::Paths::tick`], at which an unanswered ping is repeated.
pub const TICK: Duration = Duration::from_millis(500);
/// Unanswered pings in a row after which other paths are checked, and after which a path has failed.
const MISSES_TO_DOUBT: u8 = 3;
const MISSES_TO_FAIL: u8 = 7;
/// Unanswered full-size pings in a row after which only small packets are sent.
const MISSES_TO_SHRINK: u8 = 4;
/// Number of pings whose answers are still accepted.
const MAX_OPEN_PINGS: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Route {
    /// A loopback address is this host's end of a TLS connection to the peer.
    Address(SocketAddrV4),
    Relay(HostNumber),
}

struct OpenPing {
    number: u64,
    sent_at: Duration,
    is_full_size: bool,
}

pub(crate) struct Candidate {
    pub(crate) kind: PathKind,
    /// Time at which the peer last named or used it. `None` if it is from the plan.
    pub(crate) learned_at: Option<Duration>,
    /// `None` unless the path works.
    pub(crate) round_trip: Option<Duration>,
    /// This host's address as the peer sees it on this path.
    pub(crate) seen: Option<SocketAddrV4>,
    pinged_at: Option<Duration>,
    open: VecDeque<OpenPing>,
    misses: u8,
    full_size_misses: u8,
}

impl Candidate {
    pub(crate) fn new(kind: PathKind, learned_at: Option<Duration>) -> Self {
        Self {
            kind,
            learned_at,
            round_trip: None,
            seen: None,
            pinged_at: None,
            open: VecDeque::new(),
            misses: 0,
            full_size_misses: MISSES_TO_SHRINK,
        }
    }

    pub(crate) fn works(&self) -> bool {
        self.round_trip.is_some()
    }

    pub(crate) fn is_doubted(&self) -> bool {
        self.misses >= MISSES_TO_DOUBT
    }

    pub(crate) fn is_udp(&self) -> bool {
        matches!(self.kind, PathKind::Private | PathKind::Direct)
    }

    pub(crate) fn carries_full_size(&self) -> bool {
        self.full_size_misses < MISSES_TO_SHRINK
    }

    pub(crate) fn has_rested(&self, pause: Duration, now: Duration) -> bool {
        self.pinged_at.is_none_or(|at| at + pause <= now)
    }

    /// Whether a working path needs a ping, if it gets one every `period`.
    pub(crate) fn is_due(&self, period: Duration, now: Duration) -> bool {
        self.works() && (self.misses > 0 || self.has_rested(period, now))
    }

    pub(crate) fn pinged(&mut self, number: u64, is_full_size: bool, now: Duration) {
        if self.open.len() == MAX_OPEN_PINGS {
            self.open.pop_front();
        }
        self.open.push_back(OpenPing { number, sent_at: now, is_full_size });
        self.pinged_at = Some(now);
        let misses = if is_full_size { &mut self.full_size_misses } else { &mut self.misses };
        *misses = misses.saturating_add(1);
        if self.misses >= MISSES_TO_FAIL {
            self.round_trip = None;
        }
    }

    /// Returns false if no ping on this path waits for this answer.
    pub(crate) fn answered(&mut self, number: u64, seen: Option<SocketAddrV4>, now: Duration) -> bool {
        let position = self.open.iter().position(|ping| ping.number == number);
        let Some(ping) = position.and_then(|position| self.open.remove(position)) else { return false };
        let sample = now.saturating_sub(ping.sent_at);
        self.round_trip = Some(self.round_trip.map_or(sample, |before| (before * 3 + sample) / 4));
        self.seen = seen;
        self.misses = 0;
        if ping.is_full_size {
            self.full_size_misses = 0;
        }
        true
    }
}
