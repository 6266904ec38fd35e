//! Decides which tasks wait for their node while that node is down, instead of being replaced.
//!
//! The desired state of such a task stays `running`. So the node does not stop the task, and the task counts as running
//! again when the node returns.

use skep_model::nodes::node::{Availability, NodeState};
use skep_model::services::service::Service;
use skep_model::services::task::Task;

use super::ServiceReconciler;
use crate::census::{is_released, replaces_pods};
use crate::fit::Vacancies;
use crate::only_writer::{OnlyWriter, is_on_answering_host};
use crate::volumes::{has_home_elsewhere, has_home_on_its_node};

impl ServiceReconciler<'_> {
    /// Whether the task's node is down and the task waits for it: until its host has been silent for the failover
    /// delay if it is the only writer of shared storage, and for as long as no other node can take it or has its data.
    /// If the answer is no, the task's replacement is counted on another node.
    pub(super) fn waits_for_its_node(&mut self, service: &Service, task: &Task) -> bool {
        let view = self.plan.view();
        let Some(node) = task.node_id.as_ref().and_then(|id| view.node(id)) else { return false };
        let may_return = node.status.state == NodeState::Down && !node.status.has_left();
        if !may_return || node.spec.availability == Availability::Drain || task.status.state.is_terminal() {
            return false;
        }
        if task.slot.is_none() || has_home_on_its_node(view, task) {
            return true;
        }
        // Nothing takes the place of an orphaned pod, so giving it up would gain nothing.
        let is_orphan = !replaces_pods(service) || is_released(view, task);
        if is_orphan && !has_home_elsewhere(view, task) {
            return true;
        }
        if let Some(writer) = OnlyWriter::of(view, service, task).filter(|writer| writer.is_shared) {
            if is_on_answering_host(view, task) {
                return true;
            }
            let delay_ends = self.plan.at_the_latest(node.status.since).plus(writer.delay);
            if delay_ends > self.plan.now() {
                self.plan.wake(delay_ends);
                return true;
            }
        }
        !self.vacancies.get_or_insert_with(|| Vacancies::new(view)).take(service, task)
    }
}
