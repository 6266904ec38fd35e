//! Fencing: makes a slot's next task wait until the old task has surely stopped. This applies if the old task has
//! `skep.stop-after`, or is the only writer of shared storage ([`OnlyWriter`]).
//!
//! While the old task's node is up, the next task waits for the report that the old task has ended. Once that node is
//! removed, or is down and its host no longer answers, the next task waits for a grace period, the failover delay. With
//! `stop-after`, the next task also waits until the old task must have stopped.
//!
//! Why `stop-after` rules out two tasks at once:
//!
//! - Let `s` be the instant at which the host *sent* the last heartbeat that a leader answered. The host stops the old
//!   task by `s + stop_after`.
//! - The leader received that heartbeat at `h`, after `s`.
//! - The node was declared down at `d`, after `h`. This order holds because a leader answers no heartbeat of a node
//!   that it has declared down. A leader that was voted out stops answering when its lease ends, and the lease ends
//!   before the next leader can be elected.
//! - The new task starts after `d + stop_after + margin`. Since `s < h < d`, the old task has ended by then.
//!
//! The margin is needed because the host's clock and the leader's clock may differ in rate, and because a kill takes a
//! moment. A stored `d` is unreliable if it comes from another leader's clock, or from before this leader's clock was
//! set. The leader then replaces `d` with the time since which its own clock has been reliable.

use skep_model::nodes::node::NodeState;
use skep_model::services::service::Service;
use skep_model::services::task::{Task, TaskSpec, TaskState};
use skep_model::{TaskId, Timestamp};
use skep_store::{SlotKey, View};

use crate::only_writer::{OnlyWriter, is_on_answering_host, killed_within, predecessors};
use crate::plan::Plan;
use crate::volumes::has_home_elsewhere;

/// The task counts as running until its host reports its end.
const NEVER: Timestamp = Timestamp(i64::MAX);

/// Whether the service may have tasks that others wait for.
pub(super) fn applies(view: &View, service: &Service) -> bool {
    let is_only_writer = |template: &TaskSpec| {
        OnlyWriter::of_template(view, service, template, None).is_some_and(|writer| writer.is_shared)
    };
    let is_fenced = |task: &Task| {
        task.stop_after().is_some() || (task.spec_version != service.spec_version && is_only_writer(&task.spec))
    };
    is_only_writer(&service.spec.task) || view.tasks_of_service(&service.id).any(|task| is_fenced(task))
}

/// Time from which a task that should stop counts as ended. `None` if it has ended already, or nothing waits for it.
pub(super) fn over_at(plan: &Plan, service: &Service, task: &Task) -> Option<Timestamp> {
    let writer = || OnlyWriter::of(plan.view(), service, task).filter(|writer| writer.is_shared);
    ends_at(plan, task, writer)
}

/// Like [`over_at`], but also for a task that only the host of the next one waits for. That host is told of it as long
/// as it is in the store.
pub(super) fn needed_until(plan: &Plan, service: &Service, task: &Task) -> Option<Timestamp> {
    ends_at(plan, task, || OnlyWriter::of(plan.view(), service, task))
}

fn ends_at(plan: &Plan, task: &Task, writer: impl FnOnce() -> Option<OnlyWriter>) -> Option<Timestamp> {
    if !task.may_be_running() {
        return None;
    }
    let killed_after = task.stop_after().map(killed_within);
    let wait =
        killed_after.max(writer().filter(|_| !is_of_lost_swarm(plan.view(), task)).map(|writer| writer.delay))?;
    let surely = |since: Timestamp| plan.at_the_latest(since).plus(wait);
    let view = plan.view();
    let node = view.node(task.node_id.as_ref()?);
    match (task.status.state, node) {
        _ if is_on_answering_host(view, task) => Some(NEVER),
        // Its node was removed, or had been down for long, when this was recorded.
        (TaskState::Orphaned, _) => Some(surely(task.status.at)),
        (_, Some(node)) if node.status.state == NodeState::Down => Some(surely(node.status.since)),
        // The node is up and will report. Or it was just removed, and this leader is about to orphan the task: the time
        // of the removal is of no use, because it is from the clock of the manager that took the request.
        (_, _) => Some(NEVER),
    }
}

/// Whether a recovery has found the task in its backup. Nobody waits for that one's host to return.
fn is_of_lost_swarm(view: &View, task: &Task) -> bool {
    let recovery = view.recovery().filter(|recovery| recovery.state.is_some());
    recovery.is_some_and(|it| it.lineage.ancestors.values().any(|until| task.meta.created_at < *until))
        && task.node_id.as_ref().is_some_and(|id| view.node(id).is_none())
}

/// The last task of this slot that should stop and may still run, and until when.
pub(super) fn lingering(plan: &Plan, service: &Service, key: &SlotKey) -> Option<(Timestamp, TaskId)> {
    let stopping = predecessors(plan.view(), service, key).into_iter();
    let until = stopping.filter_map(|t| Some((over_at(plan, service, t)?, t.id.clone())));
    until.filter(|(at, _)| *at > plan.now()).max()
}

/// Whether a pod with a fixed name may still run, so that no other may start under it. On a node that is down this
/// lasts until the node is removed, the pod is deleted by force, or its data gets another home. With `stop-after`,
/// [`lingering`] decides.
pub(super) fn holds_its_name(view: &View, task: &Task) -> bool {
    let node = task.node_id.as_ref().and_then(|id| view.node(id));
    let Some(node) = node.filter(|_| task.has_fixed_pod_name() && task.may_be_running()) else { return false };
    if node.status.state != NodeState::Down {
        return !task.status.state.is_terminal();
    }
    let is_forced = task.desired_state == TaskState::Remove;
    let is_given_up = view.service(&task.service_id).is_some()
        && (is_forced || task.stop_after().is_some() || has_home_elsewhere(view, task));
    !is_given_up && !node.status.has_left()
}
