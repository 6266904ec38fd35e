//! The host's clocks.

use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use skep_model::Timestamp;

#[cfg(target_os = "linux")]
use crate::sys;

/// Difference from the monotonic clock that counts as setting the clock: more than slewing adds between two reads, and
/// less than any deadline here would notice.
const JUMP: Duration = Duration::from_millis(200);

/// Wall clock. It jumps when somebody sets it.
pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_nanos()).unwrap_or(i64::MAX))
}

/// Time since the host's boot, sleep included: the same for every process, and it never jumps.
#[cfg(target_os = "linux")]
pub fn since_boot() -> Duration {
    sys::read_clock(libc::CLOCK_BOOTTIME)
}

/// [`since_boot`] in milliseconds, the unit of heartbeats and leases.
#[cfg(target_os = "linux")]
pub fn since_boot_ms() -> u64 {
    u64::try_from(since_boot().as_millis()).unwrap_or(u64::MAX)
}

/// Time since the host's boot without sleep, as systemd expects it.
#[cfg(target_os = "linux")]
pub fn monotonic() -> Duration {
    sys::read_clock(libc::CLOCK_MONOTONIC)
}

/// Offset of the host's time zone from UTC at this moment, in seconds.
#[cfg(target_os = "linux")]
pub fn local_offset_secs(at: Timestamp) -> i32 {
    sys::local_offset_secs(at.0.div_euclid(1_000_000_000))
}

/// Returns the time since which this process has watched the wall clock without a jump. The first call starts to watch.
pub fn steady_since() -> Timestamp {
    static CLOCK: LazyLock<Mutex<SteadyClock>> = LazyLock::new(Mutex::default);
    crate::locked(&CLOCK).read().1
}

/// The wall clock, with the time since which nobody has set it.
pub struct SteadyClock {
    since: Timestamp,
    /// The last reading of the wall clock and of the monotonic clock.
    last: (Timestamp, Instant),
}

impl Default for SteadyClock {
    fn default() -> Self {
        let at = now();
        Self { since: at, last: (at, Instant::now()) }
    }
}

impl SteadyClock {
    /// Returns the time, and the earliest time that can be compared with it.
    pub fn read(&mut self) -> (Timestamp, Timestamp) {
        self.look(now(), Instant::now())
    }

    fn look(&mut self, at: Timestamp, instant: Instant) -> (Timestamp, Timestamp) {
        let due = self.last.0.plus(instant.saturating_duration_since(self.last.1));
        if at.since(due).max(due.since(at)) > JUMP {
            self.since = at;
        }
        self.last = (at, instant);
        (at, self.since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_steady_since_it_was_last_set() {
        let mut clock = SteadyClock::default();
        let (began, instant) = clock.last;
        let second = Duration::from_secs(1);
        assert_eq!(clock.look(began.plus(second), instant + second), (began.plus(second), began));
        for set in [began.plus(second * 9), began] {
            assert_eq!(clock.look(set, instant + second * 2), (set, set));
            clock.look(began.plus(second * 2), instant + second * 2);
        }
    }
}
