//! Decides how often the disk's free space is measured. Polling is needed because the kernel sends no event when a disk
//! fills up, but an idle host should wake rarely.

use std::time::Duration;

use skep_model::nodes::disk::{Mark, Space};

/// Pause after a clean-up that could not end the pressure. The next one would find nothing either.
pub(super) const REST_AFTER_FAILURE: Duration = Duration::from_secs(30);

/// Assumed speed at which a disk fills.
const BYTES_PER_SECOND: u64 = 100 << 20;
const SHORTEST_PAUSE: Duration = Duration::from_secs(3);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// Returns the time in which the disk could reach the next mark at which the host acts.
pub(super) fn until_next_look(space: Space) -> Duration {
    if space.size == 0 {
        return LONGEST_PAUSE;
    }
    let distances = [Mark::Pressure, Mark::Recovered].map(|mark| space.free.checked_sub(space.bytes_at(mark)));
    let distance = distances.into_iter().flatten().min().unwrap_or(0);
    Duration::from_secs(distance / BYTES_PER_SECOND).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_with_room_looks_once_a_minute_and_more_often_near_a_mark() {
        let seconds = |gib: u64| until_next_look(Space::new(100 << 30, gib << 30)).as_secs();
        assert_eq!([50, 8, 6, 5, 3, 0].map(seconds), [60, 20, 3, 18, 3, 3]);
        assert_eq!(until_next_look(Space::default()), LONGEST_PAUSE);
    }
}
