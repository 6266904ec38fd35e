//! Deduplicates Raft proposals: remembers the proposals that took effect recently, so that a proposal that is sent
//! twice is applied once.
//!
//! The list of remembered proposals is bounded and is part of the replicated state, so every manager forgets the same
//! proposal at the same log index. Each proposal carries the log index at which it was first sent ([`Request::since`]).
//! If the list no longer reaches back to that index, the store refuses the proposal, because it might be a duplicate.

use imbl::OrdMap;

use crate::change::Request;
use crate::refused::Refused;

/// Number of remembered proposals: many seconds of writes. A proposer repeats a write only for a few seconds.
const REMEMBERED: usize = 4096;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Requests {
    by_id: OrdMap<u128, u64>,
    by_index: OrdMap<u64, u128>,
    /// Highest index of a forgotten proposal.
    forgotten: u64,
}

impl Requests {
    /// Checks that the proposal may take effect now.
    pub(crate) fn check(&self, request: &Request) -> Result<(), Refused> {
        match self.by_id.get(&request.id) {
            Some(index) => Err(Refused::Repeated { index: *index }),
            None if request.since < self.forgotten => Err(Refused::Forgotten),
            None => Ok(()),
        }
    }

    pub(crate) fn remember(&mut self, request: &Request, index: u64) {
        self.by_id.insert(request.id, index);
        self.by_index.insert(index, request.id);
        while self.by_index.len() > REMEMBERED {
            let Some((oldest, id)) = self.by_index.get_min().copied() else { return };
            self.by_index.remove(&oldest);
            self.by_id.remove(&id);
            self.forgotten = oldest;
        }
    }

    /// Contents of a snapshot: the highest forgotten index, and the remembered proposals by index.
    pub(crate) fn contents(&self) -> (u64, Vec<(u64, u128)>) {
        (self.forgotten, self.by_index.iter().map(|(index, id)| (*index, *id)).collect())
    }

    pub(crate) fn from_contents(forgotten: u64, remembered: Vec<(u64, u128)>) -> Self {
        Self {
            by_id: remembered.iter().map(|(index, id)| (*id, *index)).collect(),
            by_index: remembered.into_iter().collect(),
            forgotten,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_proposal_is_refused_rather_than_applied_twice() {
        let mut requests = Requests::default();
        let first = Request { id: 1, since: 0 };
        requests.remember(&first, 1);
        assert_eq!(requests.check(&first), Err(Refused::Repeated { index: 1 }));
        for index in 2..=REMEMBERED as u64 + 1 {
            requests.remember(&Request { id: u128::from(index), since: index }, index);
        }
        assert_eq!(requests.by_id.len(), REMEMBERED);
        assert_eq!(requests.check(&first), Err(Refused::Forgotten));
        // A new proposal is accepted if its proposer saw a recent state.
        assert_eq!(requests.check(&Request { id: 0, since: 1 }), Ok(()));
        let (forgotten, remembered) = requests.contents();
        assert_eq!(Requests::from_contents(forgotten, remembered), requests);
    }
}
