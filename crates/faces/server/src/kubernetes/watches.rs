//! Serves a watch. It has no queue: it computes its next events when the client has read the last ones, so a slow
//! client gets fewer, newer events.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use skep_kube::serving::query::Query;
use skep_kube::serving::shape::Shape;
use skep_kube::serving::target::Target;
use skep_kube::serving::watch::{Event, Happened, Snapshot, error_line};
use skep_os::clock::now;
use skep_os::locked;
use skep_store::View;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::answer::{JSON, Result};
use super::client::Client;
use super::face::Face;
use super::feeds::{Feed, SharedFeed};
use crate::stream::lines::streamed;

/// Length of a watch without `timeoutSeconds`, and the limit of that.
const DEFAULT_SECONDS: u64 = 3600;
const MAX_SECONDS: u64 = 86_400;
/// Least time between two bookmarks. They are sent only if the swarm has changed.
const BOOKMARK_PAUSE: Duration = Duration::from_secs(10);
const CHUNK_BYTES: usize = 64 << 10;

enum Phase {
    /// Begins with the newest View, which has at least this index.
    Fresh {
        index: u64,
        sends_objects: bool,
        marks_their_end: bool,
    },
    Resuming {
        version: u64,
    },
    EndingInitialEvents,
    Following,
    Over,
}

struct Watch {
    face: Arc<Face>,
    target: Arc<Target>,
    shape: Shape,
    feed: Arc<SharedFeed>,
    phase: Phase,
    /// The client has this state once it has read `unsent`.
    seen: Arc<Snapshot>,
    unsent: VecDeque<Event>,
    ends_at: Instant,
    /// `None` if the client wants no bookmarks.
    next_bookmark: Option<Instant>,
}

pub(super) fn start(face: Arc<Face>, client: Client, target: Target, query: &Query, shape: Shape) -> Result<Response> {
    let is_streaming_list = query.flag("sendInitialEvents");
    let phase = match query.version()? {
        Some(version) if !is_streaming_list => Phase::Resuming { version },
        version => Phase::Fresh {
            index: version.map_or(0, |version| version / 2),
            sends_objects: is_streaming_list || query.all("sendInitialEvents").is_empty(),
            marks_their_end: is_streaming_list,
        },
    };
    let seconds = query.number("timeoutSeconds")?.filter(|seconds| *seconds > 0).unwrap_or(DEFAULT_SECONDS);
    let lapse = client.lapse(&face, target.action());
    let watch = Watch {
        feed: face.feeds.join(&target),
        face: face.clone(),
        target: Arc::new(target),
        shape,
        phase,
        seen: Arc::default(),
        unsent: VecDeque::new(),
        ends_at: Instant::now() + Duration::from_secs(seconds.min(MAX_SECONDS)),
        next_bookmark: query.flag("allowWatchBookmarks").then(|| Instant::now() + BOOKMARK_PAUSE),
    };
    // A task of its own for each chunk: hyper may stop polling a body at any time, which must not keep the feed locked.
    let chunks = stream::unfold(watch, |mut watch| async {
        let next = tokio::spawn(async move {
            let chunk = watch.next_chunk().await.unwrap_or_else(|status| {
                watch.phase = Phase::Over;
                Some(error_line(&status))
            });
            Some((Bytes::from(chunk?), watch))
        });
        tokio_util::task::AbortOnDropHandle::new(next).await.ok().flatten()
    });
    Ok(streamed(JSON, chunks.take_until(lapse), &face.closed))
}

