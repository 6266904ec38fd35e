//! The candidate paths to one peer: when each path is pinged, and which path carries the traffic.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::time::Duration;

use skep_model::NodeId;
use skep_model::networking::anywhere::{PathKind, TunnelHost};

use crate::candidate::{Candidate, Route};

/// Ping period of a path that is in use or leads to a manager.
const BUSY_PERIOD: Duration = Duration::from_secs(2);
/// Ping period of other working paths. Many routers forget a flow after 30 seconds.
const KEEPALIVE: Duration = Duration::from_secs(25);
/// A search pings all candidates at this many ticks in a row.
const SEARCH_ROUNDS: u8 = 4;
/// Pause between searches. It doubles while the kind of the path stays the same.
const FIRST_PAUSE: Duration = Duration::from_secs(4);
const LAST_PAUSE: Duration = Duration::from_secs(60);
/// Limit of the addresses that are not from the plan, and the time after which a silent one is forgotten.
pub(crate) const MAX_LEARNED: usize = 16;
const LEARNED_FOR: Duration = Duration::from_secs(120);
/// Another path of the same kind must be faster by a third and by this time, so that jitter changes nothing.
const SWITCH_MARGIN: Duration = Duration::from_millis(10);

/// Reason for a search.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Own,
    /// The peer searches already, and needs no invitation.
    Invited,
}

pub(crate) struct Peer {
    pub(crate) node_id: NodeId,
    pub(crate) host: TunnelHost,
    pub(crate) candidates: BTreeMap<Route, Candidate>,
    pub(crate) chosen: Option<Route>,
    pub(crate) chosen_at: Duration,
    pub(crate) changes: u64,
    /// True if traffic was sent since the last tick.
    pub(crate) is_used: bool,
    /// True if this tick's pings invite the peer to search.
    pub(crate) invites: bool,
    rounds_left: u8,
    next_search: Duration,
    pause: Duration,
}

impl Peer {
    pub(crate) fn new(node_id: NodeId, host: TunnelHost, now: Duration) -> Self {
        Self {
            node_id,
            host,
            candidates: BTreeMap::new(),
            chosen: None,
            chosen_at: now,
            changes: 0,
            is_used: false,
            invites: false,
            rounds_left: 0,
            next_search: now,
            pause: FIRST_PAUSE,
        }
    }

    pub(crate) fn path(&self) -> Option<&Candidate> {
        self.candidates.get(&self.chosen?)
    }

    pub(crate) fn kind(&self) -> PathKind {
        self.path().map_or(PathKind::None, |path| path.kind)
    }

    /// Sets the candidates from the plan, and returns the new ones. An address that has left the plan may still work,
    /// so it stays like a learned one.
    pub(crate) fn plan(&mut self, planned: &BTreeMap<Route, PathKind>, now: Duration) -> Vec<Route> {
        self.candidates.retain(|route, candidate| {
            let stays = matches!(route, Route::Address(_)) && (candidate.works() || candidate.learned_at.is_some());
            candidate.learned_at.get_or_insert(now);
            stays || planned.contains_key(route)
        });
        let new = Vec::from_iter(planned.keys().copied().filter(|route| !self.candidates.contains_key(route)));
        for (route, kind) in planned {
            let candidate = self.candidates.entry(*route).or_insert_with(|| Candidate::new(*kind, None));
            candidate.kind = *kind;
            candidate.learned_at = None;
        }
        if !new.is_empty() {
            self.search(Cause::Own);
        }
        self.choose(now);
        new
    }

    /// Records an address that the peer has named or used. A new one suggests that the old ones are void.
    pub(crate) fn learn(&mut self, address: SocketAddrV4, now: Duration) {
        if let Some(known) = self.candidates.get_mut(&Route::Address(address)) {
            known.learned_at = known.learned_at.map(|_| now);
            return;
        }
        let learned = || self.candidates.iter().filter(|(_, candidate)| candidate.learned_at.is_some());
        if learned().count() >= MAX_LEARNED {
            let silent = learned().filter(|(_, candidate)| !candidate.works());
            let Some((&oldest, _)) = silent.min_by_key(|(_, candidate)| candidate.learned_at) else { return };
            self.candidates.remove(&oldest);
        }
        let kind = if address.ip().is_loopback() { PathKind::Tls } else { PathKind::Direct };
        self.candidates.insert(Route::Address(address), Candidate::new(kind, Some(now)));
        self.search(Cause::Own);
    }

    pub(crate) fn search(&mut self, cause: Cause) {
        // An invitation must not prolong a search that invites, or two peers would keep each other searching.
        if cause == Cause::Own || self.rounds_left == 0 {
            self.rounds_left = SEARCH_ROUNDS;
            self.invites = cause == Cause::Own;
        }
    }

    /// Returns the routes to ping at this tick.
    pub(crate) fn due(&mut self, now: Duration) -> Vec<Route> {
        self.candidates.retain(|_, path| path.works() || path.learned_at.is_none_or(|at| now < at + LEARNED_FOR));
        if self.next_search <= now {
            self.search(Cause::Own);
            self.next_search = now + self.pause;
            if self.chosen.is_some() {
                self.pause = (self.pause * 2).min(LAST_PAUSE);
            }
        } else if self.path().is_some_and(Candidate::is_doubted) {
            self.search(Cause::Own);
        }
        let is_first_round = self.rounds_left == SEARCH_ROUNDS;
        let is_searching = self.rounds_left > 0;
        self.rounds_left = self.rounds_left.saturating_sub(1);
        self.invites &= is_searching;
        let is_busy = std::mem::take(&mut self.is_used) || self.host.is_relay;
        let needs_relay = self.path().is_none_or(|path| path.kind == PathKind::Relayed || path.is_doubted());
        let due = self.candidates.iter().filter(|(route, candidate)| {
            let period = if is_busy && self.chosen == Some(**route) { BUSY_PERIOD } else { KEEPALIVE };
            let is_searched = is_first_round || is_searching && !candidate.works();
            // Otherwise every manager would relay pings for every pair of hosts.
            let is_needed = needs_relay || candidate.kind != PathKind::Relayed;
            is_needed && (is_searched || candidate.is_due(period, now))
        });
        due.map(|(route, _)| *route).collect()
    }

    /// Chooses the best working path: by its kind, then by its health, then by its round trip. Returns true if that is
    /// another one than before.
    pub(crate) fn choose(&mut self, now: Duration) -> bool {
        let ranked = self.candidates.iter().filter_map(|(route, candidate)| {
            let round_trip = candidate.round_trip?;
            let cost = if self.chosen == Some(*route) { round_trip } else { round_trip * 3 / 2 + SWITCH_MARGIN };
            Some((candidate.kind, candidate.is_doubted(), cost, *route))
        });
        let best = ranked.min().map(|(.., route)| route);
        if best == self.chosen {
            return false;
        }
        let kind_before = self.kind();
        self.chosen = best;
        self.chosen_at = now;
        self.changes += 1;
        if self.kind() != kind_before {
            self.pause = FIRST_PAUSE;
            self.next_search = self.next_search.min(now + FIRST_PAUSE);
        }
        true
    }
}
