//! Exceptions to the rule that a node with a nearly full disk gets no new tasks.
//!
//! A slot that is already on such a node may stay there. Otherwise a database that is pinned to the node could not
//! start again after an update or a crash.

#[cfg(test)]
mod tests;

use skep_model::services::task::{MountKind, Task};
use skep_store::{SlotKey, View};

use crate::fit::{NodeLoads, Refusal, Requirements, ServicePlacement, last_node};

/// Position of a nearly full node on which a task may run, because its slot is there.
#[derive(Clone, Copy)]
pub(super) enum Home {
    /// The node has the task's volume.
    Preferred(usize),
    /// The task stays only if no other node fits.
    LastResort(usize),
}

/// Finds the task's slot among the `nearly_full` nodes that fit in every other way.
pub(super) fn home(
    view: &View,
    nodes: &NodeLoads,
    nearly_full: &[usize],
    placement: &ServicePlacement,
    requirements: &Requirements,
    task: &Task,
) -> Option<Home> {
    if nearly_full.is_empty() {
        return None;
    }
    let fits = |node: &usize| requirements.refusal(&nodes.loads()[*node], placement.own[*node]) == Some(Refusal::Disk);
    match last_node(view, task) {
        Some(id) => {
            let node = nodes.position(&id).filter(fits)?;
            Some(if has_local_volume(task) { Home::Preferred(node) } else { Home::LastResort(node) })
        }
        None if follows_deleted_task(view, task) => nearly_full.iter().copied().find(fits).map(Home::LastResort),
        None => None,
    }
}

/// Returns whether an earlier task of the slot had a node. For a global service, that was this task's node.
pub(super) fn has_run_before(view: &View, task: &Task) -> bool {
    last_node(view, task).is_some() || follows_deleted_task(view, task)
}

/// With a history of fewer than two tasks, an ended task is deleted as soon as the next one exists. The slot may then
/// have been on any node.
fn follows_deleted_task(view: &View, task: &Task) -> bool {
    let is_history_short = view.cluster().is_some_and(|cluster| (0..2).contains(&cluster.spec.task_history_limit));
    let was_restarted = || SlotKey::of(task).is_some_and(|slot| view.restarts(&task.service_id, &slot).is_some());
    is_history_short && (task.replaces.is_some() || was_restarted())
}

/// Returns whether the task would find an empty volume on another node.
fn has_local_volume(task: &Task) -> bool {
    task.spec.mounts().any(|mount| {
        let driver = mount.volume.as_ref().and_then(|volume| volume.driver.as_ref());
        let is_local = driver.is_none_or(|(name, options)| matches!(name.as_str(), "" | "local") && options.is_empty());
        mount.kind == MountKind::Volume && !mount.source.is_empty() && is_local
    })
}
