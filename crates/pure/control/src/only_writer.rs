//! Finds the tasks that are the only writer of their storage. Such a task must not be replaced while it may still run
//! (ADR 0022).

use std::sync::Arc;
use std::time::Duration;

use skep_model::admin::settings::FAILOVER_DELAY;
use skep_model::data::volume::claims::{Backing, VolumeClaim};
use skep_model::services::service::{Mode, Service, UpdateOrder, UpdateState};
use skep_model::services::storage::{Storage, failover_delay, written_by};
use skep_model::services::task::{Task, TaskSpec};
use skep_store::{SlotKey, View};

/// Time for the kill to take effect on a machine under load.
const KILL: Duration = Duration::from_secs(1);
/// Clocks differ in rate by less than one part in this many.
const CLOCKS: u32 = 50;

/// The terms on which a task is the only writer of its storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OnlyWriter {
    /// Time for which its node must be down before another task may write.
    pub(crate) delay: Duration,
    /// True if the spec shows that other hosts may reach the storage: the leader then keeps the delay. Otherwise the
    /// storage is a volume that only its host knows, and the hosts keep the delay if the volume is shared.
    pub(crate) is_shared: bool,
}

impl OnlyWriter {
    /// The mounts are the task's; everything else is the service's, so that a change counts during an outage.
    pub(crate) fn of(view: &View, service: &Service, task: &Task) -> Option<Self> {
        let mut writer = Self::of_template(view, service, &task.spec, task.stop_after())?;
        let mut volumes = task.spec.claimed_volumes(task.slot).filter_map(|name| view.get::<VolumeClaim>(&name));
        writer.is_shared |= volumes.any(|volume| matches!(volume.spec.backing, Backing::Share { .. }));
        Some(writer)
    }

    pub(crate) fn of_template(
        view: &View,
        service: &Service,
        template: &TaskSpec,
        stop_after: Option<Duration>,
    ) -> Option<Self> {
        // The store has no service with an invalid label.
        let writer = match failover_delay(&service.spec.labels).ok().flatten() {
            Some(delay) => Self { delay, is_shared: true },
            None if starts_first(service) => return None,
            None => {
                let is_shared = own_storage(service, template).map(|storage| storage.is_shared).max()?;
                let setting = view.settings().duration(FAILOVER_DELAY);
                // After `stop-after` the task has certainly ended, so there is no reason to wait longer.
                Self { delay: stop_after.map_or(setting, |after| after.min(setting)), is_shared }
            }
        };
        (!writer.delay.is_zero()).then_some(writer)
    }
}

/// Whether the task's node is down while its host still answers. Nothing has stopped the task then, unless it has
/// `stop-after`. So it is not replaced, however long that lasts.
pub(crate) fn is_on_answering_host(view: &View, task: &Task) -> bool {
    let node = task.node_id.as_ref().and_then(|id| view.node(id));
    node.is_some_and(|node| node.status.host_answers) && task.may_be_running() && task.stop_after().is_none()
}

/// Time after its node was declared down within which a task with this `stop-after` has surely ended.
pub(crate) fn killed_within(stop_after: Duration) -> Duration {
    stop_after + stop_after / CLOCKS + KILL
}

/// The storage of a template that no other task of the service writes to. A global service has none that matters: its
/// tasks are never replaced on another host.
pub(crate) fn own_storage<'a>(service: &Service, template: &'a TaskSpec) -> impl Iterator<Item = Storage<'a>> {
    let at_once = match service.spec.mode {
        Mode::Replicated { replicas } => Some(replicas),
        Mode::ReplicatedJob { max_concurrent, total_completions } => Some(max_concurrent.min(total_completions)),
        Mode::Global | Mode::GlobalJob => None,
    };
    written_by(template).filter(move |storage| at_once.is_some_and(|tasks| tasks <= 1 || storage.is_per_slot))
}

/// Whether the service's new tasks start before the old ones stop.
pub(crate) fn starts_first(service: &Service) -> bool {
    let rolls_back = service.update_status.as_ref().is_some_and(|status| status.state == UpdateState::RollbackStarted);
    let config = if rolls_back { service.spec.rollback } else { service.spec.update };
    config.is_some_and(|config| config.order == UpdateOrder::StartFirst)
}

/// The tasks of a slot that should stop, or have stopped. They include those of a removed service with the same name,
/// which had the same storage if a stack was removed and deployed again.
pub(crate) fn predecessors<'a>(view: &'a View, service: &'a Service, key: &'a SlotKey) -> Vec<&'a Arc<Task>> {
    let removed = view.services_with_tasks().filter(|id| view.service(id).is_none());
    let namesakes = removed.flat_map(|id| view.tasks_of_slot(id, key)).filter(|t| t.service_name == service.spec.name);
    view.tasks_of_slot(&service.id, key).chain(namesakes).filter(|task| !task.is_wanted()).collect()
}
