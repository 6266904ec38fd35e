//! The orchestrator for replicated services: adds and removes slots until a service has one slot for each wanted
//! replica.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::NodeId;
use skep_model::services::service::Service;
use skep_model::services::storage::written_by;
use skep_model::services::task::TaskState;
use skep_store::{SlotKey, View};

use super::slot::{Slot, slots};
use super::{ServiceReconciler, TaskStart};

impl ServiceReconciler<'_> {
    pub(super) fn replicated(&mut self, service: &Service, replicas: u64) {
        let slots = slots(self.plan.view(), &service.id);
        let occupied: Vec<&Slot> =
            slots.values().filter(|slot| slot.wanted().next().is_some() || self.is_finished(service, slot)).collect();
        let have = u64::try_from(occupied.len()).unwrap_or(u64::MAX);
        if have < replicas {
            let taken: BTreeSet<&SlotKey> = occupied.iter().map(|slot| &slot.key).collect();
            let free = (1..).map(SlotKey::Slot).filter(|key| !taken.contains(key));
            let missing = usize::try_from(replicas - have).unwrap_or(usize::MAX);
            let keys: Vec<SlotKey> = free.take(missing).collect();
            keys.iter().for_each(|key| {
                self.create(service, key, TaskStart::at_once());
            });
        } else if have > replicas {
            let surplus = usize::try_from(have - replicas).unwrap_or(usize::MAX);
            for slot in removal_order(self.plan.view(), service, occupied).into_iter().take(surplus) {
                for task in &slot.tasks {
                    self.desire(&task.id, TaskState::Remove);
                }
            }
        }
    }
}

/// Sorts slots in the order in which they are removed: first those that do not run, then those on the nodes with the
/// most of them, so that the rest stays spread (swarmkit's `slotsByIndex`). If each slot has its own data, the highest
/// go first, so that the same data stays in use whatever runs at that moment.
fn removal_order<'a>(view: &View, service: &Service, mut slots: Vec<&'a Slot>) -> Vec<&'a Slot> {
    if written_by(&service.spec.task).any(|storage| storage.is_per_slot) {
        slots.sort_by(|a, b| b.key.cmp(&a.key));
        return slots;
    }
    let mut per_node: BTreeMap<NodeId, usize> = BTreeMap::new();
    let mut ranked: Vec<(bool, usize, &Slot)> = Vec::new();
    for slot in slots {
        let runs = slot.live().any(|t| t.is_ready() && !view.is_lost(t));
        let node = slot.live().find(|t| !runs || t.is_ready()).and_then(|t| t.node_id.clone());
        let nth = match node.filter(|_| runs) {
            Some(node) => {
                let count = per_node.entry(node).or_default();
                *count += 1;
                *count
            }
            None => 0,
        };
        ranked.push((!runs, nth, slot));
    }
    ranked.sort_by(|a, b| (b.0, b.1, &b.2.key).cmp(&(a.0, a.1, &a.2.key)));
    ranked.into_iter().map(|(_, _, slot)| slot).collect()
}
