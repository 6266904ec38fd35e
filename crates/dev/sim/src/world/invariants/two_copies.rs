//! Invariant: every write to a replicated volume reaches two disks (ADR 0054). One disk is enough only if the other
//! disk has failed, or if the swarm's state records that only one copy is left.
//!
//! After the faults end, a volume must be replicated exactly if its labels ask for replication. The invariant
//! `newest_data` checks that no write is lost.

use skep_model::data::volume::replication::PairPhase;
use skep_model::data::volume::{HostVolumes, Volume};
use skep_model::resource::Stored;
use skep_store::View;

use super::{Holds, Invariant, Settled};
use crate::world::volumes::CopyEvent;

pub(crate) struct TwoCopies;

impl Invariant for TwoCopies {
    fn copies(&mut self, event: &CopyEvent<'_>) -> Holds {
        let CopyEvent::OnOneDisk { name, host, key, view } = *event else { return Ok(()) };
        match view.get::<Volume>(name).and_then(|volume| volume.status.replication.pair.as_ref()) {
            Some(pair) if pair.phase.has_both() && pair.sides().any(|side| side.key == key) => {
                Err(format!("a write to {name} is only on {host}, and the store says {:?}", pair.phase))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn settled(&mut self, world: &Settled) -> Holds {
        let Some((_, view)) = world.managers.first() else { return Ok(()) };
        view.all::<Volume>().try_for_each(|volume| check_at_rest(view, &volume))
    }
}

fn check_at_rest(view: &View, volume: &Stored<'_, Volume>) -> Holds {
    let (name, replication) = (volume.name, &volume.status.replication);
    let phase = replication.pair.as_ref().map(|pair| pair.phase);
    let wanted = volume.status.home.node().and(replication.requested).map(|_| PairPhase::InSync);
    if phase != wanted || replication.conversion.is_some() {
        return Err(format!("{name} is in the phase {phase:?} and not {wanted:?}: {:?}", replication.problem));
    }
    let present = view.nodes().filter(|node| !view.is_node_lost(&node.id));
    let reports = present.filter_map(|node| view.get::<HostVolumes>(node.id.as_str()));
    for (key, copy) in reports.flat_map(|report| report.spec.block_copies_of(name)) {
        let is_at_rest = match replication.pair.as_ref().filter(|pair| pair.sides().any(|side| side.key == *key)) {
            Some(pair) => copy.device.is_some_and(|device| device.is_in_sync() && device.bytes >= pair.wanted_bytes),
            None => copy.note.set_aside_at.is_some() && copy.device.is_none(),
        };
        if !is_at_rest {
            return Err(format!("a copy of {name} stays {copy:?}"));
        }
    }
    Ok(())
}
