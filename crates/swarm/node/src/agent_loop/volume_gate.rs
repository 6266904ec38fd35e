//! Makes two checks of a task's volumes before the task's container starts.
//!
//! First, this host's copy of each volume must be the volume's current data. Second, a container that writes to a
//! volume must not start while the leader has *sealed* the volume against writes. The leader does so, for example,
//! while the last changes of a moving volume are copied to another node.
//!
//! Both checks read the leader's newest assignments directly, as received or as saved on disk. So the checks do not
//! depend on another loop having processed these assignments.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skep_agent::volumes::may_use;
use skep_model::TaskId;
use skep_model::data::volume::{OrderKind, VolumeOrder};
use skep_model::worker::assignment::AssignmentSet;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::executor::Executor;
use super::session::Assignments;

/// A task waits this long for its replicated volumes, as after a boot.
const MOUNT_AWAITED: Duration = Duration::from_mins(1);
const MOUNT_PERIOD: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(super) struct VolumeGate {
    executor: Arc<dyn Executor>,
    assignments: watch::Receiver<Option<Assignments>>,
}

impl VolumeGate {
    /// The engine follows the seals of these assignments until `cancel`.
    pub(super) fn new(
        executor: Arc<dyn Executor>,
        assignments: watch::Receiver<Option<Assignments>>,
        cancel: CancellationToken,
    ) -> Self {
        let newest = assignments.clone();
        executor.use_seals(Arc::new(move |name| {
            let is_sealed = |newest: &Assignments| newest.set.volumes.get(name).is_some_and(VolumeOrder::is_sealed);
            !cancel.is_cancelled() && newest.borrow().as_ref().is_some_and(is_sealed)
        }));
        Self { executor, assignments }
    }

    /// Checks that a task may be created or started now. The error is for the user.
    ///
    /// `homed` has its volumes as the worker knows them, because newer assignments may lack the task.
    pub(super) async fn check(&self, task_id: &TaskId, homed: &BTreeSet<String>) -> Result<(), String> {
        let mut names = self.newest(|set| set.homed.get(task_id).cloned()).unwrap_or_default();
        names.extend(homed.iter().cloned());
        for name in &names {
            let found = self.executor.volume_marker(name).await;
            let order = self.newest(|set| set.volumes.get(name).cloned());
            may_use(name, order.as_ref(), found.as_ref()).inspect_err(|_| self.executor.recheck_volumes())?;
        }
        Ok(())
    }

    /// Waits for a limited time while a replicated volume of a wanted task has its home here, and is not ready.
    pub(super) async fn await_mounts(&self, task_id: &TaskId, homed: &BTreeSet<String>) {
        let deadline = tokio::time::Instant::now() + MOUNT_AWAITED;
        for name in homed {
            while self.is_being_mounted(task_id, name).await && tokio::time::Instant::now() < deadline {
                tokio::time::sleep(MOUNT_PERIOD).await;
            }
        }
    }

    async fn is_being_mounted(&self, task_id: &TaskId, name: &str) -> bool {
        let order = self.newest(|set| {
            let order = set.volumes.get(name)?;
            let is_replicated_here = order.replication.copy.is_some() && matches!(order.kind, OrderKind::Keep { .. });
            (is_replicated_here && set.tasks.get(task_id)?.is_wanted()).then(|| order.clone())
        });
        order.is_some() && may_use(name, order.as_ref(), self.executor.volume_marker(name).await.as_ref()).is_err()
    }

    fn newest<T>(&self, read: impl FnOnce(&AssignmentSet) -> Option<T>) -> Option<T> {
        read(&self.assignments.borrow().as_ref()?.set)
    }
}
