//! The orchestrator for global services: keeps one task on every node that meets the service's requirements.

use skep_model::services::service::Service;
use skep_model::services::task::TaskState;
use skep_store::SlotKey;

use super::slot::slots;
use super::{ServiceReconciler, TaskStart};
use crate::census::{NodeSlot, NodeSlots};

impl ServiceReconciler<'_> {
    pub(super) fn global(&mut self, service: &Service) {
        let slots = slots(self.plan.view(), &service.id);
        for (key, node_slot) in self.node_slots(service) {
            let slot = slots.get(&key);
            let wanted = Vec::from_iter(slot.iter().flat_map(|slot| slot.wanted()));
            match node_slot {
                NodeSlot::Unfit => wanted.iter().for_each(|task| self.desire(&task.id, TaskState::Remove)),
                NodeSlot::Open if wanted.is_empty() && !slot.is_some_and(|slot| self.is_finished(service, slot)) => {
                    self.create(service, &key, TaskStart::at_once());
                }
                NodeSlot::Open | NodeSlot::Frozen | NodeSlot::Closed => {}
            }
        }
    }

    /// Returns the slot of each node, and what that node is to the service.
    pub(super) fn node_slots(&self, service: &Service) -> Vec<(SlotKey, NodeSlot)> {
        let slots = NodeSlots::of(self.plan.view(), service);
        self.plan.view().nodes().map(|node| (SlotKey::Node(node.id.clone()), slots.on(node))).collect()
    }
}
