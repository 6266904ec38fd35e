//! Invariant: when several volumes are copied together, the copies show the same instant. If one copy contains a write,
//! the other copies contain all earlier writes to their volumes.
//!
//! The invariant covers the snapshots of one backup that paused its containers, even on different hosts. It also covers
//! standbys (copies on a second node) that replace their volumes together.

use std::collections::BTreeMap;

use super::{Holds, Invariant};
use crate::world::volumes::{Capture, CopyEvent, DataEvent, Writes};

#[derive(Default)]
pub(crate) struct OneInstant {
    /// The writes to each folder. Their numbers rise with time.
    written: BTreeMap<u64, Writes>,
}

impl OneInstant {
    fn first_missing(&self, copy: &Capture) -> Option<u64> {
        self.written.get(&copy.folder)?.difference(&copy.writes).next().copied()
    }
}

impl Invariant for OneInstant {
    fn data(&mut self, event: &DataEvent<'_>) -> Holds {
        if let DataEvent::Written { folder, write, .. } = event {
            self.written.entry(folder.id).or_default().insert(*write);
        }
        Ok(())
    }

    fn copies(&mut self, event: &CopyEvent<'_>) -> Holds {
        let CopyEvent::OneInstant { what, copies } = event else { return Ok(()) };
        let newest = copies.iter().filter_map(|copy| Some((*copy.writes.last()?, &copy.name))).max();
        let oldest = copies.iter().filter_map(|copy| Some((self.first_missing(copy)?, &copy.name))).min();
        match oldest.zip(newest) {
            Some(((missing, older), (present, newer))) if missing < present => {
                Err(format!("{what} are of different instants: {older} lacks a write that precedes one in {newer}"))
            }
            Some(_) | None => Ok(()),
        }
    }
}
