//! The clock for heartbeat timeouts. It never jumps, and it stands still while the leader's process is paused, because
//! a paused leader hears nobody.

use std::time::Duration;

use skep_model::Timestamp;

/// Most time that counts after the planned end of a pause. If the process was stopped for longer, it could hear nobody,
/// so the rest is ignored.
const STALL: Duration = Duration::from_millis(250);

/// A clock that never jumps, and stands still while its process does.
#[derive(Clone, Debug, Default)]
pub struct LiveClock {
    now: Timestamp,
    seen: Duration,
    rests: Duration,
}

impl LiveClock {
    /// `at`: time since any fixed moment, on a clock that never jumps.
    pub fn now(&mut self, at: Duration) -> Timestamp {
        self.now = self.now.plus(at.saturating_sub(self.seen).min(self.rests + STALL));
        (self.seen, self.rests) = (at, Duration::ZERO);
        self.now
    }

    /// Announces a deliberate pause: `now` will not be called for this long.
    pub fn rests(&mut self, rests: Duration) {
        self.rests = rests;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_stands_still_while_its_process_does() {
        let mut clock = LiveClock::default();
        let (before, after) = (clock.now(Duration::from_millis(100)), clock.now(Duration::from_millis(300)));
        assert_eq!(after.since(before), Duration::from_millis(200));
        let stalled = clock.now(Duration::from_secs(9));
        assert_eq!(stalled.since(after), STALL);
        clock.rests(Duration::from_secs(2));
        let rested = clock.now(Duration::from_secs(11));
        assert_eq!(rested.since(stalled), Duration::from_secs(2));
        clock.rests(Duration::from_secs(2));
        assert_eq!(clock.now(Duration::from_secs(20)).since(rested), Duration::from_secs(2) + STALL);
    }
}
