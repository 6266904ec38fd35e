//! A worker's search for the leader: which manager to ask next for a session.
//!
//! Times are durations since any fixed moment, on a clock that never jumps.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::session::HEARTBEAT;

/// A manager that has not answered within this time is given up for now. Others are asked meanwhile.
pub const OPEN_DEADLINE: Duration = Duration::from_millis(1_500);
/// The same for a distant host (ADR 0039). Opening a session takes three round trips.
const DISTANT_OPEN_DEADLINE: Duration = Duration::from_secs(4);
/// The same for a worker with rare heartbeats. A busy leader lets it queue for seconds, and giving up then wastes a
/// handshake and a whole set of assignments.
const CROWDED_OPEN_DEADLINE: Duration = Duration::from_secs(12);
/// Delay until the next manager is asked if the previous one has not answered yet.
const STAGGER: Duration = Duration::from_millis(150);
/// Delay until a manager is asked again while an election may be running. After [`EAGER_FOR`] it is [`ASK_AGAIN_LAST`].
const ASK_AGAIN: Duration = Duration::from_millis(100);
const EAGER_FOR: Duration = Duration::from_secs(3);
const ASK_AGAIN_LAST: Duration = Duration::from_secs(1);

/// Number of heartbeat periods over which the workers of a large swarm spread their search.
const SPREAD_PERIODS: u32 = 8;

/// Time to wait for a manager to open a session.
pub fn open_deadline(large_swarm_period: Option<Duration>, may_be_slow: bool) -> Duration {
    match large_swarm_period {
        Some(period) if period > HEARTBEAT => CROWDED_OPEN_DEADLINE,
        None if !may_be_slow => OPEN_DEADLINE,
        Some(_) | None => DISTANT_OPEN_DEADLINE,
    }
}

/// Source of random numbers.
pub type Draw<'a> = &'a mut dyn FnMut() -> u32;

/// A manager that is asked for a session.
#[derive(Clone, Debug)]
struct Asked {
    /// When to ask next; `None` while waiting for an answer.
    due: Option<Duration>,
    failed: bool,
}

/// Why a manager opened no session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unopened<M> {
    /// It is not the leader. Contains the leader if it knows one.
    Elsewhere(Option<M>),
    Failed,
}

/// Search for a manager that opens a session. It waits for no slow manager, because that one may be dead or on the
/// other side of a broken link. The manager of the last session is asked first, or last if that session was lost.
#[derive(Clone, Debug)]
pub struct Search<M> {
    began: Duration,
    last: Option<(M, bool)>,
    asked: BTreeMap<M, Asked>,
    /// Longest random pause before the first question, and between two.
    spread: Duration,
}

impl<M: Clone + Ord> Search<M> {
    /// `last`: the manager of the last session, and whether that session was lost.
    pub fn new(last: Option<(M, bool)>, now: Duration) -> Self {
        Self { began: now, last, asked: BTreeMap::new(), spread: Duration::ZERO }
    }

    /// Makes a worker with rare heartbeats take its time, because thousands may have lost the same leader.
    #[must_use]
    pub fn with_heartbeat_period(self, period: Duration) -> Self {
        let is_lost = self.last.as_ref().is_none_or(|(_, is_lost)| *is_lost);
        let spread = if is_lost { period.saturating_sub(HEARTBEAT) * SPREAD_PERIODS } else { Duration::ZERO };
        Self { spread, ..self }
    }

    fn random_pause(&self, draw: Draw<'_>) -> Duration {
        if self.spread.is_zero() { self.spread } else { self.spread.mul_f64(f64::from(draw()) / f64::from(u32::MAX)) }
    }

    fn rank(&self, manager: &M) -> u8 {
        self.last.as_ref().filter(|(known, _)| known == manager).map_or(1, |(_, lost)| 2 * u8::from(*lost))
    }

    /// Adds newly known managers. Equal ones get a random order, so that not all nodes ask the same one first.
    pub fn know(&mut self, managers: impl IntoIterator<Item = M>, now: Duration, draw: Draw<'_>) {
        let mut fresh: Vec<M> = managers.into_iter().filter(|m| !self.asked.contains_key(m)).collect();
        fresh.sort_by_cached_key(|manager| (self.rank(manager), draw()));
        let first = now + self.random_pause(draw);
        let stagger = STAGGER.max(self.spread / SPREAD_PERIODS);
        for (manager, turn) in fresh.into_iter().zip(0u32..) {
            // A manager that drops every session at once must not be asked without a pause.
            let pause = if self.rank(&manager) == 2 { ASK_AGAIN / 2 } else { Duration::ZERO };
            self.asked.insert(manager, Asked { due: Some(first + stagger * turn + pause), failed: false });
        }
    }

