//! Adaptive Raft timeouts: a follower waits longer before an election, and a leader before it steps down, if the
//! machine is overloaded or the link loses packets.
//!
//! An overloaded machine, such as a swapping host or a paused virtual machine, may not run for half a second, and
//! receives nothing in that time. The leader's machine often has the same problem. So this module measures how late a
//! short timer has recently fired, and adds that delay to the timeout.
//!
//! A link that loses packets is silent now and then, although the leader is alive. So a follower waits at least twice
//! as long as the longest recent gap between two messages from the current leader.
//!
//! On a healthy machine and link, nothing is added to the timeout. The addition never exceeds [`ELECTION_STRETCH_MAX`].
//!
//! While heartbeats arrive in time, no election is needed. This module then stops openraft's timer, which otherwise
//! wakes the process fifty times a second.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::config::{ELECTION_STRETCH_MAX, Timing};
use crate::lock::locked;
use crate::machine::Raft;

/// Time for which a machine's lateness counts.
const MACHINE_MEMORY: Duration = Duration::from_secs(10);
/// Time for which a silence on the link counts; longer, because losses are irregular.
const LINK_MEMORY: Duration = Duration::from_secs(30);

/// Maximum of recent durations.
#[derive(Debug)]
struct Worst {
    span: Duration,
    at: Instant,
    memory: Duration,
}

impl Worst {
    fn new(memory: Duration) -> Self {
        Self { span: Duration::ZERO, at: Instant::now(), memory }
    }

    fn observe(&mut self, span: Duration, now: Instant) {
        if span >= self.lately(now) {
            (self.span, self.at) = (span, now);
        }
    }

    fn lately(&self, now: Instant) -> Duration {
        if now.duration_since(self.at) > self.memory { Duration::ZERO } else { self.span }
    }
}

/// The last message from a leader, and the silences before it.
#[derive(Clone, Debug)]
pub(crate) struct Heard(Arc<(Mutex<Hearing>, Notify)>);

#[derive(Debug)]
struct Hearing {
    last: Instant,
    term: u64,
    silences: Worst,
}

impl Heard {
    /// Starts as if a leader had just been heard.
    pub(crate) fn now() -> Self {
        let hearing = Hearing { last: Instant::now(), term: 0, silences: Worst::new(LINK_MEMORY) };
        Self(Arc::new((Mutex::new(hearing), Notify::new())))
    }

    /// Records a message from the leader of this term. A silence between two leaders says nothing about the link.
    pub(crate) fn again(&self, term: u64) {
        let (mut hearing, now) = (self.hearing(), Instant::now());
        if term == hearing.term {
            let silence = now.duration_since(hearing.last);
            hearing.silences.observe(silence, now);
        }
        (hearing.term, hearing.last) = (term, now);
        drop(hearing);
        self.0.1.notify_one();
    }

    /// Waits until a leader is heard again.
    async fn changed(&self) {
        self.0.1.notified().await;
    }

    /// Returns the time at which the leader becomes late, or `None` if it is late already or was never heard.
    fn late_at(&self, timing: &Timing, now: Instant) -> Option<Instant> {
        let hearing = self.hearing();
        let late_at = hearing.last + timing.heard_lately();
        (hearing.term > 0 && now < late_at).then_some(late_at)
    }

    fn hearing(&self) -> MutexGuard<'_, Hearing> {
        locked(&self.0.0)
    }

    /// Returns the current silence, and the longest recent one that the leader has ended.
    fn silence(&self, now: Instant) -> (Duration, Duration) {
        let hearing = self.hearing();
        (now.duration_since(hearing.last), hearing.silences.lately(now))
    }
}

/// The silences of a leader's quorum that have ended without an election.
///
/// A leader that gives its tenure up closes all sessions, and their return makes a slow host slower still. So after
/// such a false alarm it keeps its tenure for about as long as its followers now wait. It decides nothing meanwhile.
pub(crate) struct FalseAlarms {
    silences: Worst,
    /// The term and the beginning of the present silence.
    silent_since: Option<(u64, Instant)>,
}

impl FalseAlarms {
    pub(crate) fn new() -> Self {
        Self { silences: Worst::new(LINK_MEMORY), silent_since: None }
    }

    pub(crate) fn lose_quorum(&mut self, term: u64, silence: Duration, now: Instant) {
        self.silent_since = now.checked_sub(silence).map(|since| (term, since));
    }

