//! Advances a volume move that is under way to its next phase, or ends it.

use std::time::Duration;

use skep_model::data::volume::{ArrivalState, Home, Move, MoveCause, Phase, SpentCopy};
use skep_model::services::task::TaskState;
use skep_model::{NodeId, Timestamp};
use skep_store::{SlotKey, View};

use super::destination::{best_home, would_strand};
use super::{cancel, fail, handover};
use crate::plan::Plan;
use crate::volumes::folders::Folders;
use crate::volumes::orders::stop_within;
use crate::volumes::record::{Record, Records, is_ready, report};
use crate::volumes::uses::{Group, Use, Uses, can_keep};

/// The hosts report a last round that fails. This limit is for one that hangs: so long, and as much longer as reading
/// the whole volume takes at [`SLOWEST_BYTES_PER_SECOND`].
const LAST_ROUND_LIMIT: Duration = Duration::from_mins(5);
const SLOWEST_BYTES_PER_SECOND: u64 = 5 << 20;
/// Time for which a moved slot that does not run yet holds up the next slot of its service, or a new second copy.
pub(in crate::volumes) const START_AWAITED: Duration = Duration::from_secs(60);

/// `volumes` are those of the group that have a home.
pub(super) fn advance(plan: &mut Plan, uses: &Uses, records: &Records, group: &Group<'_>, volumes: &mut [Record]) {
    let (view, now) = (plan.view().clone(), plan.now());
    let moves = volumes.iter().filter_map(|volume| volume.status.moving.as_ref());
    let Some(leading) = moves.max_by_key(|moving| moving.is_finishing()).cloned() else { return };
    // A new service can join two groups that were moving apart.
    for volume in volumes.iter_mut() {
        let is_apart = |moving: &Move| moving.to != leading.to || moving.is_finishing() != leading.is_finishing();
        if volume.status.moving.as_ref().is_some_and(is_apart) {
            cancel(volume);
        }
    }
    let has_arrived = |volume: &Record, moving: &Move| {
        if let Some(pair) = &volume.status.replication.pair {
            return handover::has_arrived(&view, volume, pair);
        }
        report(&view, &moving.to).is_some_and(|report| report.has(&volume.name, &volume.spec.marker(moving.epoch)))
    };
    if leading.is_finishing() && is_ready(&view, &leading.to) && moving(volumes).all(|(v, m)| has_arrived(v, m)) {
        return volumes.iter_mut().for_each(|volume| switch(volume, now));
    }
    let failure = moving(volumes).find_map(|(volume, moving)| failure(plan, volume, moving));
    if let Some(reason) = failure {
        return fail(volumes, &reason, now);
    }
    if leading.is_finishing() {
        return;
    }
    let folders = Folders::of(&view, group, None);
    let is_ready_to_finish = folders.is_answered && moving(volumes).all(|(v, m)| has_caught_up(&view, v, m));
    if is_outdated(&view, group, volumes, &leading) || folders.refusal(&leading.to).is_some() {
        volumes.iter_mut().for_each(|volume| drop(cancel(volume)));
    } else if is_ready_to_finish && may_pause(plan, uses, records, group) {
        for moving in volumes.iter_mut().filter_map(|volume| volume.status.moving.as_mut()) {
            moving.phase = Phase::Finishing(now);
        }
    }
}

fn moving(volumes: &[Record]) -> impl Iterator<Item = (&Record, &Move)> {
    volumes.iter().filter_map(|volume| Some((volume, volume.status.moving.as_ref()?)))
}

fn arrival<'a>(view: &'a View, volume: &Record, moving: &Move) -> Option<&'a ArrivalState> {
    report(view, &moving.to)?.arrival(&volume.name, moving.epoch)
}

fn has_caught_up(view: &View, volume: &Record, moving: &Move) -> bool {
    let are_both_up = is_ready(view, &moving.to) && volume.is_at_hand(view);
    match &volume.status.replication.pair {
        Some(pair) => are_both_up && handover::has_caught_up(pair, moving),
        None => are_both_up && matches!(arrival(view, volume, moving), Some(ArrivalState::CaughtUp { .. })),
    }
}

