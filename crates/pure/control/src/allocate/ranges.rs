//! A set of used numbers, stored as ranges, so that the next free number is found without a scan of all used numbers.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The last number of each range, by its first. Ranges that touch are joined.
#[derive(Default)]
pub(super) struct Ranges(BTreeMap<u32, u32>);

impl Ranges {
    pub(super) fn insert(&mut self, range: RangeInclusive<u32>) {
        let (mut first, mut last) = range.into_inner();
        while let Some(other) = self.last_overlap(first.saturating_sub(1)..=last.saturating_add(1)) {
            self.0.remove(other.start());
            (first, last) = (first.min(*other.start()), last.max(*other.end()));
        }
        self.0.insert(first, last);
    }

    pub(super) fn last_overlap(&self, range: RangeInclusive<u32>) -> Option<RangeInclusive<u32>> {
        let (first, last) = self.0.range(..=range.end()).next_back()?;
        (last >= range.start()).then_some(*first..=*last)
    }

    pub(super) fn first_free(&self, among: RangeInclusive<u32>) -> Option<u32> {
        let first = *among.start();
        let free = self.last_overlap(first..=first).map_or(Some(first), |used| used.end().checked_add(1))?;
        among.contains(&free).then_some(free)
    }
}

impl FromIterator<RangeInclusive<u32>> for Ranges {
    fn from_iter<T: IntoIterator<Item = RangeInclusive<u32>>>(ranges: T) -> Self {
        let mut all = Self::default();
        ranges.into_iter().for_each(|range| all.insert(range));
        all
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_first_free_number_is_that_of_a_plain_search(
            used in prop::collection::vec((0_u32..40, 0_u32..6).prop_map(|(first, more)| first..=first + more), 0..20),
            first in 0_u32..30,
        ) {
            let expected = (first..=30).find(|number| !used.iter().any(|range| range.contains(number)));
            prop_assert_eq!(Ranges::from_iter(used).first_free(first..=30), expected);
        }
    }
}
