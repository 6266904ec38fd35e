//! The loop that keeps this host's standby copies (asynchronous replicas) of volumes up to date.
//!
//! One loop handles one group of volumes, whose copies must show the same moment. `agent::volumes::update` decides the
//! steps.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::{BoxFuture, OptionFuture};
use skep_agent::volumes::round::{Failure, Round};
use skep_agent::volumes::standby::Group;
use skep_agent::volumes::update::{Answer, Event, Step, Updates};
use skep_agent::worker::Now;
use skep_cluster::message::{CopyRequest, UpdateAnswer, UpdateRequest};
use skep_cluster::transport::Connection;
use skep_engine::volume::VolumeStore;
use skep_mirror::Progress;
use skep_model::data::volume::OrderKind;
use skep_os::{blocking, in_background, locked};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::line::{self, Incoming, Outgoing, SILENCE};
use super::link::{self, call_failed, kind_of, lost_thread, store_failed};
use super::orders::FreshOrders;
use super::pipe::Pipe;
use super::standby_copies::{ShowProgress, StandbyCopies, recover};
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

pub(super) enum Notice {
    /// Progress of the volumes that were never whole, by name.
    Progressed(BTreeMap<String, Progress>),
    Succeeded,
    /// The text is for the user.
    Failed(String),
}

pub(super) type Report = Arc<dyn Fn(Notice) + Send + Sync>;

pub(super) struct Updater {
    pub(super) member: Arc<Member>,
    pub(super) store: VolumeStore,
    pub(super) limits: Arc<Limits>,
    pub(super) group: Group,
    pub(super) report: Report,
    pub(super) cancel: CancellationToken,
}

/// The connections to the home, and the work that uses them. The default is closed.
#[derive(Default)]
struct Links {
    connection: Option<Connection>,
    /// `None` while `work` has them, and after it has failed.
    standby_copies: Option<StandbyCopies<Pipe>>,
    /// Ends the streams of `standby_copies`.
    stop: CancellationToken,
    work: Option<BoxFuture<'static, Result<StandbyCopies<Pipe>, Failure>>>,
    /// The two directions of the present update's call.
    requests: Option<Outgoing>,
    answers: Option<Incoming>,
    /// True until the update's first round. Later rounds would count the same bytes again.
    shows_progress: bool,
}

fn now() -> Now {
    Now { wall: skep_os::clock::now(), since_boot: skep_os::clock::since_boot() }
}

fn closed() -> Failure {
    Failure::Broken("the connection is closed".to_owned())
}

async fn next_answer(answers: &mut Incoming, cancel: &CancellationToken) -> Answer {
    match cancel.run_until_cancelled(answers.receive(SILENCE)).await {
        Some(Ok(UpdateAnswer::Frozen)) => Answer::Frozen,
        Some(Ok(UpdateAnswer::Thawed { pause })) => Answer::Thawed { pause },
        Some(Ok(UpdateAnswer::Abandoned)) | None => Answer::Abandoned,
        Some(Ok(UpdateAnswer::Failed(text))) => Answer::Failed(Failure::Final(text)),
        Some(Err(status)) => Answer::Failed(call_failed(status)),
    }
}

impl Links {
    /// Hands the replicas to `work`, which runs on a thread. After an error they are closed.
    fn start(&mut self, work: impl FnOnce(&mut StandbyCopies<Pipe>) -> Result<(), Failure> + Send + 'static) {
        let standby_copies = self.standby_copies.take();
        self.work = Some(Box::pin(async move {
            let mut standby_copies = standby_copies.ok_or_else(closed)?;
            let worked =
                in_background("update-standby", move || work(&mut standby_copies).map(|()| standby_copies)).await;
            worked.ok_or_else(lost_thread)?
        }));
    }

    /// Waits for the end of the work, and leaves the home's answers for later.
    async fn finish(&mut self) -> Result<(), Failure> {
        self.standby_copies = Some(self.work.take().ok_or_else(closed)?.await?);
        Ok(())
    }

    fn send(&self, request: &UpdateRequest) {
        if let Some(requests) = &self.requests {
            requests.send(request);
        }
    }

    /// Waits for the end of the work or for an answer of the home, whichever comes first.
    async fn next_event(&mut self, cancel: &CancellationToken) -> Event {
        tokio::select! {
            biased;
            Some(worked) = OptionFuture::from(self.work.as_mut()) => {
                self.work = None;
                Event::Done(worked.map(|standby_copies| self.standby_copies = Some(standby_copies)))
            }
            Some(answer) = OptionFuture::from(self.answers.as_mut().map(|answers| next_answer(answers, cancel))) => {
                if !matches!(answer, Answer::Frozen) {
                    (self.requests, self.answers) = (None, None);
                }
                Event::Answered(answer)
            }
            else => Event::Done(Err(closed())),
        }
    }
}

