//! Invariant: once the swarm has settled, there is no task without a service and no container without a task.

use skep_model::data::volume::Volume;
use skep_model::services::task::Task;
use skep_store::View;

use super::{Holds, Invariant, Settled};

pub(crate) struct Orphans;

impl Invariant for Orphans {
    fn settled(&mut self, world: &Settled) -> Holds {
        for (host, view) in &world.managers {
            if let Some(task) =
                view.tasks().find(|t| view.service(&t.service_id).is_none() && !may_write_unseen(view, t))
            {
                return Err(format!("{host} has task {}, whose service is gone", task.name()));
            }
            for (node, containers) in &world.containers {
                if let Some(id) = containers.iter().find(|id| view.task(id).is_none()) {
                    return Err(format!("node {node} has a container of task {id}, which is gone"));
                }
            }
        }
        Ok(())
    }
}

/// Whether the task may still write on a home that is down and has a standby. The leader keeps such a task, so that the
/// standby is not promoted beside it. It takes any writable mount for one of that volume.
fn may_write_unseen(view: &View, task: &Task) -> bool {
    let Some(node) = task.node_id.as_ref().filter(|node| view.is_down(node)) else { return false };
    let mut with_standby = view.all::<Volume>().filter(|volume| volume.status.standby.is_some());
    task.may_be_running()
        && task.spec.mounts().any(|mount| !mount.read_only)
        && with_standby.any(|volume| volume.status.home.node() == Some(node))
}
