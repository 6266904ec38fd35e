//! Starts replication from a copy of a volume that exists on a host but is missing from the volume's record.
//!
//! This happens when a user has chosen that copy as the data, or when a conversion to a replicated volume has made the
//! copy. It also happens when the swarm's state was restored from a backup that is older than the copy.
//!
//! The module also finds a copy again after its host has left and rejoined the swarm.

use skep_access::block_copies::copy_of;
use skep_model::Timestamp;
use skep_model::data::volume::replication::{BlockCopy, CopiesRequest, Pair, PairPhase, PairSide};
use skep_model::data::volume::{Home, Origin};
use skep_store::View;

use crate::volumes::pairs::{all_copies, unforeseen_copy};
use crate::volumes::record::{Record, is_ready, report};

/// Epochs that a restored record skips, so that it is also ahead of the hosts that are down.
const EPOCHS_SKIPPED: u64 = 1_000_000;

pub(super) fn follow_reports(view: &View, volume: &mut Record, now: Timestamp) {
    let reported = all_copies(view, &volume.name).map(|(_, copy)| copy.note.epoch).max();
    volume.status.last_epoch = volume.status.last_epoch.max(reported.unwrap_or(0));
    if let Some((side, copy)) = unforeseen_copy(view, &volume.clone()) {
        let has_chosen =
            matches!(volume.status.home, Home::Node { origin: Some(Origin::SetAside(_) | Origin::Empty), .. });
        if has_chosen && volume.status.replication.pair.is_none() {
            skip_epochs(volume);
        } else {
            return adopt_writer(view, volume, side, copy, now);
        }
    }
    adopt_chosen(view, volume, now);
    if let Some(mut pair) = volume.status.replication.pair.take() {
        follow_rejoined(view, volume, &mut pair, now);
        volume.status.replication.pair = Some(pair);
    }
}

/// Returns the one node that has a side's copy now, if the side's own node cannot return.
fn rejoined(view: &View, name: &str, side: &PairSide) -> Option<PairSide> {
    if view.node(&side.node).is_some_and(|node| !node.status.has_left()) {
        return None;
    }
    let copies = all_copies(view, name).map(|(other, _)| other);
    let [twin] =
        Vec::from_iter(copies.filter(|other| other.key == side.key && is_ready(view, &other.node))).try_into().ok()?;
    Some(twin)
}

/// A host that has left and joined again is another node. Its copy counts as after a boot.
fn follow_rejoined(view: &View, volume: &mut Record, pair: &mut Pair, now: Timestamp) {
    if let Some(home) = rejoined(view, &volume.name, &pair.home) {
        pair.home = home;
        volume.settle_on(&pair.home);
    } else if let Some(second) = pair.second.as_ref().and_then(|second| rejoined(view, &volume.name, second)) {
        pair.second = Some(second);
    } else {
        return;
    }
    let phase = if pair.link.is_some() { PairPhase::Separating { was_in_sync: false } } else { pair.phase };
    volume.enter_phase(pair, phase, now);
}

/// The request that keeps a copy as it is, until labels are known.
fn request_of(copy: &BlockCopy) -> CopiesRequest {
    CopiesRequest { bytes: Some(copy.note.bytes), needs_both: false }
}

fn skip_epochs(volume: &mut Record) {
    volume.status.last_epoch = volume.status.last_epoch.saturating_add(EPOCHS_SKIPPED);
    volume.status.replication.epoch = volume.status.last_epoch;
}

/// Begins a pair if the home is to take its data from a block copy.
pub(super) fn adopt_chosen(view: &View, volume: &mut Record, now: Timestamp) {
    let Home::Node { node, origin: Some(Origin::SetAside(key)), .. } = &volume.status.home else { return };
    let side = PairSide { node: node.clone(), key: key.clone() };
    let (Some(copy), None) = (copy_of(view, &side), &volume.status.replication.pair) else { return };
    volume.status.spent.retain(|spent| spent.node != side.node || spent.key != side.key);
    // Only a label converts it to a folder, and its service may not be deployed yet.
    volume.status.replication.requested.get_or_insert(request_of(copy));
    let mut pair = Pair::alone(side, copy.note.bytes, now);
    volume.enter_phase(&mut pair, PairPhase::Alone, now);
    volume.status.replication.pair = Some(Box::new(pair));
}

/// Only one copy completes writes at any time, so a copy that does is the data. Among others, a user must choose.
fn adopt_writer(view: &View, volume: &mut Record, side: PairSide, copy: &BlockCopy, now: Timestamp) {
    let Some(marker) = report(view, &side.node).and_then(|report| report.marker(&volume.name)) else { return };
    if !is_ready(view, &side.node) || !copy.device.is_some_and(|device| device.is_writable()) {
        return;
    }
    skip_epochs(volume);
    let status = &mut volume.status;
    status.home = Home::Node { node: side.node.clone(), epoch: marker.epoch, origin: None };
    (status.moving, status.replication.conversion) = (None, None);
    status.replication.requested.get_or_insert(request_of(copy));
    let mut pair = Pair { trusted_before: status.last_epoch, ..Pair::alone(side, copy.note.bytes, now) };
    volume.enter_phase(&mut pair, PairPhase::Separating { was_in_sync: false }, now);
    volume.status.replication.pair = Some(Box::new(pair));
}