impl Updater {
    /// Returns after `cancel`, as soon as nothing writes to the standbys: it fails the step that is under way.
    pub(super) async fn run(self) {
        let (mut updates, mut step) = Updates::start(self.group.every, now());
        let mut links = Links::default();
        let mut turn = None;
        let mut last_problem = None;
        loop {
            let event = match step {
                Step::Prepare => match self.prepare().await {
                    Ok(are_whole) => Event::Prepared { are_whole },
                    Err(failure) => Event::Done(Err(failure)),
                },
                Step::AwaitTurn { is_first_copy } => {
                    let limit = if is_first_copy { &self.limits.first_copies } else { &self.limits.updates };
                    turn = self.cancel.run_until_cancelled(limit.acquire()).await;
                    Event::Done(Ok(()))
                }
                Step::Connect => {
                    // The old replicas have their journals locked.
                    links = Links::default();
                    Event::Done(self.connect().await.map(|new| links = new))
                }
                Step::Begin => Event::Done(self.begin(&mut links).await),
                Step::Copy(round) => {
                    self.start_round(round, &mut links);
                    links.next_event(&self.cancel).await
                }
                Step::Freeze => {
                    links.send(&UpdateRequest::Freeze);
                    links.next_event(&self.cancel).await
                }
                Step::StopRound => {
                    links.stop.cancel();
                    Event::Done(links.finish().await)
                }
                Step::GiveUp => {
                    links.send(&UpdateRequest::GiveUp);
                    links.next_event(&self.cancel).await
                }
                Step::Wait => links.next_event(&self.cancel).await,
                Step::Commit { moment, pause } => {
                    tracing::debug!(volumes = ?self.group.volumes.keys(), ?pause, "committing an update of a standby");
                    links.start(move |standby_copies| standby_copies.commit(moment, pause));
                    Event::Done(links.finish().await)
                }
                Step::Undo => {
                    links = Links::default();
                    Event::Done(self.undo().await)
                }
                Step::Rest { time, problem } => {
                    drop(turn.take());
                    let rest = self.report_and_rest(problem, &mut last_problem, time);
                    if self.cancel.is_cancelled() || self.cancel.run_until_cancelled(rest).await.is_none() {
                        return;
                    }
                    Event::Done(Ok(()))
                }
            };
            step = updates.note(event, now());
        }
    }

    /// A problem that repeats is logged once.
    async fn report_and_rest(&self, problem: Option<String>, last_problem: &mut Option<String>, time: Duration) {
        if problem.is_some() && problem != *last_problem {
            tracing::warn!(volumes = ?self.group.volumes.keys(), error = problem, "cannot update a standby");
        }
        last_problem.clone_from(&problem);
        (self.report)(problem.map_or(Notice::Succeeded, Notice::Failed));
        tokio::time::sleep(time).await;
    }

    /// Creates the standbys that are missing. Returns true if all are whole.
    async fn prepare(&self) -> Result<bool, Failure> {
        let orders = FreshOrders(self.member.assignments());
        let (store, volumes) = (self.store.clone(), self.group.volumes.clone());
        blocking(move || {
            let mut are_whole = true;
            for (name, marker) in &volumes {
                let Some(OrderKind::Standby { labels, .. }) = orders.of(name).map(|order| order.kind) else {
                    return Err(Failure::Final(format!("the standby of the volume {name} has ended")));
                };
                store.prepare_standby(name, marker, labels).map_err(store_failed)?;
                are_whole &= store.standby_folder(name).map_err(store_failed)?.committed > 0;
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
                store.describe_standby(&name, description.created_at, description.labels).map_err(store_failed)?;
                streams.push((name, stream));
            }
            StandbyCopies::open(store, streams, own_stop)
        };
        let standby_copies = in_background("update-standby", open).await.ok_or_else(lost_thread)??;
        Ok(Links { connection: Some(connection), standby_copies: Some(standby_copies), stop, ..Links::default() })
    }

    async fn begin(&self, links: &mut Links) -> Result<(), Failure> {
        let mut home = links.connection.as_ref().ok_or_else(closed)?.volumes();
        let (requests, stream) = line::outgoing();
        requests.send(&UpdateRequest::Begin(self.group.volumes.clone()));
        let answers = link::opened(&self.cancel, Box::pin(home.update(stream))).await?;
        links.requests = Some(requests);
        links.answers = Some(Incoming(answers.into_inner().boxed()));
        links.shows_progress = true;
        links.start(StandbyCopies::begin);
        links.finish().await
    }

    fn start_round(&self, round: Round, links: &mut Links) {
        let shows_progress = std::mem::take(&mut links.shows_progress);
        let report = self.report.clone();
        let shown = Mutex::new((Instant::now(), BTreeMap::new()));
        let show = move |name: &str, progress: Progress| {
            let (shown_at, volumes) = &mut *locked(&shown);
            volumes.insert(name.to_owned(), progress);
            if shown_at.elapsed() >= PROGRESS_PERIOD {
                *shown_at = Instant::now();
                report(Notice::Progressed(volumes.clone()));
            }
        };
        links.start(move |standby_copies| {
            let show: ShowProgress<'_> = &show;
            standby_copies.round(kind_of(round), shows_progress.then_some(show))
        });
    }

    async fn undo(&self) -> Result<(), Failure> {
        let (store, volumes) = (self.store.clone(), self.group.volumes.clone());
        let undo = move || {
            let mut present = volumes.keys().filter(|name| store.standby_folder(name).is_ok());
            present.try_for_each(|name| recover(&store, name).map(drop))
        };
        in_background("update-standby", undo).await.ok_or_else(lost_thread)?
    }
}
