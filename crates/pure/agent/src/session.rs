//! Decides the timing of a worker's session with the leader: when to send a heartbeat, and when to give up a silent
//! leader.
//!
//! The leader sends changes to this host's assignments in numbered messages. This module also detects when a message
//! was missed.
//!
//! Times are durations since any fixed moment, on a clock that never jumps.

use std::time::Duration;

use skep_model::NodeId;
use skep_model::worker::assignment::AssignmentSet;

/// Period of a worker's heartbeats, and of the leader's answers.
pub const HEARTBEAT: Duration = Duration::from_millis(300);
/// The period in the largest swarms, whose leader answers only every second heartbeat.
const SLOWEST_HEARTBEAT: Duration = Duration::from_millis(1800);
/// A leader that is silent for this long is given up. This is shorter than an election, so that the worker is already
/// searching when the next leader starts. On a link that loses packets a living leader is silent now and then.
/// Therefore the worker waits for twice the longest recent silence that ended, up to [`SILENCE_MAX`].
const SILENCE: Duration = Duration::from_millis(700);
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// Delays below this are normal on any machine.
const OVERSLEPT: Duration = Duration::from_millis(100);
/// How long a silence is remembered. Packet loss is irregular.
const MEMORY: Duration = Duration::from_secs(30);

/// Whether a host gives managers more time, because it is distant (ADR 0039). One with a `skep.stop-after` task does
/// not: it must find the next leader before the lease ends.
pub fn is_patient(set: &AssignmentSet, own: &NodeId) -> bool {
    let has_lease = || set.tasks.values().any(|task| task.is_live() && task.stop_after().is_some());
    set.tunnel_hosts.get(own).is_some_and(|host| host.is_distant) && !has_lease()
}

/// Work that is due when a worker's timer ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    Nothing,
    Heartbeat,
    /// The leader has been silent for too long: end the session, and search for a manager.
    Lost,
}

/// The present session, and what the last ones have shown about the link. `M` names a manager.
#[derive(Clone, Debug)]
pub struct Session<M> {
    hearing: Hearing<M>,
    beat: Beat,
    /// Number of the message that led to this host's assignments. `None` if the leader has to send them whole.
    sequence: Option<u64>,
}

impl<M: PartialEq> Session<M> {
    pub fn new(now: Duration) -> Self {
        Self { hearing: Hearing::new(now), beat: Beat::new(HEARTBEAT, now), sequence: None }
    }

    /// Records the beginning of a session. The caller sends the first heartbeat at once.
    pub fn begin(&mut self, manager: M, period: Duration, now: Duration) {
        self.hearing.begin(manager, now);
        self.beat = Beat::new(period, now);
        self.sequence = None;
    }

    /// Records the heartbeat period that the leader chose.
    pub fn set_period(&mut self, period: Duration, now: Duration) {
        self.hearing.every(period);
        self.beat = Beat::new(period, now);
    }

    /// A host that [`is_patient`] always gives the leader the longest time.
    pub fn set_patient(&mut self, is_patient: bool) {
        self.hearing.least = if is_patient { SILENCE_MAX } else { SILENCE };
    }

    /// Records a message of any kind.
    pub fn heard(&mut self, now: Duration) {
        self.hearing.heard(now);
    }

    /// Records the answer to a heartbeat. Returns true if the next heartbeat is to be sent now.
    pub fn answered(&mut self, now: Duration) -> bool {
        let is_due = self.beat.speaks_again(now);
        if is_due {
            self.beat.sent(now);
        }
        is_due
    }

    /// Time at which to call [`due`](Self::due). `delay` may postpone a heartbeat, so that one wakeup serves several
    /// timers.
    pub fn wakes_at(&self, now: Duration, delay: impl FnOnce(Duration) -> Duration) -> Duration {
        delay(self.beat.due()).min(self.hearing.lost_at(now))
    }

    /// Decides what to do now that the timer has ended. `planned` is the time that [`wakes_at`](Self::wakes_at)
    /// returned.
    pub fn due(&mut self, planned: Duration, now: Duration) -> Due {
        self.hearing.overslept(now.saturating_sub(planned));
        if self.hearing.lost_at(now) <= now {
            Due::Lost
        } else if self.beat.due() <= now {
            self.beat.sent(now);
            Due::Heartbeat
        } else {
            Due::Nothing
        }
    }

