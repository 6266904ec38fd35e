//! The orchestrator for jobs. A replicated job runs until a number of tasks have completed. A global job completes one
//! task on every node that existed when the job started.
//!
//! Each run is one iteration of the service. A completed task stays completed, whatever happens to its node and
//! whoever leads. If the restart policy does not replace a failed task, its slot stays failed and the job incomplete.

use std::collections::BTreeMap;

use skep_model::services::service::Service;
use skep_model::services::task::TaskState;
use skep_store::{Change, SlotKey};

use super::slot::{Slot, slots};
use super::{ServiceReconciler, TaskStart};
use crate::census::{NodeSlot, is_barred_migration, is_migration, is_rolled_back_job};

impl ServiceReconciler<'_> {
    /// Removes tasks of earlier runs that have not ended.
    pub(super) fn begin_run(&mut self, service: &Service) {
        let tasks: Vec<_> = self.plan.view().tasks_of_service(&service.id).cloned().collect();
        for task in tasks.iter().filter(|t| t.job_iteration != service.job_iteration()) {
            if !task.status.state.is_terminal() {
                self.desire(&task.id, TaskState::Remove);
            }
        }
    }

    /// Ends the waiting tasks of a job that must start no more. Returns whether the service is one.
    pub(super) fn holds_back(&mut self, service: &Service) -> bool {
        let view = self.plan.view().clone();
        if !is_barred_migration(&view, service)
            && !is_rolled_back_job(&view, service)
            && !service.was_completed_elsewhere()
        {
            return false;
        }
        for task in view.tasks_of_service(&service.id) {
            if task.node_id.is_none() {
                self.plan.push(Change::RemoveTask { task_id: task.id.clone() });
            } else if task.desired_state == TaskState::Ready && task.start_after.is_some() {
                self.desire(&task.id, TaskState::Shutdown);
            }
        }
        true
    }

    /// A replicated job: completes every slot from 0 once, at most `max_concurrent` at a time.
    pub(super) fn replicated_job(&mut self, service: &Service, max_concurrent: u64, total: u64) {
        let slots = self.slots_of_run(service);
        let busy = slots.values().filter(|slot| slot.live().next().is_some()).count();
        let mut room = max_concurrent.saturating_sub(u64::try_from(busy).unwrap_or(u64::MAX));
        for key in (0..total).map(SlotKey::Slot) {
            if room == 0 {
                return;
            }
            if slots.get(&key).is_none_or(|slot| !self.is_taken(service, slot)) {
                self.create(service, &key, TaskStart::at_once());
                room -= 1;
            }
        }
    }

    /// A global job: runs once on every node that fits and existed when the run began.
    pub(super) fn global_job(&mut self, service: &Service) {
        if service.job_status.is_none() {
            return;
        }
        let slots = self.slots_of_run(service);
        for (key, node_slot) in self.node_slots(service) {
            if node_slot == NodeSlot::Open && !slots.get(&key).is_some_and(|slot| self.is_taken(service, slot)) {
                self.create(service, &key, TaskStart::at_once());
            }
        }
    }

    fn slots_of_run(&self, service: &Service) -> BTreeMap<SlotKey, Slot> {
        let mut slots = slots(self.plan.view(), &service.id);
        for slot in slots.values_mut() {
            slot.tasks.retain(|t| t.job_iteration == service.job_iteration());
        }
        slots
    }

    /// Whether the slot is completed, has a task under way, or has failed for good.
    fn is_taken(&self, service: &Service, slot: &Slot) -> bool {
        slot.tasks.iter().any(|t| t.status.state == TaskState::Complete)
            || slot.wanted().next().is_some()
            || self.is_finished(service, slot)
            || (slot.tasks.iter().any(|t| t.node_id.is_some()) && is_migration(self.plan.view(), service))
    }
}
