//! The target of a move: copies a volume from its home into a staging folder, round by round. The keeper installs it.

use std::sync::Arc;
use std::time::Duration;

use skep_agent::spec::PullRequest;
use skep_cluster::message::CopyRequest;
use skep_engine::volume::VolumeStore;
use skep_mirror::{Progress, Receiver, RoundKind, RoundSummary};
use skep_model::NodeId;
use skep_model::volume::{ArrivalState, Duty, ImagePull, Marker, VolumeOrder};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::link::{self, Failure};
use super::orders::FreshOrders;
use super::pace;
use super::pipe::Pipe;
use crate::agent_loop::EngineExecutor;
use crate::member::Member;

/// Limit of live rounds at a time on one host, which bounds its memory. A last round never waits for a turn.
pub(super) const ROUNDS_AT_ONCE: usize = 4;
/// Pauses before new attempts after a broken connection. Together they outlast a restart of the home's daemon.
const RETRY_PAUSES: [Duration; 4] =
    [Duration::from_millis(250), Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(4)];
/// Time limit for pulling the images. After it the move goes on without them.
const PULL_DEADLINE: Duration = Duration::from_secs(600);
/// Each report of progress is a write to the swarm's log.
const PROGRESS_PERIOD: Duration = Duration::from_millis(500);

/// An attempt to copy a volume.
pub(super) struct Fetch {
    pub(super) member: Arc<Member>,
    pub(super) store: VolumeStore,
    pub(super) executor: Arc<EngineExecutor>,
    pub(super) turns: Arc<Semaphore>,
    pub(super) name: String,
    pub(super) marker: Marker,
    pub(super) from: NodeId,
    pub(super) images: Vec<ImagePull>,
    pub(super) report: Arc<dyn Fn(ArrivalState) + Send + Sync>,
    pub(super) cancel: CancellationToken,
}

fn is_last(order: Option<&VolumeOrder>) -> bool {
    order.is_some_and(|order| matches!(order.duty, Duty::Fetch { is_last: true, .. }))
}

/// Returns the state of a copy in the round that follows `rounds`.
pub(super) fn copying(rounds: &[Duration], progress: Progress) -> ArrivalState {
    ArrivalState::Copying {
        round: u32::try_from(rounds.len() + 1).unwrap_or(u32::MAX),
        done_bytes: progress.bytes_done,
        total_bytes: progress.bytes_total,
        expected_pause: rounds.last().copied(),
    }
}

async fn pull(executor: Arc<EngineExecutor>, images: Vec<ImagePull>) {
    for ImagePull { image, auth } in images {
        let request = PullRequest { image, auth };
        if let Err(error) = executor.pull_image(&request).await {
            tracing::warn!(image = request.image, error, "cannot pull an image ahead of a volume's move");
        }
    }
}

impl Fetch {
    /// Returns once the last round is on disk. The error is for the user.
    ///
    /// After `cancel` it returns as soon as nothing writes to the staging folder.
    pub(super) async fn run(mut self) -> Result<(), String> {
        let _ends_thread = self.cancel.clone().drop_guard();
        let pulls = timeout(PULL_DEADLINE, pull(self.executor.clone(), std::mem::take(&mut self.images)));
        let mut pulls = Some(AbortOnDropHandle::new(tokio::spawn(pulls)));
        let mut link = None;
        let mut rounds: Vec<Duration> = Vec::new();
        let mut failures = 0;
        let mut is_caught_up = false;
        loop {
            let turn = self.unless_last(self.turns.clone().acquire_owned()).await?.and_then(Result::ok);
            let kind = if turn.is_some() { RoundKind::Live } else { RoundKind::Last };
            let shown_after = (kind == RoundKind::Live && !is_caught_up).then(|| rounds.clone());
            let summary = match self.round(&mut link, kind, turn, shown_after).await {
                Ok(summary) if kind == RoundKind::Last => {
                    tracing::info!(volume = self.name, ?summary, "copied the last round of a volume");
                    return Ok(());
                }
                Ok(summary) => summary,
                Err(Failure::Final(text)) => return Err(text),
                Err(Failure::Broken(cause)) => {
                    self.pause_after_break(&cause, kind, failures).await?;
                    failures += 1;
                    // The leader must not stop the tasks for a copy that cannot reach their host.
                    if kind == RoundKind::Live && std::mem::take(&mut is_caught_up) {
                        (self.report)(copying(&rounds, Progress::default()));
                    }
                    continue;
                }
            };
            failures = 0;
            if !is_caught_up {
                tracing::info!(volume = self.name, ?summary, "copied a round of a volume");
                rounds.push(summary.duration);
                if pace::is_another_round_useful(&rounds) {
                    continue;
                }
            }
            let rest_ends = Instant::now() + pace::rest_after(summary.duration);
            if let Some(pulling) = &mut pulls {
                match self.unless_last(tokio::time::timeout_at(rest_ends, pulling)).await? {
                    Some(Ok(_)) => pulls = None,
                    Some(Err(_)) | None => continue,
                }
            }
            is_caught_up = true;
            (self.report)(ArrivalState::CaughtUp {
                total_bytes: summary.total_bytes,
                expected_pause: summary.duration,
            });
            self.unless_last(tokio::time::sleep_until(rest_ends)).await?;
        }
    }

