//! The state that all requests to the Kubernetes API share. It exists only while the API's port is open.

use std::sync::Arc;
use std::time::Duration;

use skep_kube::changes::{ChangeLog, expired};
use skep_kubeapi::Status;
use skep_node::Node;
use skep_os::clock::monotonic;

use skep_store::{Event, Recorder, View};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::answer::{Result, status_of};

use crate::quota::Quota;
use crate::state::ServerState;

/// Limit of lists and changes that are computed at once, because each holds all its objects in memory.
const PARALLEL_COMPUTATIONS: usize = 4;
/// Time that this manager gets to reach an index that the leader or another manager has.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Face {
    pub(super) state: ServerState,
    pub(super) quota: Quota,
    pub(super) changes: Arc<ChangeLog>,
    /// Held from a decision to its write. Admission control refuses a write that another has overtaken.
    pub(super) turn_to_write: tokio::sync::Mutex<()>,
    /// Ends all connections and streams.
    pub(super) closed: CancellationToken,
    computations: Arc<Semaphore>,
}

impl Recorder for Face {
    fn record(&self, view: &View, events: Option<Arc<[Event]>>) {
        self.changes.record(view, events, monotonic());
    }
}

impl Face {
    pub(super) fn new(state: ServerState, quota: Quota) -> Self {
        Self {
            state,
            quota,
            changes: Arc::default(),
            turn_to_write: tokio::sync::Mutex::default(),
            closed: CancellationToken::new(),
            computations: Arc::new(Semaphore::new(PARALLEL_COMPUTATIONS)),
        }
    }

    pub(super) fn node(&self) -> &Node {
        self.state.node()
    }

    pub(super) fn view(&self) -> Result<View> {
        self.node().view().map_err(status_of)
    }

    /// Keeps the log of changes fed and short. Returns false if it cannot go on, as after a backup was restored.
    pub(super) fn follow_changes(self: &Arc<Self>) -> bool {
        let recorder: Arc<dyn Recorder> = self.clone();
        self.changes.trim(monotonic());
        self.node().record_views(&recorder).is_ok() && !self.changes.is_rewound()
    }

    /// Returns the newest View once it has this index of the log.
    pub(super) async fn view_from(&self, index: u64) -> Result<View> {
        self.view_within(index, CATCH_UP_TIMEOUT).await
    }

    pub(super) async fn view_within(&self, index: u64, patience: Duration) -> Result<View> {
        let mut changes = self.node().changes();
        let deadline = tokio::time::Instant::now() + patience;
        loop {
            let view = self.view()?;
            if view.index() >= index {
                return Ok(view);
            }
            if !matches!(tokio::time::timeout_at(deadline, changes.changed()).await, Ok(Ok(()))) {
                return Err(expired(index));
            }
        }
    }

    pub(super) async fn view_at(&self, index: u64) -> Result<View> {
        let newest = self.view_from(index).await?;
        if newest.index() == index { Ok(newest) } else { self.changes.view_at(index) }
    }

    /// Like [`off_thread`], but waits while too much else is computed.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let place = self.computations.clone().acquire_owned().await;
        off_thread(move || {
            let _place = place;
            work()
        })
        .await
    }
}

/// Runs pure work on a thread that may block. A panic in it fails only its request.
pub(super) async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    // Boxed, so that tokio's task is compiled once for each result and not for each closure.
    let work: Box<dyn FnOnce() -> Result<T> + Send> = Box::new(work);
    tokio::task::spawn_blocking(work).await.map_err(interrupted)?
}

pub(super) fn interrupted(error: tokio::task::JoinError) -> Status {
    tracing::error!(%error, "a handler of the Kubernetes API did not finish");
    Status::internal("the request's handler failed, see the daemon's log")
}
