//! Keeps a deploy or a service update from failing while one of its volumes is converted to a replicated volume.
//!
//! A conversion copies the volume's data, and must stop the volume's tasks once. Either step could make a deploy or an
//! update fail.
//!
//! A new task may have to wait for the copying. Up to a day of this waiting does not count against the update's
//! deadline.
//!
//! The deploy's migrations and checks need running tasks. So the conversion stops the tasks only after the deploy or
//! update has ended. But the conversion does not wait if one of the tasks has no node yet, because that task may itself
//! be waiting for the conversion.

use std::time::Duration;

use skep_model::data::volume::VolumeStatus;
use skep_model::deploys::stack::Stack;
use skep_model::services::service::{Service, UpdateState};
use skep_model::services::task::{Task, TaskState};
use skep_model::{STACK_LABEL, Timestamp};
use skep_store::View;

use super::uses::{Group, volumes_of};

/// Longest time for which a deadline stands still while a task waits for the copying.
const LONGEST_COPYING: Duration = Duration::from_hours(24);

/// Whether the pause of a conversion waits for a rollout, whose migrations and checks would fail without the tasks.
pub(super) fn defers_pause(view: &View, group: &Group<'_>) -> bool {
    let is_rolling = |service: &Service| {
        let stack = service.spec.labels.get(STACK_LABEL).and_then(|name| view.get::<Stack>(name));
        stack.is_some_and(|stack| stack.spec.is_busy(stack.status))
            || service.update_status.as_ref().is_some_and(|update| update.state == UpdateState::Updating)
    };
    // A task without a node may be waiting for this very conversion.
    let mut tasks = group.uses.iter().flat_map(|used| &used.tasks);
    group.services().into_iter().any(is_rolling)
        && !tasks.any(|task| task.is_live() && task.status.state < TaskState::Assigned)
}

/// Returns the time before which a new task could not start, because its volume was getting its copies.
pub(crate) fn excused_until(view: &View, task: &Task) -> Timestamp {
    let of_volume = |VolumeStatus { replication, moved_at, .. }: &VolumeStatus| {
        if replication.is_empty() || replication.problem.is_some() {
            return None;
        }
        let pair = replication.pair.as_ref();
        let is_copying = replication.conversion.is_some() || pair.is_some_and(|pair| pair.link.is_some());
        if replication.is_finishing_conversion() || (replication.awaits_second_copy() && is_copying) {
            return Some(task.meta.created_at.plus(LONGEST_COPYING));
        }
        pair.map(|pair| pair.since).max(*moved_at)
    };
    volumes_of(view, task).iter().filter_map(|volume| of_volume(volume.status)).max().unwrap_or(Timestamp::ZERO)
}