    /// Waits for `work`. Returns `None` as soon as the last round is due.
    async fn unless_last<T>(&self, work: impl Future<Output = T>) -> Result<Option<T>, String> {
        let mut orders = FreshOrders(self.member.assignments());
        tokio::select! {
            biased;
            () = self.cancel.cancelled() => Err("the move has ended".to_owned()),
            () = orders.until(&self.name, is_last) => Ok(None),
            done = work => Ok(Some(done)),
        }
    }

    /// Waits before the next attempt, or gives up. While the tasks are stopped, there is one more attempt, at once: the
    /// connection may have broken while it was idle.
    async fn pause_after_break(&self, cause: &str, kind: RoundKind, earlier_failures: usize) -> Result<(), String> {
        let pauses: &[Duration] = if kind == RoundKind::Live { &RETRY_PAUSES } else { &[Duration::ZERO] };
        let pause = pauses.get(earlier_failures).ok_or_else(|| Failure::Broken(cause.to_owned()).into_text())?;
        self.unless_last(sleep(*pause)).await?;
        tracing::warn!(volume = self.name, node.id = %self.from, cause, "connecting to a volume's home again");
        Ok(())
    }

    /// Copies one round, over a new connection if `link` has none. With `shown_after`, its progress is reported as that
    /// of the round after those.
    async fn round(
        &self,
        link: &mut Option<Receiver<Pipe>>,
        kind: RoundKind,
        _turn: Option<OwnedSemaphorePermit>,
        shown_after: Option<Vec<Duration>>,
    ) -> Result<RoundSummary, Failure> {
        let mut receiver = match link.take() {
            Some(receiver) => receiver,
            None => self.connect().await?,
        };
        let report = self.report.clone();
        let copy = move || {
            let mut reported_at = std::time::Instant::now();
            let summary = receiver.round(kind, &mut |progress| {
                if let Some(rounds) = shown_after.as_ref().filter(|_| reported_at.elapsed() >= PROGRESS_PERIOD) {
                    reported_at = std::time::Instant::now();
                    report(copying(rounds, progress));
                }
            });
            summary.map(|summary| (receiver, summary))
        };
        let copied = skep_os::in_background("fetch-volume", copy).await;
        let (receiver, summary) = copied.ok_or_else(Failure::lost_thread)??;
        *link = Some(receiver);
        Ok(summary)
    }

    async fn connect(&self) -> Result<Receiver<Pipe>, Failure> {
        let request = CopyRequest { name: self.name.clone(), marker: self.marker.clone() };
        let (description, stream) = link::open(&self.member, &self.from, &request, &self.cancel).await?;
        let (store, name, marker) = (self.store.clone(), self.name.clone(), self.marker.clone());
        skep_os::blocking(move || {
            let staged = store.stage(&name, &marker, description.created_at, description.labels)?;
            Ok(Receiver::new(&staged, stream)?)
        })
        .await
    }
}
