//! A model of DRBD's generation identifiers: the numbers in its metadata by which two copies find out which is newer.
//! Zero stands for none.

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Generations {
    current: u64,
    /// The peer's generation, while this copy tracks the changes since.
    base: u64,
    history: [u64; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kinship {
    Same,
    Newer,
    Older,
    /// Both have changed since a common generation.
    Split,
    Unrelated,
}

impl Generations {
    pub(super) fn is_tracking(&self) -> bool {
        self.base != 0
    }

    /// An earlier base is forgotten, so the peer may then count as unrelated.
    pub(super) fn begin(&mut self, number: u64) {
        (self.base, self.current) = (self.current, number);
    }

    pub(super) fn begin_resync(&mut self, target: &mut Self, number: u64) {
        self.stop_tracking();
        self.base = number;
        (target.current, target.base) = (number, 0);
    }

    pub(super) fn stop_tracking(&mut self) {
        if self.is_tracking() {
            self.history = [std::mem::take(&mut self.base), self.history[0]];
        }
    }

    pub(super) fn compare(&self, peer: &Self) -> Kinship {
        let have_one_base = self.is_tracking() && self.base == peer.base;
        if peer.follows(self) {
            Kinship::Older
        } else if self.follows(peer) {
            Kinship::Newer
        } else if self.current == peer.current {
            Kinship::Same
        } else if have_one_base || self.history.iter().any(|number| peer.history.contains(number)) {
            Kinship::Split
        } else {
            Kinship::Unrelated
        }
    }

    fn follows(&self, peer: &Self) -> bool {
        if self.current == peer.current {
            // The source has missed the end of a resync.
            return self.is_tracking() && !peer.is_tracking();
        }
        peer.current == 0 || self.base == peer.current || self.history.contains(&peer.current)
    }
}
