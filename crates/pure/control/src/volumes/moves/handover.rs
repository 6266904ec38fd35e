//! Moves a replicated volume, which has a live copy and a mirror, to another node.
//!
//! The mirror is first placed on the target node. The two copies then swap roles, so nothing has to be copied while the
//! tasks are stopped.

use skep_access::block_copies::copy_of;
use skep_model::Timestamp;
use skep_model::data::volume::Move;
use skep_model::data::volume::replication::{Pair, PairPhase};
use skep_store::View;

use crate::volumes::pairs::{answer_of, host_problem, link_problem};
use crate::volumes::record::Record;

pub(super) fn has_caught_up(pair: &Pair, moving: &Move) -> bool {
    pair.phase == PairPhase::InSync && pair.second_node() == Some(&moving.to)
}

/// Whether the home has given up its role while both copies were equal.
pub(super) fn has_arrived(view: &View, volume: &Record, pair: &Pair) -> bool {
    let device = answer_of(view, &pair.home, volume.status.replication.epoch).and_then(|copy| copy.device);
    pair.phase == PairPhase::HandingOver && device.is_some_and(|device| !device.is_primary && device.is_in_sync())
}

/// The reason why the move cannot succeed.
pub(super) fn failure(view: &View, name: &str, pair: &Pair, moving: &Move) -> Option<String> {
    if let Some(container) = copy_of(view, &pair.home).and_then(|copy| copy.plain_container.as_ref()) {
        return Some(format!(
            "the container {container:.200} uses the volume {name} and does not move with it; stop it"
        ));
    }
    let target = pair.second.as_ref().filter(|second| second.node == moving.to);
    match pair.phase {
        PairPhase::InSync => None,
        PairPhase::HandingOver => host_problem(view, name, &pair.home),
        _ if moving.is_finishing() => Some(format!("the copies of the volume {name} lost their link")),
        _ => host_problem(view, name, target?).or_else(|| link_problem(view, pair)),
    }
}

pub(super) fn switch(volume: &mut Record, mut pair: Box<Pair>, now: Timestamp) {
    volume.swap_sides(&mut pair);
    volume.enter_phase(&mut pair, PairPhase::InSync, now);
    volume.status.replication.pair = Some(pair);
}
