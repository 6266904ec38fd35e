//! Manages the volumes that are moving to this host. It starts and cancels the copying, puts a finished copy in place,
//! and removes the staging folders that no move needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_agent::volumes::fetch::Fetch;
use skep_agent::volumes::must_fetch;
use skep_engine::volume::{VolumeError, VolumeStore};
use skep_model::data::volume::{Arrival, ArrivalState, HostVolumes, Marker, OrderKind, VolumeOrder};
use skep_model::error::sentence;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::fetch::{Fetcher, ROUNDS_AT_ONCE};
use super::orders::{FreshOrders, Orders, granted_marker};
use crate::agent_loop::EngineExecutor;
use crate::member::Member;

/// News from a fetch, which its volume's name and its marker identify.
pub(super) struct News {
    name: String,
    marker: Marker,
    event: Event,
}

enum Event {
    Progressed(ArrivalState),
    Ended(Result<(), String>),
}

struct Move {
    marker: Marker,
    state: ArrivalState,
    _cancels_fetch: DropGuard,
}

pub(super) struct Arrivals {
    member: Arc<Member>,
    store: VolumeStore,
    executor: Arc<EngineExecutor>,
    turns: Arc<Semaphore>,
    moves: BTreeMap<String, Move>,
    /// Fetches that have not ended, cancelled or not. They may write to their staging folders.
    running: BTreeSet<Marker>,
    fetches: JoinSet<()>,
    /// A fetch sends a few for each round, and two a second during it.
    news: mpsc::UnboundedReceiver<News>,
    news_sender: mpsc::UnboundedSender<News>,
}

/// Returns the marker of the copy that an order has this host make.
fn fetched_marker(order: &VolumeOrder) -> Option<Marker> {
    match order.kind {
        OrderKind::Fetch { epoch, .. } => Some(order.marker(epoch)),
        OrderKind::Keep { .. } | OrderKind::Standby { .. } | OrderKind::Release { .. } => None,
    }
}

impl Arrivals {
    pub(super) fn new(member: Arc<Member>, store: VolumeStore, executor: Arc<EngineExecutor>) -> Self {
        let (news_sender, news) = mpsc::unbounded_channel();
        Self {
            member,
            store,
            executor,
            turns: Arc::new(Semaphore::new(ROUNDS_AT_ONCE)),
            moves: BTreeMap::new(),
            running: BTreeSet::new(),
            fetches: JoinSet::new(),
            news,
            news_sender,
        }
    }

    /// Makes the fetches match the orders. A fetch that failed is not repeated: the leader begins another move.
    pub(super) fn follow(&mut self, orders: &Orders, disk: &HostVolumes) {
        while self.fetches.try_join_next().is_some() {}
        let due = orders.iter().filter(|(name, order)| must_fetch(name, order, disk));
        let due: BTreeMap<&String, &VolumeOrder> = due.collect();
        self.moves
            .retain(|name, known| due.get(name).copied().and_then(fetched_marker).as_ref() == Some(&known.marker));
        for (name, order) in due {
            if !self.moves.contains_key(name) {
                self.start(name, order);
            }
        }
    }

    fn start(&mut self, name: &str, order: &VolumeOrder) {
        let OrderKind::Fetch { from, epoch, images, .. } = &order.kind else { return };
        let marker = order.marker(*epoch);
        // An order that went and came back waits until its first fetch has left the folder.
        if !self.running.insert(marker.clone()) {
            return;
        }
        tracing::info!(volume = name, node.id = %from, epoch, "copying a volume from its home");
        let send = {
            let (sender, name, marker) = (self.news_sender.clone(), name.to_owned(), marker.clone());
            move |event| _ = sender.send(News { name: name.clone(), marker: marker.clone(), event })
        };
        let (cancel, send_progress) = (CancellationToken::new(), send.clone());
        let fetch = Fetch::new(skep_os::clock::since_boot());
        let state = fetch.state();
        let fetcher = Fetcher {
            member: self.member.clone(),
            store: self.store.clone(),
            executor: self.executor.clone(),
            turns: self.turns.clone(),
            name: name.to_owned(),
            marker: marker.clone(),
            from: from.clone(),
            onto_device: None,
            images: images.clone(),
            report: Box::new(move |state| send_progress(Event::Progressed(state))),
            cancel: cancel.clone(),
        };
        self.fetches.spawn(async move {
            let outcome = fetcher.run(fetch).await;
            send(Event::Ended(outcome));
        });
        self.moves.insert(name.to_owned(), Move { marker, state, _cancels_fetch: cancel.drop_guard() });
    }

    pub(super) async fn news(&mut self) -> Option<News> {
        self.news.recv().await
    }

    /// Returns true if the fetch has ended, so that the disk must be read again.
    ///
    /// The copy is installed here, between the keeper's steps, so that it cannot replace the result of a newer order.
    pub(super) async fn take(&mut self, News { name, marker, event }: News) -> bool {
        let known = self.moves.get_mut(&name).filter(|known| known.marker == marker);
        let outcome = match event {
            Event::Progressed(state) => {
                if let Some(known) = known {
                    known.state = state;
                }
                return false;
            }
            Event::Ended(outcome) => outcome,
        };
        self.running.remove(&marker);
        let order = FreshOrders(self.member.assignments()).of(&name);
        let is_ordered = order.as_ref().and_then(fetched_marker).as_ref() == Some(&marker);
        let Some(known) = known.filter(|_| is_ordered) else {
            self.moves.retain(|_, known| known.marker != marker);
            return true;
        };
        let (store, own_name) = (self.store.clone(), name.clone());
        let install =
            move || outcome.and_then(|()| store.install(&own_name, &marker).map_err(|error| sentence(&error)));
        match skep_os::blocking(install).await {
            Ok(()) => tracing::info!(volume = name, "a volume has arrived"),
            Err(error) => {
                tracing::warn!(volume = name, error, "cannot copy a volume from its home");
                known.state = ArrivalState::Failed(error);
            }
        }
        true
    }

    /// Removes the staging folders that no fetch uses. Call [`Self::follow`] with fresh orders first.
    pub(super) async fn remove_unused(&self) -> Result<(), VolumeError> {
        let orders = FreshOrders(self.member.assignments());
        let mut used: BTreeSet<String> = self.running.iter().map(Marker::key).collect();
        let store = self.store.clone();
        let remove = move || {
            let staged = store.staged()?;
            // A conversion stages its folder beside the keeper, so the orders are read after the folders.
            used.extend(
                orders.all().iter().flat_map(Orders::values).filter_map(granted_marker).map(|marker| marker.key()),
            );
            staged.iter().filter(|key| !used.contains(*key)).try_for_each(|key| store.discard_staged(key))
        };
        skep_os::blocking(remove).await
    }

    pub(super) fn states(&self) -> BTreeMap<String, Arrival> {
        let arrival = |known: &Move| Arrival { epoch: known.marker.epoch, state: known.state.clone() };
        self.moves.iter().map(|(name, known)| (name.clone(), arrival(known))).collect()
    }
}
