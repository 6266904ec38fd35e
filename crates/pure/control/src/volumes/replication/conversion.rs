//! Converts a volume from a folder to a replicated block device, and back.
//!
//! The volume's node copies most of the files while the volume's tasks run, and the rest while the tasks are
//! stopped. One change in the store then makes the new copy the volume's data.

use skep_access::block_copies::unfit_for_copies;
use skep_model::data::volume::replication::labels::{SIZE_LABEL, room_for};
use skep_model::data::volume::replication::{Conversion, ConversionFailure, CopiesRequest, CopyContent, PairSide};
use skep_model::data::volume::{ArrivalState, HostVolumes, Origin};
use skep_model::size::format_bytes;
use skep_model::{NodeId, Timestamp};
use skep_store::View;

use super::adoption::adopt_chosen;
use super::seconds::MOST_COPIES;
use crate::plan::Plan;
use crate::volumes::moves::{last_round_limit, may_pause, retry_delay};
use crate::volumes::pairs::host_problem;
use crate::volumes::record::{Record, Records, is_ready, report};
use crate::volumes::rollouts::defers_pause;
use crate::volumes::uses::{Group, Uses};

pub(super) fn advance(plan: &mut Plan, uses: &Uses, records: &Records, group: &Group<'_>, volume: &mut Record) {
    let (view, now) = (&plan.view().clone(), plan.now());
    let Some(home) = volume.status.home.node().cloned() else { return };
    let replication = &volume.status.replication;
    let is_due = replication.requested.is_some() != replication.pair.is_some() && volume.status.moving.is_none();
    // A home that is only late with its heartbeats keeps the files that it has copied onto the device.
    if is_due && view.is_down(&home) && replication.pair.is_none() && !replication.is_finishing_conversion() {
        return;
    }
    let Some(report) = report(view, &home).filter(|_| is_due && !view.is_node_lost(&home)) else {
        return cancel(volume, home);
    };
    let Some(conversion) = replication.conversion.clone() else { return begin(plan, volume, report) };
    let key = volume.spec.marker(conversion.epoch).key();
    let is_complete = match replication.pair {
        Some(_) => report.set_aside.contains_key(&key),
        None => report.block_copies.get(&key).is_some_and(|copy| copy.note.content == CopyContent::Data),
    };
    if !is_ready(view, &home) {
        return;
    }
    if is_complete && conversion.finishing_since.is_some() {
        return switch(view, volume, home, key, now);
    }
    if let Some(reason) = failure(plan, volume, &conversion, &PairSide { node: home.clone(), key }) {
        cancel(volume, home);
        let replication = &mut volume.status.replication;
        let attempts = replication.failure.as_ref().map_or(1, |earlier| earlier.attempts.saturating_add(1));
        replication.failure = Some(ConversionFailure { at: now, reason, attempts });
        return;
    }
    // The volumes of a group that are on one node share one pause.
    let is_ready_to_finish = |member: &Record| {
        let mut copying = member.status.replication.conversion.iter().filter(|own| own.finishing_since.is_none());
        copying.all(|own| matches!(report.arrival(&member.name, own.epoch), Some(ArrivalState::CaughtUp { .. })))
    };
    let members = group.names.iter().filter_map(|name| records.get(name));
    let have_caught_up = members.filter(|member| member.status.home.node() == Some(&home)).all(is_ready_to_finish);
    if conversion.finishing_since.is_none()
        && have_caught_up
        && !defers_pause(view, group)
        && may_pause(plan, uses, records, group)
    {
        volume.status.replication.conversion = Some(Conversion { finishing_since: Some(now), ..conversion });
    }
}

/// The reason why a folder cannot become a replicated volume where it is.
pub(super) fn obstacle(view: &View, volume: &Record, requested: CopiesRequest) -> Option<String> {
    let home = volume.status.home.node()?;
    if let Some(reason) = unfit_for_copies(view, home) {
        return Some(reason);
    }
    if volume.status.replication.conversion.is_none() && report(view, home)?.block_copies.len() >= MOST_COPIES {
        return Some(format!(
            "{} has {MOST_COPIES} such copies already; move the volume to another node",
            view.node_name(home)
        ));
    }
    let data = volume.bytes(view)?;
    let (size, needed) = (requested.device_bytes(0, data), room_for(data));
    (size < needed).then(|| {
        format!(
            "its files need {}, and its size is {}; raise the label {SIZE_LABEL}",
            format_bytes(needed),
            format_bytes(size)
        )
    })
}

fn begin(plan: &mut Plan, volume: &mut Record, report: &HostVolumes) {
    let view = &plan.view().clone();
    let replication = &volume.status.replication;
    let retry_at =
        replication.failure.as_ref().map(|failure| plan.at_the_latest(failure.at).plus(retry_delay(failure.attempts)));
    if !volume.is_at_hand(view) || retry_at.is_some_and(|at| !plan.has_come(at)) {
        return;
    }
    let is_empty = report.volumes.get(&volume.name).is_some_and(|found| found.is_empty);
    let data = if is_empty { Some(0) } else { volume.bytes(view) };
    let bytes = match (&replication.pair, replication.requested.zip(data)) {
        (Some(pair), _) => pair.bytes,
        (None, Some((requested, data))) if obstacle(view, volume, requested).is_none() => {
            requested.device_bytes(0, data)
        }
        (None, _) => return,
    };
    let epoch = volume.status.next_epoch();
    let replication = &mut volume.status.replication;
    replication.epoch = epoch;
    // The first task of a new volume is not started only to be stopped.
    replication.conversion = Some(Conversion { epoch, bytes, finishing_since: is_empty.then(|| plan.now()) });
}

fn failure(plan: &mut Plan, volume: &Record, conversion: &Conversion, new: &PairSide) -> Option<String> {
    let view = &plan.view().clone();
    let host = view.node_name(&new.node);
    if let Some(ArrivalState::Failed(reason)) = report(view, &new.node)?.arrival(&volume.name, conversion.epoch) {
        return Some(format!("{host}: {reason:.1000}"));
    }
    host_problem(view, &volume.name, new).or_else(|| {
        let limit = last_round_limit(view, volume);
        let deadline = plan.at_the_latest(conversion.finishing_since?).plus(limit);
        plan.has_come(deadline).then(|| format!("{host} did not finish within {} s", limit.as_secs()))
    })
}

/// The home may have completed the new copy meanwhile, which is then of no use.
fn cancel(volume: &mut Record, home: NodeId) {
    if let Some(conversion) = volume.status.replication.conversion.take() {
        volume.status.discard(home, volume.spec.marker(conversion.epoch).key());
    }
}

/// The old form is kept for a day. A standby has the same files as the new one, and stays.
fn switch(view: &View, volume: &mut Record, home: NodeId, key: String, now: Timestamp) {
    let status = &mut volume.status;
    let (standby, is_provisional) = (status.standby.take(), status.is_provisional);
    let old_form = status.data_as_spent(&volume.spec, now);
    status.replication.supersede(old_form.iter().map(|copy| copy.key.clone()));
    status.spent.extend(old_form);
    status.settle(home, Origin::SetAside(key));
    (status.standby, status.is_provisional, status.moved_at) = (standby, is_provisional, Some(now));
    adopt_chosen(view, volume, now);
}