impl Watch {
    /// Returns `None` at the end.
    async fn next_chunk(&mut self) -> Result<Option<String>> {
        while self.unsent.is_empty() {
            match std::mem::replace(&mut self.phase, Phase::Following) {
                Phase::Fresh { index, sends_objects, marks_their_end } => {
                    let view = self.face.view_from(index).await?;
                    self.begin(view, sends_objects.then_some(Happened::Added)).await?;
                    if marks_their_end {
                        self.phase = Phase::EndingInitialEvents;
                    }
                }
                Phase::Resuming { version } => {
                    let view = self.face.view_at(version / 2).await?;
                    let may_be_cut = version.is_multiple_of(2);
                    self.begin(view, may_be_cut.then_some(Happened::Modified)).await?;
                }
                Phase::EndingInitialEvents => return Ok(Some(self.seen.bookmark(&self.target, self.shape, true))),
                Phase::Following => {
                    let is_over = !self.await_change().await?;
                    if is_over {
                        self.phase = Phase::Over;
                    } else {
                        self.advance().await?;
                    }
                    if self.unsent.is_empty() && self.next_bookmark.is_some_and(|due| is_over || due <= Instant::now())
                    {
                        self.next_bookmark = Some(Instant::now() + BOOKMARK_PAUSE);
                        return Ok(Some(self.seen.bookmark(&self.target, self.shape, false)));
                    }
                }
                Phase::Over => return Ok(None),
            }
        }
        self.encode().await.map(Some)
    }

    async fn begin(&mut self, view: View, sends_all_as: Option<Happened>) -> Result<()> {
        let snapshot = self.snapshot(&mut *self.feed.lock().await, view).await?;
        self.unsent.extend(sends_all_as.into_iter().flat_map(|happened| snapshot.all_as(happened, &self.target)));
        self.seen = snapshot;
        Ok(())
    }

    /// Returns false when the watch's time is over.
    async fn await_change(&self) -> Result<bool> {
        let mut changes = self.face.node().changes();
        while self.face.view()?.index() <= self.seen.index() {
            if !matches!(timeout_at(self.ends_at, changes.changed()).await, Ok(Ok(()))) {
                return Ok(false);
            }
        }
        Ok(Instant::now() < self.ends_at)
    }

    /// Goes to the next View. If it is too far behind, it goes to one that another watch has computed, or the newest.
    async fn advance(&mut self) -> Result<()> {
        let index = self.seen.index();
        let mut feed = self.feed.lock().await;
        let step = locked(&self.face.history).step_after(index, feed.affordable_steps());
        let next = match (step, feed.first_from(index + 1)) {
            (Some(view), _) => self.snapshot(&mut feed, view).await?,
            (None, Some(computed)) => computed,
            (None, None) if Instant::now() < feed.rests_until => {
                let rest = sleep_until(feed.rests_until);
                drop(feed);
                rest.await;
                return Ok(());
            }
            (None, None) => self.snapshot(&mut feed, self.face.view()?).await?,
        };
        drop(feed);
        let earlier = std::mem::replace(&mut self.seen, next.clone());
        let target = self.target.clone();
        self.unsent = self.face.compute(move || Ok(next.since(&earlier, &target))).await?.into();
        Ok(())
    }

    async fn snapshot(&self, feed: &mut Feed, view: View) -> Result<Arc<Snapshot>> {
        if let Some(known) = feed.first_from(view.index()).filter(|known| known.index() == view.index()) {
            return Ok(known);
        }
        let target = self.target.clone();
        let earlier = feed.latest();
        let timed = move || {
            let began = Instant::now();
            Ok((Arc::new(Snapshot::of(&view, &target, earlier.as_deref())), began.elapsed()))
        };
        let (snapshot, cost) = self.face.compute(timed).await?;
        feed.add(snapshot.clone(), cost);
        Ok(snapshot)
    }

    async fn encode(&mut self) -> Result<String> {
        let mut unsent = std::mem::take(&mut self.unsent);
        let (target, shape) = (self.target.clone(), self.shape);
        let encode = move || {
            let mut chunk = String::new();
            while chunk.len() < CHUNK_BYTES
                && let Some(event) = unsent.pop_front()
            {
                chunk += &event.line(&target, shape, now());
            }
            Ok((chunk, unsent))
        };
        let (chunk, unsent) = self.face.compute(encode).await?;
        self.unsent = unsent;
        Ok(chunk)
    }
}
