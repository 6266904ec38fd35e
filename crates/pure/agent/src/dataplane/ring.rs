//! The order in which the load balancer gives new connections to the backends of an address. There are two modes:
//!
//! - Round robin: each backend has one turn in a round, or more turns if it has a higher weight. A backend's turns are
//!   spread evenly over the round. Every host starts at a different position, so that hosts do not all start with the
//!   same backend.
//! - By client: each client maps to one of a fixed number of slots, which are the same on every host. Each slot goes to
//!   the backend with the highest score for that slot (rendezvous hashing). So adding or removing a backend moves no
//!   client between the other backends.

use skep_model::worker::plan::Ring;

/// A backend with its weight.
pub(super) struct Candidate<'a, T> {
    pub(super) backend: T,
    /// At least 1.
    pub(super) weight: u8,
    /// Identity of the backend in rendezvous hashing.
    pub(super) key: &'a str,
}

/// With ten backends their shares differ by a seventh. With more slots the kernel would take longer.
const SLOTS: u64 = 512;

/// `place` selects the start of the round. It must be the same in every call for the same host and service.
pub(super) fn ring<T: Clone>(candidates: &[Candidate<'_, T>], by_client: bool, place: u64) -> Ring<T> {
    let backends = match candidates {
        [only] => vec![only.backend.clone()],
        [] => Vec::new(),
        several if by_client => (0..SLOTS).filter_map(|slot| highest(several, slot)).collect(),
        several => {
            let mut round = round(several);
            let length = round.len() as u64;
            round.rotate_left(usize::try_from(place % length).unwrap_or(0));
            round
        }
    };
    debug_assert_eq!(backends.is_empty(), candidates.is_empty(), "a service with backends gets no connections");
    Ring { backends, by_client }
}

/// Lists each backend as often as its weight says, at even distances.
fn round<T: Clone>(candidates: &[Candidate<'_, T>]) -> Vec<T> {
    let divisor = candidates.iter().fold(0, |divisor, candidate| greatest_common(divisor, candidate.weight.max(1)));
    let mut turns = Vec::new();
    for (index, candidate) in candidates.iter().enumerate() {
        let times = u32::from(candidate.weight.max(1) / divisor);
        turns.extend((0..times).map(|turn| ((2 * turn + 1) * UNIT / times, index)));
    }
    turns.sort_unstable();
    turns.into_iter().map(|(_, index)| candidates[index].backend.clone()).collect()
}

/// Half a round, in units that every weight divides: 2^3 * 3^2 * 5 * 7.
const UNIT: u32 = 2520;

fn greatest_common(a: u8, b: u8) -> u8 {
    if b == 0 { a } else { greatest_common(b, a % b) }
}

/// A backend of weight n has n tries per slot, so its share is n times as large.
fn highest<T: Clone>(candidates: &[Candidate<'_, T>], slot: u64) -> Option<T> {
    let score =
        |candidate: &Candidate<'_, T>| (0..candidate.weight.max(1)).map(|try_| hash(slot, candidate.key, try_)).max();
    candidates.iter().max_by_key(|candidate| (score(candidate), candidate.key)).map(|best| best.backend.clone())
}

fn hash(slot: u64, key: &str, try_: u8) -> u64 {
    let mut hash = fnv(slot.to_le_bytes().into_iter().chain(key.bytes()).chain([try_]));
    // The last bytes hardly change the upper bits of FNV-1a, so add the final steps of MurmurHash3.
    for factor in [0xff51_afd7_ed55_8ccd_u64, 0xc4ce_b9fe_1a85_ec53] {
        hash = (hash ^ (hash >> 33)).wrapping_mul(factor);
    }
    hash ^ (hash >> 33)
}

/// FNV-1a: it spreads well, and gives the same result in every build.
pub(super) fn fnv(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TASKS: [&str; 5] = ["task0", "task1", "task2", "task3", "task4"];

    fn candidates(weights: &[u8]) -> Vec<Candidate<'static, usize>> {
        let one = |(backend, weight): (usize, &u8)| Candidate { backend, weight: *weight, key: TASKS[backend] };
        weights.iter().enumerate().map(one).collect()
    }

    fn share(ring: &Ring<usize>, backend: usize) -> usize {
        ring.backends.iter().filter(|b| **b == backend).count()
    }

    #[test]
    fn weights_are_exact_and_evenly_spread() {
        assert_eq!(ring(&candidates(&[1, 1, 1]), false, 1).backends, [1, 2, 0]);
        assert_eq!(ring(&candidates(&[4, 4]), false, 0).backends, [0, 1]);
        assert_eq!(ring(&candidates(&[3, 1]), false, 0).backends, [0, 0, 1, 0]);
        assert_eq!(ring(&candidates(&[2, 3, 1]), false, 0).backends, [1, 0, 1, 2, 0, 1]);
        assert_eq!(ring(&candidates(&[5]), false, 7).backends, [0]);
        assert!(ring(&candidates(&[]), false, 7).backends.is_empty());
    }

    #[test]
    fn a_client_keeps_its_backend_when_others_change() {
        let five = ring(&candidates(&[1, 1, 1, 1, 1]), true, 0);
        assert_eq!(five, ring(&candidates(&[1, 1, 1, 1, 1]), true, 3), "the same on every host");
        for backend in 0..5 {
            assert!((75..=130).contains(&share(&five, backend)), "{backend}: {}", share(&five, backend));
        }
        let four = ring(&candidates(&[1, 1, 1, 1]), true, 0);
        let moved = five.backends.iter().zip(&four.backends).filter(|(a, b)| a != b).count();
        assert_eq!(moved, share(&five, 4), "only the clients of the one that went");
    }

    #[test]
    fn weights_also_hold_with_client_affinity() {
        let ring = ring(&candidates(&[3, 1]), true, 0);
        assert!((350..=420).contains(&share(&ring, 0)), "{} of 512", share(&ring, 0));
    }
}
