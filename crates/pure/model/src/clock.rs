//! Rules for handling timestamps when a host's clock is wrong, or has been wrong.
//!
//! No host knows whether its clock is right, and many hosts have no time service. The rules rest on two things that a
//! host can know:
//!
//! - If the stored time of a past event lies in the future, one of the clocks is or was wrong. The event then counts as
//!   long ago, so nothing waits because of it: [`Timestamp::is_ahead_of`], [`Timestamp::believed`].
//! - A process knows since when its clock has run without a jump. If an object's expiry time is earlier than that, the
//!   clock may have jumped over the expiry time. The process then waits again before it deletes the object:
//!   [`removal_time`].

use std::time::Duration;

use crate::Timestamp;

/// Greatest difference between the clocks of two hosts that both count as right.
pub const SKEW: Duration = Duration::from_mins(5);
/// Time in which somebody is expected to correct a wrong clock.
pub const DOUBT: Duration = Duration::from_hours(24);
/// 2025-01-01, which is over whatever a clock shows.
const KNOWN_PAST: Timestamp = Timestamp::from_secs(1_735_689_600);

impl Timestamp {
    /// Whether this time is further in the future than the difference between two right clocks explains.
    pub fn is_ahead_of(self, now: Self) -> bool {
        self > now.plus(SKEW)
    }

    /// Returns the time of something that has happened. One that lies in the future counts as long ago.
    #[must_use]
    pub fn believed(self, now: Self) -> Self {
        if self.is_ahead_of(now) { Self::ZERO } else { self }
    }
}

/// Returns when to delete something that was to be kept for `kept_for`, until `due`. If that was before `steady_since`,
/// the clock may have jumped over it, and the wait begins again for at most [`DOUBT`].
pub fn removal_time(due: Timestamp, kept_for: Duration, steady_since: Timestamp) -> Timestamp {
    if due >= steady_since { due } else { steady_since.plus(kept_for.min(DOUBT)) }
}

/// Returns the start and the end of a new certificate authority. Clients keep its certificate, so it cannot be renewed
/// like others, and must be valid whatever the clock has shown.
pub fn authority_dates(now: Timestamp, life: Duration) -> (Timestamp, Timestamp) {
    (now.min(KNOWN_PAST), now.max(KNOWN_PAST).plus(life))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_secs(1_800_000_000);
    const HALF_A_YEAR: Duration = Duration::from_hours(182 * 24);

    #[test]
    fn a_time_in_the_future_counts_as_long_ago_unless_skew_explains_it() {
        assert_eq!(NOW.plus(SKEW).believed(NOW), NOW.plus(SKEW));
        assert_eq!(NOW.plus(HALF_A_YEAR).believed(NOW), Timestamp::ZERO);
    }

    #[test]
    fn a_due_time_that_nobody_saw_pass_deletes_nothing_for_a_while() {
        let (month, hour, ahead) = (DOUBT * 30, DOUBT / 24, NOW.plus(HALF_A_YEAR));
        assert_eq!(removal_time(NOW, month, NOW.minus(hour)), NOW);
        assert_eq!(removal_time(NOW, month, ahead), ahead.plus(DOUBT));
        assert_eq!(removal_time(NOW, hour, ahead), ahead.plus(hour));
    }

    #[test]
    fn an_authority_is_valid_by_the_right_clock_whichever_made_it() {
        for shown in [Timestamp::ZERO, NOW, NOW.plus(HALF_A_YEAR)] {
            let (start, end) = authority_dates(shown, HALF_A_YEAR * 40);
            assert!((start..end).contains(&NOW) && (start..end).contains(&shown), "{shown}");
        }
    }
}
