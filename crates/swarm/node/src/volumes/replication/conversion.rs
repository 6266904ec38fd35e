//! Converts a volume to a replicated block device, or back to a folder, by copying its files. It works like a volume
//! move whose source and target are both this host.

use std::sync::Arc;

use skep_agent::volumes::fetch::Fetch;
use skep_model::data::volume::replication::CopyRole;
use skep_model::data::volume::{Arrival, ArrivalState, Marker, VolumeOrder};
use skep_model::error::sentence;
use skep_os::clock::{now, since_boot};
use skep_os::{blocking, in_background};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::copy::LocalCopy;
use crate::agent_loop::EngineExecutor;
use crate::member::Member;
use crate::volumes::fetch::Fetcher;
use crate::volumes::orders::{FreshOrders, granted_marker};

const LOST_THREAD: &str = "the conversion has ended early; see the daemon's log";

/// The parts of the host that all conversions share.
#[derive(Clone)]
pub(super) struct Converter {
    pub(super) member: Arc<Member>,
    pub(super) executor: Arc<EngineExecutor>,
    pub(super) turns: Arc<Semaphore>,
}

struct Ordered {
    marker: Marker,
    fills: bool,
    state: watch::Sender<ArrivalState>,
    progress: watch::Receiver<ArrivalState>,
    is_done: bool,
    _cancels: DropGuard,
}

/// The conversion of one copy. One that has failed is not repeated: the leader orders another.
#[derive(Default)]
pub(super) struct Conversion {
    ordered: Option<Ordered>,
    /// The next task waits for one that was cancelled, since both may write to one folder.
    task: JoinSet<Result<(), String>>,
}

impl Conversion {
    /// `order` is present while the files are to be copied.
    pub(super) fn follow(
        &mut self,
        converter: &Converter,
        copy: &Arc<LocalCopy>,
        name: &str,
        order: Option<&VolumeOrder>,
    ) {
        let marker = order.and_then(granted_marker);
        self.ordered.take_if(|ordered| Some(&ordered.marker) != marker.as_ref());
        let (Some(order), Some(marker)) = (order, marker) else { return };
        if self.ordered.is_some() || !self.task.is_empty() {
            return;
        }
        let fills = order.replication.copy.as_ref().is_some_and(|copy| copy.role == CopyRole::Filling);
        let (fetch, cancel) = (Fetch::new(since_boot()), CancellationToken::new());
        let (state, progress) = watch::channel(fetch.state());
        let reported = state.clone();
        let fetcher = Fetcher {
            member: converter.member.clone(),
            store: converter.executor.engine.volumes().clone(),
            executor: converter.executor.clone(),
            turns: converter.turns.clone(),
            name: name.to_owned(),
            marker: marker.clone(),
            from: converter.member.node_id(),
            onto_device: None,
            images: Vec::new(),
            report: Box::new(move |state| _ = reported.send_replace(state)),
            cancel: cancel.clone(),
        };
        if fills {
            self.task.spawn(fill(fetcher, fetch, copy.clone()));
        } else {
            self.task.spawn(empty(fetcher, fetch));
        }
        self.ordered = Some(Ordered { marker, fills, state, progress, is_done: false, _cancels: cancel.drop_guard() });
    }

    /// Returns when it has made progress, or has ended.
    pub(super) async fn changed(&mut self) {
        let ended = tokio::select! {
            Some(ended) = self.task.join_next() => ended.unwrap_or_else(|_| Err(LOST_THREAD.to_owned())),
            Some(()) = async { self.ordered.as_mut()?.progress.changed().await.ok() } => return,
            else => std::future::pending().await,
        };
        let Some(ordered) = &mut self.ordered else { return };
        match ended {
            Ok(()) => ordered.is_done = true,
            Err(error) => {
                tracing::warn!(copy = ordered.marker.key(), error, "cannot convert a volume");
                ordered.state.send_replace(ArrivalState::Failed(error));
            }
        }
    }

    /// Whether the device has all files on its disk, under the order that was last followed.
    pub(super) fn has_filled(&self) -> bool {
        self.ordered.as_ref().is_some_and(|ordered| ordered.fills && ordered.is_done)
    }

    pub(super) fn arrival(&self) -> Option<Arrival> {
        self.ordered
            .as_ref()
            .map(|ordered| Arrival { epoch: ordered.marker.epoch, state: ordered.state.borrow().clone() })
    }
}

async fn fill(fetcher: Fetcher, fetch: Fetch, copy: Arc<LocalCopy>) -> Result<(), String> {
    let files = copy.files().await?;
    Box::pin(Fetcher { onto_device: Some(files.clone()), ..fetcher }.run(fetch)).await?;
    let synced = in_background("sync-volume", move || skep_os::sync::file_system(&files)).await.ok_or(LOST_THREAD)?;
    synced.map_err(|error| format!("cannot sync the new copy: {error}"))
}

async fn empty(fetcher: Fetcher, fetch: Fetch) -> Result<(), String> {
    let (store, name, marker) = (fetcher.store.clone(), fetcher.name.clone(), fetcher.marker.clone());
    let orders = FreshOrders(fetcher.member.assignments());
    let surveyed = store.clone();
    let disk = blocking(move || surveyed.survey(&[].into())).await.map_err(|error| sentence(&error))?;
    // An earlier daemon may have finished it.
    if disk.set_aside.contains_key(&marker.key()) {
        return Ok(());
    }
    Box::pin(fetcher.run(fetch)).await?;
    if orders.of(&name).as_ref().and_then(granted_marker).as_ref() != Some(&marker) {
        return Err("the leader has ended the conversion".to_owned());
    }
    let set_aside =
        move || store.keep_aside(&store.staged_folder(&marker)?, &name, &marker, store.inspect(&name)?.labels, now());
    blocking(set_aside).await.map_err(|error| sentence(&error))
}