    /// Records that the leader sent all assignments.
    pub fn complete(&mut self, results_in: u64) {
        self.sequence = Some(results_in);
    }

    /// Whether this host's assignments are those of this session. Only then does an answered heartbeat confirm them.
    pub fn is_current(&self) -> bool {
        self.sequence.is_some()
    }

    /// Returns true if a change applies to the assignments that this host has. If it does not, the caller asks for all
    /// of them.
    pub fn incremental(&mut self, applies_to: u64, results_in: u64) -> bool {
        let applies = self.sequence == Some(applies_to);
        self.sequence = applies.then_some(results_in);
        applies
    }
}

/// Timer of a worker's heartbeats. The leader answers the heartbeats of all its workers together, once per period, and
/// each worker sends the next one as soon as it is answered. An idle host thus wakes once for both. A worker that gets
/// no answer in time sends the next heartbeat anyway.
#[derive(Clone, Debug)]
struct Beat {
    period: Duration,
    sent: Duration,
}

impl Beat {
    /// `period`: as the leader chose it. The first heartbeat is sent now.
    fn new(period: Duration, now: Duration) -> Self {
        Self { period: period.clamp(HEARTBEAT / 6, SLOWEST_HEARTBEAT), sent: now }
    }

    fn sent(&mut self, now: Duration) {
        self.sent = now;
    }

    /// Whether to send the next heartbeat now that an answer has come. The minimum pause prevents an endless exchange
    /// with a leader that answers at once.
    fn speaks_again(&self, now: Duration) -> bool {
        now.saturating_sub(self.sent) >= self.period / 2
    }

    /// When to send the next heartbeat if no answer comes.
    fn due(&self) -> Duration {
        self.sent + self.period * 3 / 2
    }
}

/// Tracks a leader's silence, and decides how long to wait for it.
#[derive(Clone, Debug)]
struct Hearing<M> {
    heard: Duration,
    worst: Duration,
    worst_at: Duration,
    /// Silence that is always allowed.
    least: Duration,
    /// How much longer than usual the leader may be silent.
    slack: Duration,
    /// The manager of the current or last session.
    manager: Option<M>,
}

impl<M: PartialEq> Hearing<M> {
    fn new(now: Duration) -> Self {
        Self { heard: now, worst: Duration::ZERO, worst_at: now, least: SILENCE, slack: Duration::ZERO, manager: None }
    }

    /// Records the beginning of a session. If this manager was given up as silent, it was alive and the link was at
    /// fault, so the silence counts as one that ended.
    fn begin(&mut self, manager: M, now: Duration) {
        if self.manager.as_ref() == Some(&manager) {
            self.heard(now);
        }
        (self.heard, self.slack, self.manager) = (now, Duration::ZERO, Some(manager));
    }

    /// Records the heartbeat period that the leader chose. If it is longer than usual, the leader's answers are rarer
    /// too.
    fn every(&mut self, period: Duration) {
        let unanswered = if period >= SLOWEST_HEARTBEAT { period * 3 / 2 } else { Duration::ZERO };
        self.slack = period.saturating_sub(HEARTBEAT) * 3 + unanswered;
    }

    /// Records a message of any kind.
    fn heard(&mut self, now: Duration) {
        let silence = now.saturating_sub(self.heard).saturating_sub(self.slack);
        if silence >= self.lately(now) {
            (self.worst, self.worst_at) = (silence, now);
        }
        self.heard = now;
    }

    /// Records that this process woke up later than planned. That time does not count as the leader's silence.
    fn overslept(&mut self, by: Duration) {
        if by > OVERSLEPT {
            self.heard += by;
        }
    }

    /// When the leader counts as lost if it is not heard before.
    fn lost_at(&self, now: Duration) -> Duration {
        self.heard + (self.lately(now) * 2).clamp(self.least, SILENCE_MAX) + self.slack
    }

