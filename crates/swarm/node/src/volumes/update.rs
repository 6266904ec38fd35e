//! Updates the standbys of one group again and again: live rounds, last rounds within one freeze, one commit.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use skep_agent::volumes::standby::{Attempt, Group, rest_after};
use skep_cluster::message::{CopyRequest, UpdateAnswer, UpdateRequest};
use skep_cluster::transport::Connection;
use skep_engine::volume::VolumeStore;
use skep_mirror::Progress;
use skep_model::volume::Duty;
use skep_os::{blocking, in_background, locked};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::line::{self, Incoming, Outgoing, SILENCE};
use super::link::{self, Failure};
use super::orders::FreshOrders;
use super::pipe::Pipe;
use super::replicas::{Replicas, recover};
use crate::member::Member;

/// Each report of progress is a write to the swarm's log.
const PROGRESS_PERIOD: Duration = Duration::from_secs(1);

/// Limits of updates at a time on one host. First copies have their own, so that they hold up no other standby.
pub(super) struct Limits {
    first_copies: Semaphore,
    updates: Semaphore,
}

impl Default for Limits {
    fn default() -> Self {
        Self { first_copies: Semaphore::new(2), updates: Semaphore::new(8) }
    }
}

pub(super) enum Event {
    /// Progress of the volumes that were never whole, by name.
    Progressed(BTreeMap<String, Progress>),
    Succeeded,
    /// The text is for the user.
    Failed(String),
}

pub(super) type Report = Arc<dyn Fn(Event) + Send + Sync>;

pub(super) struct Updater {
    pub(super) member: Arc<Member>,
    pub(super) store: VolumeStore,
    pub(super) limits: Arc<Limits>,
    pub(super) group: Group,
    pub(super) report: Report,
    pub(super) cancel: CancellationToken,
}

/// The connections to the home. They outlast an update, because a new one has to compare all files by their hashes.
struct Links {
    connection: Connection,
    replicas: Replicas<Pipe>,
    /// Ends the streams of `replicas`.
    stop: CancellationToken,
}

/// Runs `work` on a thread. After an error the replicas are closed.
async fn work_on(
    mut replicas: Replicas<Pipe>,
    work: impl FnOnce(&mut Replicas<Pipe>) -> Result<(), Failure> + Send + 'static,
) -> Result<Replicas<Pipe>, Failure> {
    let worked = in_background("update-standby", move || work(&mut replicas).map(|()| replicas)).await;
    worked.ok_or_else(Failure::lost_thread)?
}

/// Returns the failure that an answer other than the expected one stands for.
fn failure_of(answer: Result<UpdateAnswer, Failure>) -> Failure {
    match answer {
        Err(failure) => failure,
        Ok(UpdateAnswer::Failed(text)) => Failure::Final(text),
        Ok(UpdateAnswer::Frozen | UpdateAnswer::Thawed { .. } | UpdateAnswer::Abandoned) => {
            Failure::Broken("it gave the update up".to_owned())
        }
    }
}

impl Updater {
    /// Returns after `cancel`, as soon as nothing writes to the standbys.
    pub(super) async fn run(self) {
        let mut links = None;
        let mut failures = 0_u32;
        let mut last_problem = None;
        loop {
            let began = Instant::now();
            let mut pause = Duration::ZERO;
            let mut outcome = self.update(links.take(), &mut pause).await;
            if outcome.is_err() {
                outcome = self.undo().await.and(outcome);
            }
            if self.cancel.is_cancelled() {
                return;
            }
            match outcome {
                Ok(kept) => {
                    links = Some(kept);
                    failures = 0;
                    last_problem = None;
                    (self.report)(Event::Succeeded);
                }
                Err(failure) => {
                    let problem = failure.into_text();
                    if last_problem.as_ref() != Some(&problem) {
                        let volumes = self.group.volumes.keys();
                        tracing::warn!(?volumes, error = problem, "cannot update a standby");
                    }
                    failures = failures.saturating_add(1);
                    last_problem = Some(problem.clone());
                    (self.report)(Event::Failed(problem));
                }
            }
            let rest = rest_after(Attempt { took: began.elapsed(), pause, failures }, self.group.every);
            if self.cancel.run_until_cancelled(tokio::time::sleep(rest)).await.is_none() {
                return;
            }
        }
    }

    /// Sets `pause` to the length of the freeze, also after a failure.
    async fn update(&self, kept: Option<Links>, pause: &mut Duration) -> Result<Links, Failure> {
        let limit = if self.prepare().await? { &self.limits.updates } else { &self.limits.first_copies };
        let _turn = self.cancel.run_until_cancelled(limit.acquire()).await;
        if let Some(links) = kept {
            match self.update_over(links, pause).await {
                // The connections may have broken while they were idle, as when the home's daemon was restarted.
                Err(Failure::Broken(_)) if pause.is_zero() => {}
                outcome => return outcome,
            }
        }
        let links = self.connect().await?;
        self.update_over(links, pause).await
    }

    /// Creates the standbys that are missing. Returns true if all are whole.
    async fn prepare(&self) -> Result<bool, Failure> {
        let orders = FreshOrders(self.member.assignments());
        let (store, volumes) = (self.store.clone(), self.group.volumes.clone());
        blocking(move || {
            let mut are_whole = true;
            for (name, marker) in &volumes {
                let Some(Duty::Standby { labels, .. }) = orders.of(name).map(|order| order.duty) else {
                    return Err(Failure::Final(format!("the standby of the volume {name} has ended")));
                };
                store.prepare_standby(name, marker, labels)?;
                are_whole &= store.standby_folder(name)?.committed > 0;
            }
            Ok(are_whole)
        })
        .await
    }

