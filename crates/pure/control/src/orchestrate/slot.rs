//! Groups a service's tasks by slot. Each slot has its current task and its earlier tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_model::ServiceId;
use skep_model::services::task::{Task, TaskState};
use skep_store::{SlotKey, View};

/// Tasks of one slot, oldest first.
#[derive(Clone, Debug)]
pub(super) struct Slot {
    pub(super) key: SlotKey,
    pub(super) tasks: Vec<Arc<Task>>,
}

impl Slot {
    /// Tasks that should run, whatever their status.
    pub(super) fn wanted(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.iter().filter(|t| t.is_wanted())
    }

    pub(super) fn live(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.iter().filter(|t| t.is_live())
    }

    pub(super) fn newest(&self) -> Option<&Arc<Task>> {
        self.tasks.last()
    }

    /// The last task, if it has this template and ended by itself, and no task of the slot is live.
    pub(super) fn ended(&self, spec_version: u64) -> Option<&Arc<Task>> {
        if self.live().next().is_some() {
            return None;
        }
        let last = self.newest()?;
        let ended = last.spec_version == spec_version
            && last.desired_state == TaskState::Shutdown
            && last.status.state.ended_by_itself();
        ended.then_some(last)
    }
}

/// All slots that have or had a task, in order, without tasks that are being removed, and without canaries.
pub(super) fn slots(view: &View, service: &ServiceId) -> BTreeMap<SlotKey, Slot> {
    let mut out: BTreeMap<SlotKey, Slot> = BTreeMap::new();
    let on_trial = version_on_trial(view, service);
    let counts = |task: &&Arc<Task>| task.desired_state < TaskState::Remove && Some(task.spec_version) != on_trial;
    for task in view.tasks_of_service(service).filter(counts) {
        if let Some(key) = SlotKey::of(task) {
            out.entry(key.clone()).or_insert_with(|| Slot { key, tasks: Vec::new() }).tasks.push(task.clone());
        }
    }
    for slot in out.values_mut().filter(|slot| slot.tasks.len() > 1) {
        // A task that is dated after the slot's last change is from before the clock was set back.
        let last_change =
            slot.tasks.iter().max_by_key(|t| t.meta.version).map(|t| t.meta.updated_at).unwrap_or_default();
        let age = |t: &Task| (!t.meta.created_at.is_ahead_of(last_change), t.meta.created_at);
        // Of two tasks created at the same instant, the one that is still wanted is the later.
        slot.tasks.sort_by_key(|t| (t.job_iteration, age(t), t.is_wanted(), t.id.clone()));
    }
    out
}

/// The `spec_version` of the service's canaries, while it has any.
pub(super) fn version_on_trial(view: &View, service: &ServiceId) -> Option<u64> {
    Some(view.holding_trial(view.service(service)?)?.spec_version)
}
