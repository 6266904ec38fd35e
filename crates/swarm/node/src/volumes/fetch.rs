//! Receives a volume that is moving to this host: copies its files into a staging folder, in the steps that
//! `agent::volumes::fetch` decides. The `keeper` module then puts the copy in place.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_agent::spec::PullRequest;
use skep_agent::volumes::fetch::{Event, Fetch, Step, Summary, is_last_due};
use skep_agent::volumes::round::{Failure, Round};
use skep_cluster::message::CopyRequest;
use skep_engine::volume::VolumeStore;
use skep_mirror::{Progress, Receiver};
use skep_model::NodeId;
use skep_model::data::volume::replication::labels::SIZE_LABEL;
use skep_model::data::volume::{ArrivalState, ImagePull, Marker};
use skep_os::clock::since_boot;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::link::{self, copy_failed, kind_of, lost_thread, store_failed};
use super::orders::FreshOrders;
use super::pipe::Pipe;
use super::serve;
use crate::agent_loop::EngineExecutor;
use crate::member::Member;

/// Limit of live rounds at a time on one host, which bounds its memory. A last round never waits for a turn.
pub(super) const ROUNDS_AT_ONCE: usize = 4;
/// Each report of progress is a write to the swarm's log.
const PROGRESS_PERIOD: Duration = Duration::from_millis(500);

/// Takes the steps of a [`Fetch`].
pub(super) struct Fetcher {
    pub(super) member: Arc<Member>,
    pub(super) store: VolumeStore,
    pub(super) executor: Arc<EngineExecutor>,
    pub(super) turns: Arc<Semaphore>,
    pub(super) name: String,
    pub(super) marker: Marker,
    /// In a conversion it is this node.
    pub(super) from: NodeId,
    /// The folder that a conversion fills, in place of a staging folder.
    pub(super) onto_device: Option<PathBuf>,
    pub(super) images: Vec<ImagePull>,
    pub(super) report: Box<dyn Fn(ArrivalState) + Send + Sync>,
    pub(super) cancel: CancellationToken,
}

async fn pull(executor: Arc<EngineExecutor>, images: Vec<ImagePull>) {
    for ImagePull { image, auth } in images {
        let request = PullRequest { image, auth };
        if let Err(error) = executor.pull_image(&request).await {
            tracing::warn!(image = request.image, error, "cannot pull an image ahead of a volume's move");
        }
    }
}

impl Fetcher {
    /// Returns once the last round is on disk. The error is for the user.
    ///
    /// After `cancel` it returns as soon as nothing writes to the staging folder.
    pub(super) async fn run(mut self, mut fetch: Fetch) -> Result<(), String> {
        let _ends_thread = self.cancel.clone().drop_guard();
        let orders = FreshOrders(self.member.assignments());
        let mut pulls = JoinSet::new();
        pulls.spawn(pull(self.executor.clone(), std::mem::take(&mut self.images)));
        let mut link = None;
        let mut turn = None;
        while !self.cancel.is_cancelled() {
            if pulls.try_join_next().is_some() {
                fetch.note(Event::ImagesPulled, since_boot());
            }
            let step = fetch.next_step(is_last_due(orders.of(&self.name).as_ref()), since_boot());
            (self.report)(fetch.state());
            let event = match step {
                Step::AwaitTurn => {
                    turn = self.unless_order_changes(self.turns.acquire()).await;
                    turn.is_some().then_some(Event::GotTurn)
                }
                Step::Copy(round) => {
                    let _turn = turn.take();
                    let copied = self.copy(round, &mut link, &mut fetch).await;
                    if let Err(Failure::Broken(cause)) = &copied
                        && !self.cancel.is_cancelled()
                    {
                        tracing::warn!(volume = self.name, node.id = %self.from, cause, "cannot reach a volume's home");
                    }
                    Some(copied.map_or_else(Event::Failed, Event::Copied))
                }
                Step::RestUntil(until) => tokio::select! {
                    Some(_) = pulls.join_next() => Some(Event::ImagesPulled),
                    _ = self.unless_order_changes(sleep(until.saturating_sub(since_boot()))) => None,
                },
                Step::Install => return Ok(()),
                Step::GiveUp(reason) => return Err(reason),
            };
            if let Some(event) = event {
                fetch.note(event, since_boot());
            }
        }
        Err("the move has ended".to_owned())
    }

    /// Waits for `work`. Returns `None` as soon as the last round is due or the move has ended.
    async fn unless_order_changes<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut orders = FreshOrders(self.member.assignments());
        tokio::select! {
            biased;
            () = self.cancel.cancelled() => None,
            () = orders.until(&self.name, is_last_due) => None,
            done = work => Some(done),
        }
    }

    /// Copies one round, over a new connection if `link` has none, and reports its progress.
    async fn copy(
        &self,
        round: Round,
        link: &mut Option<Receiver<Pipe>>,
        fetch: &mut Fetch,
    ) -> Result<Summary, Failure> {
        let mut receiver = match link.take() {
            Some(receiver) => receiver,
            None => self.connect().await?,
        };
        let (sender, mut progress) = watch::channel(Progress::default());
        let copy = move || {
            let mut sent_at = Instant::now();
            let summary = receiver.round(kind_of(round), &mut |progress| {
                if sent_at.elapsed() >= PROGRESS_PERIOD {
                    sent_at = Instant::now();
                    sender.send_replace(progress);
                }
            });
            summary.map(|summary| (receiver, summary))
        };
        let report_progress = async {
            while progress.changed().await.is_ok() {
                let Progress { bytes_done: done_bytes, bytes_total: total_bytes, .. } = *progress.borrow();
                fetch.note(Event::Progressed { done_bytes, total_bytes }, since_boot());
                (self.report)(fetch.state());
            }
        };
        let (copied, ()) = tokio::join!(skep_os::in_background("fetch-volume", copy), report_progress);
        let (receiver, summary) = copied.ok_or_else(lost_thread)?.map_err(|error| match error {
            skep_mirror::Error::NoRoom { .. } | skep_mirror::Error::NoInodes { .. } if self.onto_device.is_some() => {
                Failure::Final(format!("{error}; raise the label {SIZE_LABEL}"))
            }
            _ => copy_failed(error),
        })?;
        *link = Some(receiver);
        match (round, fetch.state()) {
            (Round::Last, _) => tracing::info!(volume = self.name, ?summary, "copied the last round of a volume"),
            (Round::Live, ArrivalState::CaughtUp { .. }) => {}
            (Round::Live, _) => tracing::info!(volume = self.name, ?summary, "copied a round of a volume"),
        }
        Ok(Summary { took: summary.duration, total_bytes: summary.total_bytes })
    }

    async fn connect(&self) -> Result<Receiver<Pipe>, Failure> {
        let request = CopyRequest { name: self.name.clone(), marker: self.marker.clone() };
        let (description, stream) = if self.from == self.member.node_id() {
            serve::open_here(&self.member, &self.executor.engine, request, &self.cancel)
                .await
                .map_err(Failure::Final)?
        } else {
            link::open(&self.member, &self.from, &request, &self.cancel).await?
        };
        if let Some(files) = self.onto_device.clone() {
            return skep_os::blocking(move || Receiver::new(&files, stream)).await.map_err(copy_failed);
        }
        let (store, name, marker) = (self.store.clone(), self.name.clone(), self.marker.clone());
        skep_os::blocking(move || {
            let staged =
                store.stage(&name, &marker, description.created_at, description.labels).map_err(store_failed)?;
            Receiver::new(&staged, stream).map_err(copy_failed)
        })
        .await
    }
}
