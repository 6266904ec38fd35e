//! Invariant: every manager applies the same entries of the replicated log, in the same order and with the same
//! effects. Once the swarm has settled, all managers have the same state.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_store::Event;

use super::{Holds, Invariant, Settled};
use crate::HostId;

#[derive(Default)]
pub(crate) struct Prefixes {
    entries: BTreeMap<u64, Arc<[Event]>>,
    /// The last entry of each manager, or the snapshot that it started from.
    last: BTreeMap<HostId, u64>,
}

impl Invariant for Prefixes {
    fn applied(&mut self, host: HostId, index: u64, events: &Arc<[Event]>) -> Holds {
        let known = self.entries.entry(index).or_insert_with(|| events.clone());
        if known[..] != events[..] {
            return Err(format!("{host} applied another entry {index} than the others"));
        }
        let last = self.last.insert(host, index).unwrap_or_default();
        // A known entry between this one and the manager's last one was skipped.
        match self.entries.range(..index).next_back() {
            Some((before, _)) if last < *before && last != 0 => {
                Err(format!("{host} went from entry {last} to {index} without {before}"))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn resynced(&mut self, host: HostId, index: u64) {
        self.last.insert(host, index);
    }

    fn settled(&mut self, world: &Settled) -> Holds {
        let Some((first, view)) = world.managers.first() else { return Ok(()) };
        match world.managers.iter().find(|(_, other)| other != view) {
            Some((other, theirs)) => {
                let (a, b) = (view.index(), theirs.index());
                Err(format!("{first} (at entry {a}) and {other} (at {b}) do not have the same state"))
            }
            None => Ok(()),
        }
    }
}
