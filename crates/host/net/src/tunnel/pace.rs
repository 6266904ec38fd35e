//! Lets a busy thread of the tunnel wait for its turn on a processor.
//!
//! A thread that takes the processor for every packet spends a fifth of its time on the switches. Under `SCHED_BATCH`
//! it finds several packets instead. That delays sparse traffic on a saturated host, so it holds only at a high rate.

use std::time::{Duration, Instant};

const WINDOW: Duration = Duration::from_millis(100);
const BUSY_PACKETS: u32 = 50;
/// Windows without batching after the rate has fallen, perhaps because of it.
const REST_WINDOWS: u32 = 5;

pub(super) struct Pace {
    since: Instant,
    packets: u32,
    rest: u32,
    is_batching: bool,
}

impl Pace {
    pub(super) fn new() -> Self {
        Self { since: Instant::now(), packets: 0, rest: 0, is_batching: false }
    }

    /// Call it for each packet, on the thread that handles them.
    pub(super) fn count(&mut self) {
        if let Some(is_batching) = self.change_at(Instant::now()) {
            crate::sys::schedule_as_batch(is_batching);
        }
    }

    fn change_at(&mut self, now: Instant) -> Option<bool> {
        self.packets += 1;
        if now - self.since < WINDOW {
            return None;
        }
        let is_busy = self.packets >= BUSY_PACKETS && now - self.since < 2 * WINDOW;
        let was_batching = self.is_batching;
        let rest = if was_batching && !is_busy { REST_WINDOWS } else { self.rest.saturating_sub(1) };
        *self = Self { since: now, packets: 0, rest, is_batching: is_busy && rest == 0 };
        (self.is_batching != was_batching).then_some(self.is_batching)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_high_rate_is_batched_and_not_again_just_after_it_fell() {
        let mut pace = Pace::new();
        let mut now = pace.since;
        let mut send = |packets, gap_ms| {
            Vec::from_iter((0..packets).filter_map(|_| {
                now += Duration::from_millis(gap_ms);
                pace.change_at(now)
            }))
        };
        assert!(send(100, 10).is_empty());
        assert_eq!(send(300, 1), [true]);
        assert_eq!(send(10, 10), [false]);
        assert!(send(400, 1).is_empty());
        assert_eq!(send(100, 1), [true]);
    }
}
