//! Global services: one task on every node that fits.

use skep_model::node::{Availability, Node, NodeState};
use skep_model::scheduling::TaintEffect;
use skep_model::service::Service;
use skep_model::task::TaskState;
use skep_store::SlotKey;

use super::slot::slots;
use super::{ServiceReconciler, TaskStart, may_keep};
use crate::fit::fits_service;

impl ServiceReconciler<'_> {
    pub(super) fn global(&mut self, service: &Service) {
        let slots = slots(self.plan.view(), &service.id);
        let fits_on = fits_service(&service.spec);
        let nodes: Vec<_> = self.plan.view().nodes().cloned().collect();
        for node in &nodes {
            let key = SlotKey::Node(node.id.clone());
            let slot = slots.get(&key);
            // A taint keeps a new pod off the node, and leaves the one that runs there.
            let is_placed = || slot.is_some_and(|s| s.live().any(|task| task.status.state >= TaskState::Assigned));
            let fits = fits_on(node) && (service.spec.task.tolerates(node, TaintEffect::NoSchedule) || is_placed());
            let wanted = slot.is_some_and(|s| s.wanted().next().is_some());
            if wanted && !fits {
                for task in slot.iter().flat_map(|s| s.wanted()) {
                    self.desire(&task.id, TaskState::Remove);
                }
            } else if fits && !wanted && takes_new(node) && !slot.is_some_and(|s| self.is_finished(service, s)) {
                self.create(service, &key, TaskStart::at_once());
            }
        }
    }
}

/// Whether a node takes new tasks. A paused one only keeps its own.
pub(super) fn takes_new(node: &std::sync::Arc<Node>) -> bool {
    may_keep(Some(node)) && node.status.state == NodeState::Ready && node.spec.availability == Availability::Active
}
