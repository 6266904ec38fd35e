//! Decides how many passes (rounds) of copying a volume gets while it is in use. After these rounds, the containers
//! that write to the volume are stopped or frozen for a last round.
//!
//! While a volume moves to another node, the module also decides how often a copy that has caught up is refreshed.

use std::time::Duration;

/// Limit of rounds before the copy counts as caught up, for data that changes about as fast as it is copied.
const MAX_ROUNDS: usize = 8;
/// A round this short is a small part of the pause, beside stopping and starting the tasks.
const SHORT_ROUND: Duration = Duration::from_millis(100);
const MIN_REST: Duration = Duration::from_secs(5);

/// Whether one more round would make the last one much shorter. `rounds` has the durations so far.
///
/// A round copies the changes from the time of the round before, so rounds shrink until they reach the time that it
/// takes to read the files that always change.
pub(super) fn is_another_round_useful(rounds: &[Duration]) -> bool {
    match rounds {
        [.., last] if *last <= SHORT_ROUND || rounds.len() >= MAX_ROUNDS => false,
        [] | [_] => true,
        [.., before, last] => *last < before.mul_f64(0.75),
    }
}

/// Returns the rest after a round of a copy that has caught up. The last round has to wait for a round that is under
/// way, so these take only a fifth of the time.
pub(super) fn rest_after(round: Duration) -> Duration {
    MIN_REST.max(round.saturating_mul(4))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of rounds that are taken, of those with these durations in milliseconds.
    fn rounds_taken(milliseconds: &[u64]) -> usize {
        let rounds: Vec<_> = milliseconds.iter().copied().map(Duration::from_millis).collect();
        (0..=rounds.len()).find(|&taken| !is_another_round_useful(&rounds[..taken])).unwrap()
    }

    #[test]
    fn a_small_volume_takes_one_round_and_a_quiet_one_two() {
        assert_eq!(rounds_taken(&[20, 5]), 1);
        assert_eq!(rounds_taken(&[9_000, 60, 60]), 2);
    }

    #[test]
    fn rounds_end_when_they_no_longer_shrink() {
        assert_eq!(rounds_taken(&[60_000, 9_000, 4_000, 3_900, 3_900]), 4);
        assert_eq!(rounds_taken(&[5_000, 8_000, 9_000]), 2);
    }

    #[test]
    fn rounds_that_keep_shrinking_are_limited() {
        let halving: Vec<u64> = (0..12).map(|round| 10_000_000 >> round).collect();
        assert_eq!(rounds_taken(&halving), MAX_ROUNDS);
    }
}
