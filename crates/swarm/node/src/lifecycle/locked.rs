//! The state of a manager whose daemon has started with autolock on, and that waits for `docker swarm unlock`.
//!
//! The manager takes no part in the swarm. Its host keeps running the tasks that were last assigned to the host.

use std::sync::Arc;
use std::time::Duration;

use skep_cluster::ca::parse_unlock_key;
use skep_cluster::{NodeError, Result};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{Inner, Membership};
use crate::agent_loop::{Assignments, Executor, SharedReports, WorkerLoop, run_plane, saved_assignments};
use crate::config::NodeConfig;
use crate::state::StateFiles;

pub(super) struct Locked {
    /// Keeps the channel open. No new assignments come while the manager is locked.
    _assignments: watch::Sender<Option<Assignments>>,
    /// Keeps the channel open. No leader answers while the manager is locked.
    _answered: watch::Sender<Option<Duration>>,
    cancel: CancellationToken,
    tasks: TaskTracker,
}

impl Locked {
    pub(super) fn start(config: &NodeConfig, executor: Arc<dyn Executor>) -> Arc<Self> {
        let state_files = StateFiles::new(&config.swarm_dir());
        let (cancel, tasks) = (CancellationToken::new(), TaskTracker::new());
        let (assignments, _) = watch::channel(saved_assignments(&state_files, &*executor));
        let (answered, _) = watch::channel(None);
        if let Ok(Some(state)) = state_files.load() {
            let names = (state.node_id.clone(), config.hostname.clone());
            let reports = Arc::new(SharedReports::default());
            let told = (assignments.subscribe(), answered.subscribe());
            tasks.spawn(WorkerLoop::run(executor.clone(), reports, names, told.0, told.1, cancel.clone()));
            // Not reported to anybody, because there is no session.
            let in_force = watch::Sender::new(None);
            tasks.spawn(run_plane(
                state.node_id,
                executor,
                state_files,
                assignments.subscribe(),
                in_force,
                cancel.clone(),
            ));
        }
        tasks.close();
        Arc::new(Self { _assignments: assignments, _answered: answered, cancel, tasks })
    }

    /// Stops the loops; containers keep running.
    pub(super) async fn stop(&self) {
        self.cancel.cancel();
        let _ = tokio::time::timeout(Duration::from_secs(5), self.tasks.wait()).await;
    }
}

impl Inner {
    pub(crate) async fn unlock(self: &Arc<Self>, key: &str) -> Result<()> {
        let _guard = self.transition.lock().await;
        let locked = match self.get() {
            Membership::Locked(locked) => locked,
            Membership::Inside(member) if member.manager().is_some() => return Err(NodeError::NotLocked),
            Membership::Inside(_) => return Err(NodeError::NotManager),
            Membership::Outside | Membership::Joining | Membership::Broken(_) => return Err(NodeError::NoSwarm),
        };
        self.certificates.unlock(&parse_unlock_key(key)?)?;
        locked.stop().await;
        self.take_up().await;
        self.settle_restore().await;
        match self.get() {
            Membership::Broken(error) => {
                Err(NodeError::Internal(format!("swarm component could not be started: {error}")))
            }
            Membership::Outside | Membership::Joining | Membership::Inside(_) | Membership::Locked(_) => Ok(()),
        }
    }
}
