//! The state machine that moves volumes to another node. Volumes that a task mounts together form a group, and move
//! together.
//!
//! ```text
//!   Copying --target has caught up--> Finishing --target reports the marker--> the target is the home
//!      \_________________________________\______ any failure: the source stays the home
//! ```
//!
//! The *home* is the node that holds a volume's data. Once its copy is complete, the target node reports the copy's
//! *marker*, which identifies the copy. One change of each volume's record then makes the target the home. No task is
//! sent to the target before this switch. So a move can be cancelled at any time before the switch, but never after it.

mod destination;
mod handover;
mod progress;

use std::time::Duration;

use skep_model::data::volume::{Move, MoveCause, MoveFailure, Phase, SpentCopy};
use skep_model::{NodeId, Timestamp};

pub(super) use self::destination::{Verdict, choose};
pub(super) use self::progress::{START_AWAITED, last_round_limit, may_pause};
use super::record::{Record, Records};
use super::uses::Uses;
use crate::fit::Destinations;
use crate::plan::Plan;

/// Delay after the first failed attempt. It grows fourfold with each further one.
const FIRST_RETRY: Duration = Duration::from_secs(5);
const LONGEST_RETRY: Duration = Duration::from_mins(30);

pub(super) fn advance(plan: &mut Plan, uses: &Uses, records: &mut Records) {
    let view = plan.view().clone();
    let mut destinations = Destinations::new(&view);
    let mut resting = Vec::new();
    // Moves that are under way come first, because they have taken their room on the target.
    for group in uses.groups(&view) {
        plan.part(group.part(), |plan| {
            let mut volumes = records.with_home(&*group.names);
            progress::advance(plan, uses, records, &group, &mut volumes);
            match volumes.iter().find_map(|volume| volume.status.moving.as_ref()) {
                Some(moving) => destinations.take(&group.slots(), &moving.to),
                None => resting.push(group),
            }
            records.replace(volumes);
        });
    }
    for group in resting {
        plan.part(group.part(), |plan| {
            let mut volumes = records.with_home(&*group.names);
            let is_requested = volumes.iter().any(|volume| volume.spec.move_to.is_some());
            let retry_at = volumes.iter().filter_map(|volume| volume.status.failure.as_ref()?.retry_at).max();
            match (choose(&view, &group, &volumes, &mut destinations), retry_at) {
                (Verdict::Stay, _) => {
                    for volume in &mut volumes {
                        volume.spec.move_to = None;
                        if volume.status.evicted_from.is_none() {
                            volume.status.failure.take_if(|failure| failure.retry_at.is_some());
                        }
                    }
                }
                (Verdict::Wait, _) => {}
                (Verdict::Impossible(reason), _) => refuse_request(&mut volumes, &reason, plan.now()),
                (Verdict::Move(..), Some(at)) if at > plan.now() && !is_requested => plan.wake(at),
                (Verdict::Move(to, cause), _) => {
                    destinations.take(&group.slots(), &to);
                    volumes.iter_mut().for_each(|volume| begin(volume, &to, cause, plan.now()));
                }
            }
            records.replace(volumes);
        });
    }
}

/// Begins to copy a volume, unless it is on that node already.
fn begin(volume: &mut Record, to: &NodeId, cause: MoveCause, now: Timestamp) {
    if volume.status.home.node() != Some(to) {
        // The conversion waits for the end of an update, which may wait for this move. It begins again afterwards.
        volume.status.replication.conversion = None;
        let epoch = volume.status.next_epoch();
        volume.status.moving = Some(Move { to: to.clone(), epoch, cause, phase: Phase::Copying, started_at: now });
        volume.status.failure.take_if(|failure| failure.retry_at.is_none());
    }
}

fn refuse_request(volumes: &mut [Record], reason: &str, now: Timestamp) {
    for volume in volumes {
        if volume.spec.move_to.take().is_some() {
            note_failure(volume, MoveCause::Request, reason, now);
        }
    }
}

/// Ends an attempt without a switch. The target may have completed its copy meanwhile, which is then of no use.
pub(super) fn cancel(volume: &mut Record) -> Option<Move> {
    let moving = volume.status.moving.take()?;
    if moving.is_finishing() {
        let key = volume.spec.marker(moving.epoch).key();
        volume.status.spent.push(SpentCopy::new(moving.to.clone(), key, Some(SpentCopy::AT_ONCE)));
    }
    Some(moving)
}

fn fail(volumes: &mut [Record], reason: &str, now: Timestamp) {
    for volume in volumes {
        if let Some(moving) = cancel(volume) {
            note_failure(volume, moving.cause, reason, now);
        }
        volume.spec.move_to = None;
    }
}

/// A move that a user asked for is not repeated. Any other is, because the volume cannot stay.
fn note_failure(volume: &mut Record, cause: MoveCause, reason: &str, now: Timestamp) {
    let cause = if volume.status.evicted_from.is_some() { MoveCause::Drain } else { cause };
    let earlier = volume.status.failure.take().filter(|failure| failure.retry_at.is_some());
    let earlier_attempts = earlier.as_ref().map_or(0, |failure| failure.attempts);
    let retry_at = match cause {
        MoveCause::Request => earlier.and_then(|failure| failure.retry_at),
        MoveCause::Drain | MoveCause::Constraint | MoveCause::Companion => {
            Some(now.plus(retry_delay(earlier_attempts)))
        }
    };
    // A user's failed requests must not lengthen the delays of a drain.
    let attempts =
        if cause == MoveCause::Request { earlier_attempts.max(1) } else { earlier_attempts.saturating_add(1) };
    volume.status.failure = Some(MoveFailure { at: now, reason: reason.to_owned(), attempts, retry_at });
}

pub(super) fn retry_delay(earlier_attempts: u32) -> Duration {
    FIRST_RETRY.saturating_mul(4_u32.saturating_pow(earlier_attempts)).min(LONGEST_RETRY)
}