    /// Managers to ask now.
    pub fn due(&mut self, now: Duration) -> Vec<M> {
        let due = self.asked.iter_mut().filter(|(_, asked)| asked.due.is_some_and(|due| due <= now));
        due.map(|(manager, asked)| {
            asked.due = None;
            manager.clone()
        })
        .collect()
    }

    /// When to call [`due`](Self::due) again if nobody answers before.
    pub fn next(&self, now: Duration) -> Duration {
        self.asked.values().filter_map(|asked| asked.due).min().unwrap_or(now + ASK_AGAIN_LAST)
    }

    /// Postpones the questions to all but the leader in a large swarm. Each costs a handshake, and followers that are
    /// busy with thousands of those cost the leader its quorum.
    fn spare_followers(&mut self, leader: &M, now: Duration, draw: Draw<'_>) {
        if self.spread.is_zero() {
            return;
        }
        let mut next = now + self.spread + self.random_pause(draw);
        let followers = self.asked.iter_mut().filter(|(manager, _)| *manager != leader);
        for due in followers.filter_map(|(_, asked)| asked.due.as_mut()) {
            *due = next;
            next += DISTANT_OPEN_DEADLINE;
        }
    }

    pub fn answered(&mut self, manager: M, answer: Unopened<M>, now: Duration, draw: Draw<'_>) {
        let pause = if now.saturating_sub(self.began) < EAGER_FOR { ASK_AGAIN } else { ASK_AGAIN_LAST };
        let pause = pause.mul_f64(0.5 + f64::from(draw()) / f64::from(u32::MAX) / 2.0) + self.random_pause(draw);
        if let Some(asked) = self.asked.get_mut(&manager) {
            asked.failed |= answer == Unopened::Failed;
            // A manager of a large swarm may have failed because too many asked it.
            asked.due = Some(now + pause + if answer == Unopened::Failed { self.spread / 2 } else { Duration::ZERO });
        }
        // A follower may not have noticed yet that the leader is unreachable. So its word does not make a leader that
        // failed be asked sooner.
        if let Unopened::Elsewhere(Some(leader)) = answer {
            self.spare_followers(&leader, now, draw);
            let asked = self.asked.entry(leader).or_insert(Asked { due: Some(now), failed: false });
            if asked.due.is_some() && !asked.failed {
                asked.due = Some(now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn the_lost_manager_is_asked_last_and_slow_ones_are_not_waited_for() {
        let mut search = Search::new(Some(("a", true)), at(0));
        search.know(["a", "b", "c"], at(0), &mut || 7);
        assert_eq!(search.due(at(0)), ["b"]);
        assert_eq!(search.due(search.next(at(0))), ["c"], "b has not answered yet");
        assert_eq!(search.next(at(150)), at(350));
        assert_eq!(search.due(at(350)), ["a"]);
    }

    #[test]
    fn a_worker_of_a_large_swarm_asks_rarely_while_the_leader_is_too_busy_to_answer() {
        let middle: Draw<'_> = &mut || u32::MAX / 2;
        let mut search = Search::new(Some(("a", true)), at(0)).with_heartbeat_period(at(2_700));
        search.know(["a", "b", "c"], at(0), middle);
        let (mut now, mut asked) = (at(0), String::new());
        while now < at(60_000) {
            for manager in search.due(now) {
                let answer = if manager == "a" { Unopened::Failed } else { Unopened::Elsewhere(Some("a")) };
                search.answered(manager, answer, now, middle);
                asked += manager;
            }
            now = search.next(now);
        }
        assert_eq!(asked, "baaba");
    }

    #[test]
    fn only_a_worker_with_rare_heartbeats_waits_long_for_a_busy_leader() {
        assert_eq!(open_deadline(Some(at(900)), false), at(12_000));
        assert_eq!(open_deadline(Some(HEARTBEAT), false), at(4_000), "a manager, or a host with a lease");
        assert_eq!([true, false].map(|may_be_slow| open_deadline(None, may_be_slow)), [at(4_000), at(1_500)]);
    }

    #[test]
    fn the_leader_a_follower_names_is_asked_at_once_unless_it_failed() {
        let mut search = Search::new(None, at(0));
        search.know(["a", "b"], at(0), &mut || 7);
        assert_eq!(search.due(at(0)), ["a"]);
        search.answered("a", Unopened::Elsewhere(Some("b")), at(10), &mut || 0);
        assert_eq!(search.due(at(10)), ["b"]);
        search.answered("b", Unopened::Failed, at(20), &mut || 0);
        assert_eq!(search.due(at(60)), ["a"]);
        search.answered("a", Unopened::Elsewhere(Some("b")), at(61), &mut || 0);
        assert_eq!(search.next(at(61)), at(70), "in its turn");
    }
}