/// The reason why a move cannot succeed any more.
fn failure(plan: &mut Plan, volume: &Record, moving: &Move) -> Option<String> {
    let view = plan.view().clone();
    let (home, target) = (volume.status.home.node()?, view.node_name(&moving.to));
    if let Some(lost) = [home, &moving.to].into_iter().find(|node| view.is_node_lost(node)) {
        return Some(format!("{} went down during the move to {target}", view.node_name(lost)));
    }
    if let Some(ArrivalState::Failed(reason)) = arrival(&view, volume, moving) {
        return Some(format!("{target} cannot copy the volume {}: {reason:.1000}", volume.name));
    }
    if let Some(pair) = &volume.status.replication.pair
        && let Some(reason) = handover::failure(&view, &volume.name, pair, moving)
    {
        return Some(reason);
    }
    let Phase::Finishing(since) = moving.phase else { return None };
    let limit = last_round_limit(&view, volume);
    let deadline = plan.at_the_latest(since).plus(limit);
    if deadline > plan.now() {
        plan.wake(deadline);
        return None;
    }
    Some(format!("{target} did not finish copying the volume {} within {} s", volume.name, limit.as_secs()))
}

pub(in crate::volumes) fn last_round_limit(view: &View, volume: &Record) -> Duration {
    let reading = Duration::from_secs(volume.bytes(view).unwrap_or(0) / SLOWEST_BYTES_PER_SECOND);
    stop_within(view, &volume.name).saturating_add(LAST_ROUND_LIMIT).saturating_add(reading)
}

/// Whether the move no longer does what is needed. The group is then decided about anew.
fn is_outdated(view: &View, group: &Group<'_>, volumes: &[Record], moving: &Move) -> bool {
    let to: &NodeId = &moving.to;
    let is_left_behind = |volume: &Record| volume.status.moving.is_none() && volume.status.home.node() != Some(to);
    let requested = volumes.iter().find_map(|volume| volume.spec.move_to.as_ref());
    let is_needless = match (moving.cause, requested) {
        (_, Some(requested)) => requested != to,
        (MoveCause::Request, None) => true,
        (MoveCause::Companion, None) => !volumes.iter().any(|volume| volume.status.home.node() == Some(to)),
        (MoveCause::Drain | MoveCause::Constraint, None) => best_home(view, group, volumes).is_some(),
    };
    let target_fits =
        view.node(to).is_some_and(|node| can_keep(group)(node)) && !would_strand(view, group, volumes, to);
    is_needless || volumes.iter().any(is_left_behind) || !target_fits
}

/// Whether the group's tasks may be stopped now. A running job is not interrupted. The slots of a service pause one at
/// a time, so that a cluster of its replicas keeps its quorum.
pub(in crate::volumes) fn may_pause(plan: &mut Plan, uses: &Uses, records: &Records, group: &Group<'_>) -> bool {
    let view = plan.view().clone();
    let has_task = |used: &Use, least: TaskState| {
        let Some(slot) = used.slot.map(SlotKey::Slot) else { return false };
        view.tasks_of_slot(&used.service.id, &slot).any(|task| task.is_live() && task.status.state >= least)
    };
    let is_job = |used: &Use| used.service.spec.mode.is_job() || view.is_scheduled(&used.service.spec);
    if group.uses.iter().any(|used| is_job(used) && has_task(used, TaskState::Assigned)) {
        return false;
    }
    let stops_a_task = group.uses.iter().any(|used| has_task(used, TaskState::Assigned));
    for sibling in group.uses.iter().flat_map(|used| uses.of_service(&used.service.id)) {
        let others = sibling.mounts.iter().filter(|mount| !group.names.contains(&mount.name));
        for status in others.filter_map(|mount| records.get(&mount.name)).map(|record| &record.status) {
            if status.is_pausing() {
                return false;
            }
            let awaited_until = status.moved_at.map(|at| at.plus(START_AWAITED));
            // Another leader's clock may have been ahead.
            let is_running_out = |until: &Timestamp| *until > plan.now() && until.since(plan.now()) <= START_AWAITED;
            if let Some(until) = awaited_until.filter(is_running_out)
                && stops_a_task
                && !has_task(sibling, TaskState::Running)
            {
                plan.wake(until);
                return false;
            }
        }
    }
    true
}

/// Makes the target the home.
fn switch(volume: &mut Record, now: Timestamp) {
    volume.spec.move_to = None;
    let source = volume.home().map(|(node, marker)| SpentCopy::for_a_day(node.clone(), &marker, now));
    let Some((moving, source)) = volume.status.moving.take().zip(source) else { return };
    (volume.status.moved_at, volume.status.failure) = (Some(now), None);
    if let Some(pair) = volume.status.replication.pair.take() {
        return handover::switch(volume, pair, now);
    }
    volume.status.spent.push(source);
    volume.status.home = Home::Node { node: moving.to, epoch: moving.epoch, origin: None };
}
