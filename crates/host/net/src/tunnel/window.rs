//! Anti-replay window of the encrypted tunnel. It records which packet counters have been received, so that no datagram
//! is accepted twice.

const WORDS: u64 = 32;
/// Distance behind the highest counter up to which others are still accepted.
pub(super) const REACH: u64 = (WORDS - 1) * 64;

/// The highest counter received, and which of the [`REACH`] below it. Anything older counts as received (RFC 6479).
#[derive(Clone, Debug, Default)]
pub(super) struct Window {
    highest: u64,
    words: [u64; WORDS as usize],
}

fn word_and_bit(counter: u64) -> (usize, u64) {
    (((counter / 64) % WORDS) as usize, 1 << (counter % 64))
}

impl Window {
    pub(super) fn is_new(&self, counter: u64) -> bool {
        let (word, bit) = word_and_bit(counter);
        counter > self.highest || (self.highest - counter <= REACH && self.words[word] & bit == 0)
    }

    /// Only for authentic datagrams. Otherwise a forged one could make real ones look like replays.
    pub(super) fn mark(&mut self, counter: u64) {
        let ahead = (counter / 64).saturating_sub(self.highest / 64).min(WORDS);
        for step in 0..ahead {
            self.words[((counter / 64 - step) % WORDS) as usize] = 0;
        }
        self.highest = self.highest.max(counter);
        let (word, bit) = word_and_bit(counter);
        self.words[word] |= bit;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(window: &mut Window, counter: u64) -> bool {
        let new = window.is_new(counter);
        if new {
            window.mark(counter);
        }
        new
    }

    #[test]
    fn every_counter_is_accepted_once_and_old_ones_never() {
        let mut window = Window::default();
        for counter in [1, 0, 64, 63, 2000, 200, 5000, 4000] {
            assert!(take(&mut window, counter), "{counter}");
            assert!(!take(&mut window, counter), "{counter} again");
        }
        assert!(take(&mut window, 5000 - REACH));
        assert!(!take(&mut window, 5000 - REACH - 1), "too old to tell");
        assert!(!take(&mut window, 2000));
        assert!(take(&mut window, u64::MAX));
        assert!(!take(&mut window, 5001));
    }

    #[test]
    fn counters_within_reach_are_accepted_in_any_order() {
        let mut window = Window::default();
        // A step that is coprime to the number of counters visits each of them.
        let counter = |at: u64| 10_000 * (at / 1024) + (at * 389) % 1024;
        for at in 0..4096 {
            assert!(take(&mut window, counter(at)), "{at}");
        }
        for at in 3072..4096 {
            assert!(!take(&mut window, counter(at)), "{at}");
        }
    }
}