    pub(crate) fn have_quorum(&mut self, term: u64, now: Instant) {
        if let Some((silent_term, since)) = self.silent_since.take()
            && silent_term == term
        {
            self.silences.observe(now.duration_since(since), now);
        }
    }

    /// Returns the time for which the tenure outlasts its quorum.
    pub(crate) fn grace(&self, timing: &Timing, now: Instant) -> Duration {
        (self.silences.lately(now) * 2).saturating_sub(timing.quorum_lost()).min(ELECTION_STRETCH_MAX)
    }
}

/// Returns the silence needed for an election, or `None` if openraft's own timeout suffices.
fn patience(timing: &Timing, late: Duration, broken: Duration) -> Option<Duration> {
    // The timeouts already allow for less than this.
    let late = if late > timing.repeat { late } else { Duration::ZERO };
    let stretch = late.max((broken * 2).saturating_sub(timing.election_max)).min(ELECTION_STRETCH_MAX);
    (!stretch.is_zero()).then(|| timing.election_max + stretch)
}

/// Runs until cancelled.
pub(crate) async fn watch(raft_id: u64, timing: Timing, raft: Raft, heard: Heard, cancel: CancellationToken) {
    let mut metrics = raft.server_metrics();
    let mut lateness = Worst::new(MACHINE_MEMORY);
    let mut was_delayed = false;
    loop {
        let leads = metrics.borrow_watched().current_leader == Some(raft_id);
        let now = Instant::now();
        let late_at = heard.late_at(&timing, now);
        if !leads && late_at.is_none() {
            let (silence, broken) = heard.silence(now);
            let late = lateness.lately(now);
            let timeout = patience(&timing, late, broken).filter(|needed| silence < *needed);
            raft.runtime_config().elect(timeout.is_none());
            let delaying = timeout.filter(|_| silence >= timing.election_max);
            if let Some(timeout) = delaying.filter(|_| !was_delayed) {
                tracing::info!(
                    timeout_ms = timeout.as_millis(),
                    own_delay_ms = late.as_millis(),
                    earlier_silence_ms = broken.as_millis(),
                    "the leader is silent; the election waits longer, because this host or the leader was slow lately"
                );
            }
            was_delayed = delaying.is_some();
        }
        raft.runtime_config().tick(!leads && late_at.is_none());
        let due = late_at.unwrap_or(now + timing.repeat / 2);
        tokio::select! {
            biased;
            () = cancel.cancelled() => return,
            changed = metrics.changed() => if changed.is_err() { return },
            () = heard.changed() => {}
            () = tokio::time::sleep_until(due), if !leads => {
                let now = Instant::now();
                lateness.observe(now.duration_since(due), now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[tokio::test(start_paused = true)]
    async fn the_worst_of_late_counts_and_passes() {
        let start = Instant::now();
        let mut worst = Worst::new(MACHINE_MEMORY);
        worst.observe(ms(400), start);
        worst.observe(ms(150), start + ms(50));
        assert_eq!(worst.lately(start + ms(100)), ms(400));
        assert_eq!(worst.lately(start + MACHINE_MEMORY + ms(1)), Duration::ZERO);
    }

    #[test]
    fn patience_is_stretched_by_a_late_machine_and_a_link_that_was_silent_and_within_its_bound() {
        let timing = Timing::default();
        assert_eq!(patience(&timing, ms(90), ms(200)), None, "what the timings allow for");
        assert_eq!(patience(&timing, ms(400), ms(100)), Some(ms(1_300)));
        assert_eq!(patience(&timing, ms(0), ms(700)), Some(ms(1_400)));
        assert_eq!(patience(&timing, ms(60_000), ms(60_000)), Some(timing.election_max + ELECTION_STRETCH_MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_silence_that_the_same_leader_broke_is_held_against_the_link() {
        let heard = Heard::now();
        heard.again(1);
        tokio::time::advance(ms(800)).await;
        heard.again(2);
        assert_eq!(heard.silence(Instant::now()).1, Duration::ZERO, "the leader of term 1 was dead");
        tokio::time::advance(ms(500)).await;
        heard.again(2);
        tokio::time::advance(ms(100)).await;
        heard.again(2);
        assert_eq!(heard.silence(Instant::now()).1, ms(500));
        tokio::time::advance(LINK_MEMORY + ms(1)).await;
        assert_eq!(heard.silence(Instant::now()).1, Duration::ZERO);
    }
}