    fn lately(&self, now: Duration) -> Duration {
        if now.saturating_sub(self.worst_at) > MEMORY { Duration::ZERO } else { self.worst }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_session_sends_heartbeats_until_its_leader_falls_silent() {
        let mut session = Session::new(at(0));
        session.begin("a", HEARTBEAT, at(0));
        assert_eq!(session.wakes_at(at(0), |due| due), at(450));
        assert_eq!(session.wakes_at(at(0), |due| due + at(100)), at(550));
        assert_eq!(session.due(at(450), at(450)), Due::Heartbeat);
        assert_eq!(session.due(at(450), at(451)), Due::Nothing, "it was just sent");
        assert_eq!(session.wakes_at(at(451), |due| due), at(700));
        assert_eq!(session.due(at(700), at(700)), Due::Lost);
    }

    #[test]
    fn a_distant_host_waits_three_seconds_for_its_leader() {
        let mut session = Session::new(at(0));
        session.set_patient(true);
        session.begin("a", HEARTBEAT, at(0));
        assert_eq!([2_900, 3_000].map(|ms| session.due(at(ms), at(ms))), [Due::Heartbeat, Due::Lost]);
    }

    #[test]
    fn an_answer_leads_to_the_next_heartbeat() {
        let mut session = Session::new(at(0));
        session.begin("a", HEARTBEAT, at(0));
        assert!(session.answered(at(300)));
        assert!(!session.answered(at(301)));
        session.set_period(at(900), at(400));
        assert_eq!(session.wakes_at(at(400), |due| due), at(400 + 1_350));
    }

    #[test]
    fn a_change_applies_only_to_the_assignments_before_it() {
        let mut session = Session::new(at(0));
        session.begin("a", HEARTBEAT, at(0));
        assert!(!session.incremental(1, 2), "nothing was sent yet");
        session.complete(5);
        assert!(session.incremental(5, 6) && session.incremental(6, 8));
        assert!(!session.incremental(7, 9), "a change is missing");
        assert!(!session.incremental(8, 9), "only all assignments help now");
        session.complete(9);
        session.begin("a", HEARTBEAT, at(10));
        assert!(!session.incremental(9, 10), "another session counts anew");
    }

    #[test]
    fn a_worker_sends_a_heartbeat_when_answered_or_after_a_timeout() {
        let mut beat = Beat::new(HEARTBEAT, at(0));
        assert!(beat.speaks_again(at(300)));
        assert_eq!(beat.due(), at(450));
        beat.sent(at(300));
        assert!(!beat.speaks_again(at(301)), "a leader that answers at once");
        assert_eq!(beat.due(), at(750));
        assert_eq!(Beat::new(at(100), at(0)).due(), at(150), "as an older leader asks");
        assert!(Beat::new(at(0), at(0)).due() > at(50), "never without a pause");
    }

    #[test]
    fn a_silence_that_ended_extends_the_timeout_for_a_while() {
        let mut hearing = Hearing::new(at(0));
        hearing.begin("a", at(0));
        assert_eq!(hearing.lost_at(at(0)), at(700));
        // The manager was alive.
        hearing.begin("a", at(800));
        assert_eq!(hearing.lost_at(at(800)), at(800 + 1_600));
        // Another manager leads, so the silence was that of a dead one.
        hearing.begin("b", at(10_000));
        assert_eq!(hearing.lost_at(at(10_000)), at(10_000 + 1_600));
        // The limit is three seconds.
        hearing.heard(at(30_000));
        assert_eq!(hearing.lost_at(at(30_000)), at(33_000));
        for ms in (30_300..=65_000).step_by(300) {
            assert!(hearing.lost_at(at(ms)) > at(ms));
            hearing.heard(at(ms));
        }
        assert_eq!(hearing.lost_at(at(65_000)) - hearing.heard, SILENCE, "forgotten");
        // A leader with a period of 900 ms is not late after 1650 ms.
        hearing.every(at(900));
        assert_eq!(hearing.lost_at(at(65_000)) - hearing.heard, SILENCE + at(1_800));
        hearing.heard(at(66_500));
        hearing.begin("b", at(66_500));
        assert_eq!(hearing.lost_at(at(66_500)) - hearing.heard, SILENCE);
        // Time that this process slept through is not silence.
        let before = hearing.lost_at(at(65_000));
        hearing.overslept(at(20));
        assert_eq!(hearing.lost_at(at(65_000)), before);
        hearing.overslept(at(30_000));
        assert_eq!(hearing.lost_at(at(95_000)), before + at(30_000));
    }
}
