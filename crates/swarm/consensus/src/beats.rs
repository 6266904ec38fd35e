//! Timer coalescing: aligns periodic messages to common moments (beats), so that a host wakes once for several
//! messages.
//!
//! The beats are 64 ms apart, to match tokio's timer wheel. That wheel sorts timers that are more than 64 ms away into
//! slots of 64 ms. tokio wakes at the start of a timer's slot, and again when the timer is due. So a timer that is due
//! exactly at the start of a slot causes only one wake-up.

use std::time::Duration;

use tokio::time::Instant;

/// Time between two beats: one slot of the timer wheel. It is also the longest delay of a message.
const PERIOD: Duration = Duration::from_millis(64);

/// Heartbeat period of consensus and of sessions, rounded up to beats.
const BEATS_PER_HEARTBEAT: u32 = 5;

/// Beats of one runtime. The default has none: every message is sent when it is due.
#[derive(Clone, Copy, Debug, Default)]
pub struct Beats {
    runtime_started: Option<Instant>,
}

impl Beats {
    /// Returns the beats of a runtime that is built right after `started`, from which its timers count in milliseconds.
    pub fn of_runtime(started: Instant) -> Self {
        Self { runtime_started: Some(started) }
    }

    /// Returns when to send a heartbeat that is due at `at`: at most one beat later, and earlier if that joins it with
    /// the host's other heartbeats.
    pub fn heartbeat(self, at: Instant) -> Instant {
        let Some(started) = self.runtime_started else { return at };
        let beat = self.at_or_after(at);
        let past = (beat - started).as_millis() % (PERIOD * BEATS_PER_HEARTBEAT).as_millis();
        beat - Duration::from_millis(u64::try_from(past).unwrap_or_default())
    }

    /// Returns the first beat at or after `at`.
    pub fn at_or_after(self, at: Instant) -> Instant {
        let Some(started) = self.runtime_started else { return at };
        let beats = at.saturating_duration_since(started).as_nanos().div_ceil(PERIOD.as_nanos());
        started + PERIOD * u32::try_from(beats).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_beat_wakes_the_runtime_once() {
        let beats = Beats::of_runtime(Instant::now());
        let rests = || tokio::runtime::Handle::current().metrics().worker_park_count(0);
        let mut wakeups = Vec::new();
        for beats in [Beats::default(), beats] {
            let before = rests();
            for _ in 0..100 {
                tokio::time::sleep_until(beats.at_or_after(Instant::now() + Duration::from_millis(300))).await;
            }
            wakeups.push(rests() - before);
        }
        assert!(wakeups[1] + 80 <= wakeups[0], "{wakeups:?}");
    }

    #[test]
    fn heartbeats_of_any_phase_meet_and_are_never_late() {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        let next = |sent: u64| (Beats::of_runtime(start).heartbeat(start + ms(sent + 300)) - start).as_millis();
        assert_eq!([0, 15, 100, 276, 277, 321].map(next), [320, 320, 320, 320, 640, 640]);
    }
}
