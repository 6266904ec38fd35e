//! Stops the pods that a `NoExecute` taint drives off their node.

use std::time::Duration;

use skep_model::Timestamp;
use skep_model::kubernetes::scheduling::{Taint, TaintEffect};
use skep_model::nodes::node::NodeState;
use skep_model::services::task::{Task, TaskState};

use super::evict;
use crate::plan::Plan;
use crate::volumes::stays_for_its_move;

/// A node that is down cannot stop its pods, so the rules for such nodes decide about them.
pub(super) fn enforce(plan: &mut Plan) {
    let view = plan.view().clone();
    for node in view.nodes().filter(|node| !node.taints().is_empty() && node.status.state != NodeState::Down) {
        let tasks = view.tasks_of_node(&node.id);
        for task in tasks.filter(|task| task.is_live() && task.status.state >= TaskState::Assigned) {
            let evicting = node.taints().iter().filter(|taint| taint.effect == TaintEffect::NoExecute);
            let Some(due) = evicting.filter_map(|taint| must_leave_at(task, taint)).min() else { continue };
            if due > plan.now() {
                plan.wake(due);
            } else if !stays_for_its_move(&view, task) {
                evict::changes(plan.view(), task).into_iter().for_each(|change| plan.push(change));
            }
        }
    }
}

/// Returns `None` if the task may stay for ever.
fn must_leave_at(task: &Task, taint: &Taint) -> Option<Timestamp> {
    /// Its successor may be placed on the same node, and must not be stopped at once.
    const SHORTEST_STAY: Duration = Duration::from_secs(5);
    match task.spec.scheduling()?.tolerations.iter().find(|toleration| toleration.matches(taint)) {
        Some(toleration) => Some(taint.since.max(task.meta.created_at).plus(toleration.period?.max(SHORTEST_STAY))),
        None => Some(Timestamp::ZERO),
    }
}