    async fn connect(&self) -> Result<Links, Failure> {
        let connection = link::connection(&self.member, &self.group.home)?;
        let stop = self.cancel.child_token();
        let mut opened = Vec::new();
        for (name, marker) in &self.group.volumes {
            let request = CopyRequest { name: name.clone(), marker: marker.clone() };
            opened.push((name.clone(), link::open(&self.member, &self.group.home, &request, &stop).await?));
        }
        let (store, own_stop) = (self.store.clone(), stop.clone());
        let open = move || {
            let mut streams = Vec::new();
            for (name, (description, stream)) in opened {
                store.describe_standby(&name, description.created_at, description.labels)?;
                streams.push((name, stream));
            }
            Replicas::open(store, streams, own_stop)
        };
        let replicas = in_background("update-standby", open).await.ok_or_else(Failure::lost_thread)??;
        Ok(Links { connection, replicas, stop })
    }

    async fn update_over(&self, links: Links, pause: &mut Duration) -> Result<Links, Failure> {
        let Links { connection, replicas, stop } = links;
        let (outgoing, requests) = line::outgoing();
        outgoing.send(&UpdateRequest::Begin(self.group.volumes.clone()));
        let answers = link::opened(&self.cancel, Box::pin(connection.volumes().update(requests))).await?;
        let mut incoming = Incoming(answers.into_inner().boxed());
        let replicas = self.catch_up(replicas, &mut incoming, &stop).await?;

        // The freeze begins after this, so the copy is never older than it says.
        let moment = skep_os::clock::now();
        outgoing.send(&UpdateRequest::Freeze);
        match self.answer(&mut incoming).await {
            Ok(UpdateAnswer::Frozen) => {}
            other => return Err(failure_of(other)),
        }
        let frozen_at = Instant::now();
        let finished = self.finish(replicas, &mut incoming, &outgoing, &stop).await;
        *pause = finished.as_ref().map_or_else(|_| frozen_at.elapsed(), |(_, frozen_for)| *frozen_for);
        let (replicas, frozen_for) = finished?;

        let replicas = work_on(replicas, move |replicas| replicas.commit(moment, frozen_for)).await?;
        tracing::debug!(volumes = ?self.group.volumes.keys(), pause = ?frozen_for, "updated a standby");
        Ok(Links { connection, replicas, stop })
    }

    async fn answer(&self, incoming: &mut Incoming) -> Result<UpdateAnswer, Failure> {
        let answer = self.cancel.run_until_cancelled(incoming.receive(SILENCE)).await;
        Ok(answer.unwrap_or(Ok(UpdateAnswer::Abandoned))?)
    }

    /// Copies the live rounds, for as long as the home sends heartbeats.
    async fn catch_up(
        &self,
        replicas: Replicas<Pipe>,
        incoming: &mut Incoming,
        stop: &CancellationToken,
    ) -> Result<Replicas<Pipe>, Failure> {
        let report = self.report.clone();
        let shown = Mutex::new((Instant::now(), BTreeMap::new()));
        let show = move |name: &str, progress: Progress| {
            let (shown_at, volumes) = &mut *locked(&shown);
            volumes.insert(name.to_owned(), progress);
            if shown_at.elapsed() >= PROGRESS_PERIOD {
                *shown_at = Instant::now();
                report(Event::Progressed(volumes.clone()));
            }
        };
        let mut copying = std::pin::pin!(work_on(replicas, move |replicas| replicas.catch_up(&show)));
        tokio::select! {
            biased;
            copied = &mut copying => copied,
            answer = self.answer(incoming) => {
                stop.cancel();
                drop(copying.await);
                Err(failure_of(answer))
            }
        }
    }

    /// Copies the last rounds, while the writers are frozen. Returns the length of a freeze that has held.
    async fn finish(
        &self,
        replicas: Replicas<Pipe>,
        incoming: &mut Incoming,
        outgoing: &Outgoing,
        stop: &CancellationToken,
    ) -> Result<(Replicas<Pipe>, Duration), Failure> {
        let copying = async {
            let copied = work_on(replicas, Replicas::finish).await;
            copied.inspect_err(|_| outgoing.send(&UpdateRequest::GiveUp))
        };
        let verdict = async {
            let verdict = self.answer(incoming).await;
            match verdict {
                Ok(UpdateAnswer::Thawed { .. }) => {}
                // The round that has failed on the home is about to bring the reason.
                Ok(UpdateAnswer::Abandoned) => {}
                Ok(UpdateAnswer::Frozen | UpdateAnswer::Failed(_)) | Err(_) => stop.cancel(),
            }
            verdict
        };
        let (copied, verdict) = tokio::join!(copying, verdict);
        match verdict {
            Ok(UpdateAnswer::Thawed { pause }) => Ok((copied?, pause)),
            Ok(UpdateAnswer::Abandoned) => Err(copied.err().unwrap_or_else(|| failure_of(verdict))),
            Ok(UpdateAnswer::Frozen | UpdateAnswer::Failed(_)) | Err(_) => Err(failure_of(verdict)),
        }
    }

    /// Brings the standbys back to their last update, so that a promotion need not do it.
    async fn undo(&self) -> Result<(), Failure> {
        let (store, volumes) = (self.store.clone(), self.group.volumes.clone());
        let undo = move || {
            let mut present = volumes.keys().filter(|name| store.standby_folder(name).is_ok());
            present.try_for_each(|name| recover(&store, name).map(drop))
        };
        in_background("update-standby", undo).await.ok_or_else(Failure::lost_thread)?
    }
}
