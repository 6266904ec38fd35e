//! Fetches a stack's images to this host when the leader tells it to, and reports to the leader which of these images
//! the host has (ADR 0033).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use skep_agent::spec::PullRequest;
use skep_engine::{Engine, EngineEvent, EventKind};
use skep_image::ImageError;
use skep_model::worker::images::{HostImages, ImageOrder, ImageState};
use skep_outbound::retry::{PATIENCE, patiently};
use tokio::sync::{broadcast, mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

use crate::agent_loop::{Assignments, EngineExecutor, ImageReport};
use crate::member::Member;

/// Delay after a failed fetch. It doubles up to [`LONGEST_RETRY`].
const FIRST_RETRY: Duration = Duration::from_secs(2);
const LONGEST_RETRY: Duration = Duration::from_mins(5);

type Orders = BTreeMap<String, ImageOrder>;

/// The image's name, and the [`ImageState::Failed`] of a fetch that failed.
type Outcome = (String, Option<ImageState>);

/// A fetch that runs, or waits for its next try. It stops when this is dropped.
struct Fetch {
    order: ImageOrder,
    failure: Option<ImageState>,
    _task: AbortOnDropHandle<()>,
}

pub(crate) struct ImageKeeper {
    engine: Engine,
    executor: Arc<EngineExecutor>,
    /// By the image's name.
    fetches: BTreeMap<String, Fetch>,
}

impl ImageKeeper {
    /// Runs until the member stops.
    pub(crate) fn start(member: &Arc<Member>, engine: Engine, executor: Arc<EngineExecutor>) {
        let keeper = Self { engine, executor, fetches: BTreeMap::new() };
        member.spawn(Box::pin(keeper.run(member.assignments(), member.image_report().clone())));
    }

    async fn run(mut self, mut assignments: watch::Receiver<Option<Assignments>>, report: watch::Sender<ImageReport>) {
        let (outcome_sender, mut outcomes) = mpsc::channel::<Outcome>(16);
        let mut orders = None;
        let mut events = None;
        loop {
            tokio::select! {
                newer = other_orders(&mut assignments, orders.as_ref()) => orders = Some(newer),
                Some((name, failure)) = outcomes.recv() => self.note(&name, failure),
                () = image_event(&mut events) => {}
            }
            let Some(orders) = &orders else { continue };
            // A host without orders does not listen to the engine.
            if orders.is_empty() {
                events = None;
            } else if events.is_none() {
                events = Some(self.engine.events().subscribe(None).1);
            }
            let new = Some(Arc::new(self.follow(orders, &outcome_sender)));
            report.send_if_modified(|sent| std::mem::replace(sent, new) != *sent);
        }
    }

    fn note(&mut self, name: &str, failure: Option<ImageState>) {
        match self.fetches.get_mut(name) {
            Some(fetch) if failure.is_some() => fetch.failure = failure,
            Some(_) | None => _ = self.fetches.remove(name),
        }
    }

    /// Starts and stops fetches as ordered, and returns the report.
    fn follow(&mut self, orders: &Orders, outcomes: &mpsc::Sender<Outcome>) -> HostImages {
        let images = self.engine.images();
        let found = |name: &str| Some(ImageState::found(name, images.resolve(name).ok()?.as_str()));
        let mut report = HostImages::of(orders, found);
        self.fetches.retain(|name, fetch| orders.get(name) == Some(&fetch.order));
        for (name, order) in orders {
            let ImageOrder::Fetch { attempt, auth } = order else { continue };
            if report.images.contains_key(name) {
                continue;
            }
            let fetch = self.fetches.entry(name.clone()).or_insert_with(|| {
                let request = PullRequest { image: name.clone(), auth: auth.clone() };
                let task = tokio::spawn(fetch(self.executor.clone(), request, *attempt, outcomes.clone()));
                Fetch { order: order.clone(), failure: None, _task: AbortOnDropHandle::new(task) }
            });
            report.images.extend(fetch.failure.clone().map(|failure| (name.clone(), failure)));
        }
        report
    }
}

async fn fetch(executor: Arc<EngineExecutor>, request: PullRequest, attempt: u64, outcomes: mpsc::Sender<Outcome>) {
    let mut retry = FIRST_RETRY;
    // A reported failure ends the deploy. The executor itself waits only for a registry that is busy.
    let is_unreachable = |error: &ImageError| matches!(error, ImageError::Unreachable(_));
    while let Err(error) = patiently(PATIENCE, is_unreachable, || executor.get_image(&request).boxed()).await {
        let reason = error.sentence();
        tracing::warn!(image = request.image, reason, "cannot get an image of a stack");
        let _ = outcomes.send((request.image.clone(), Some(ImageState::failed(attempt, &reason)))).await;
        tokio::time::sleep(retry).await;
        retry = LONGEST_RETRY.min(retry * 2);
    }
    let _ = outcomes.send((request.image, None)).await;
}

/// Returns a leader's orders once they are other than `known`. Orders from the disk may be outdated.
async fn other_orders(assignments: &mut watch::Receiver<Option<Assignments>>, known: Option<&Orders>) -> Orders {
    let is_news = |newest: &Assignments| newest.fresh && Some(&newest.set.images) != known;
    let newest = assignments.wait_for(|newest| newest.as_ref().is_some_and(is_news)).await;
    let orders = newest.ok().and_then(|newest| Some(newest.as_ref()?.set.images.clone()));
    match orders {
        Some(orders) => orders,
        // The member has stopped, which cancels the caller.
        None => std::future::pending().await,
    }
}

/// Returns when an image may have come or gone.
async fn image_event(events: &mut Option<broadcast::Receiver<EngineEvent>>) {
    let Some(events) = events else { return std::future::pending().await };
    // The engine outlives this loop, so an error means that events were missed.
    while events.recv().await.is_ok_and(|event| event.kind != EventKind::Image) {}
}
