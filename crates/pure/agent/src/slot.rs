//! Delays a `stop-first` task until no earlier container of its slot runs on this host.
//!
//! The leader cannot ensure this by itself. The leader gives up a task whose node is down, but the node may come back
//! with the task's container still running. So each host checks its own containers, and waits without a time limit.

use std::collections::BTreeMap;

use skep_model::data::volume::twins::common_data;
use skep_model::services::storage::written_by;
use skep_model::services::task::Task;
use skep_model::{TaskId, Timestamp};

use crate::task::{RETRY_DELAY, TaskMachine};

/// A task's container that exists when the daemon starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub task_id: TaskId,
    /// The task's name: `db.1.<id>`.
    pub task_name: String,
    pub is_running: bool,
}

/// Whether `task` must wait for the container of `other`. Tasks that the leader wants side by side do not wait for each
/// other. A service with storage also waits for a removed one with its name, which had the same volumes. That may have
/// had another mode, so all its slots count. It may also have had another name.
pub(crate) fn waits_for(task: &Task, other: &TaskMachine) -> bool {
    if !other.is_on_its_way_out() {
        return false;
    }
    let earlier = other.task();
    match earlier.service_id == task.service_id {
        true => earlier.id != task.id && earlier.slot == task.slot,
        false if earlier.service_name == task.service_name => has_storage(task),
        false => common_data(&task.spec, &earlier.spec).next().is_some(),
    }
}

fn has_storage(task: &Task) -> bool {
    written_by(&task.spec).next().is_some()
}

/// Containers of tasks that have no state machine. The assignments on disk may be older than the containers, so they
/// are removed only when a manager has sent assignments without them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Strays(BTreeMap<TaskId, Stray>);

#[derive(Clone, Debug)]
struct Stray {
    found: Found,
    removal: Removal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Removal {
    NotAsked,
    UnderWay,
    RetryAt(Timestamp),
}

impl Strays {
    pub(crate) fn new(mut found: Vec<Found>) -> Self {
        // Of the containers of one pod, a running one stands for all.
        found.sort_by_key(|found| found.is_running);
        let stray = |found: Found| (found.task_id.clone(), Stray { found, removal: Removal::NotAsked });
        Self(found.into_iter().map(stray).collect())
    }

    /// Records that the task has a state machine now.
    pub(crate) fn adopt(&mut self, id: &TaskId) {
        self.0.remove(id);
    }

    /// Whether a stray container runs in the task's slot. It may be of a removed service, so with storage all slots of
    /// the name count.
    pub(crate) fn occupy_slot_of(&self, task: &Task) -> bool {
        let is_in_the_way = |found: &Found| {
            let owner = if has_storage(task) { task.service_name.clone() } else { task.slot_name() };
            found.task_name.starts_with(&format!("{owner}."))
        };
        self.0.values().any(|stray| stray.found.is_running && is_in_the_way(&stray.found))
    }

    /// Returns the containers to remove now. Call it only after a manager has sent assignments.
    pub(crate) fn due(&mut self, now: Timestamp) -> Vec<TaskId> {
        let is_due = |removal: Removal| match removal {
            Removal::NotAsked => true,
            Removal::UnderWay => false,
            Removal::RetryAt(at) => at <= now,
        };
        let due = self.0.iter_mut().filter(|(_, stray)| is_due(stray.removal));
        due.map(|(id, stray)| {
            stray.removal = Removal::UnderWay;
            id.clone()
        })
        .collect()
    }

    /// Records the result of a removal.
    pub(crate) fn removed(&mut self, id: &TaskId, succeeded: bool, now: Timestamp) {
        if succeeded {
            self.0.remove(id);
        } else if let Some(stray) = self.0.get_mut(id) {
            stray.removal = Removal::RetryAt(now.plus(RETRY_DELAY));
        }
    }

    pub(crate) fn timers(&mut self) -> impl Iterator<Item = &mut Timestamp> {
        self.0.values_mut().filter_map(|stray| match &mut stray.removal {
            Removal::RetryAt(at) => Some(at),
            Removal::NotAsked | Removal::UnderWay => None,
        })
    }

    pub(crate) fn wake_at(&self) -> Option<Timestamp> {
        let retry = |stray: &Stray| match stray.removal {
            Removal::RetryAt(at) => Some(at),
            Removal::NotAsked | Removal::UnderWay => None,
        };
        self.0.values().filter_map(retry).min()
    }
}
