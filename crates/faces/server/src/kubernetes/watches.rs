//! Serves a watch of the Kubernetes API.
//!
//! A watch has no event queue of its own. Once the client has read the previous events, the watch takes the next events
//! from a list of changes that all watches share.

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use skep_kube::serving::query::Query;
use skep_kube::serving::shape::Shape;
use skep_kube::serving::target::Target;
use skep_kube::serving::watch::{Cursor, error_line};
use skep_os::clock::now;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::answer::{JSON, Result};
use super::client::Client;
use super::face::Face;
use crate::stream::lines::streamed;

/// Length of a watch without `timeoutSeconds`, and the limit of that.
const DEFAULT_SECONDS: u64 = 3600;
const MAX_SECONDS: u64 = 86_400;
/// Least time between two bookmarks. They are sent only if the swarm has changed.
const BOOKMARK_PAUSE: Duration = Duration::from_secs(10);

/// A watch outlasts its kind by this time, in which an operator hears of the deleted definition. kopf fails otherwise.
const NOTICE_TIME: Duration = Duration::from_secs(5);

/// A client of a leader that has died can be ahead of all other managers until they have elected the next.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(15);

struct Watch {
    face: Arc<Face>,
    /// `None` once the watch is over.
    cursor: Option<Result<Cursor>>,
    /// Whether a bookmark must follow the events that the watch begins with.
    marks_initial_events: bool,
    ends_at: Instant,
    /// `None` if the client wants no bookmarks.
    next_bookmark: Option<Instant>,
}

/// The watch has its place in the log before the client gets the head of the answer, and so sees its next write.
pub(super) async fn start(
    face: Arc<Face>,
    client: Client,
    target: Target,
    query: &Query,
    shape: Shape,
) -> Result<Response> {
    let is_streaming_list = query.flag("sendInitialEvents");
    let adds_objects = is_streaming_list || query.all("sendInitialEvents").is_empty();
    let version = query.version()?;
    let seconds = query.number("timeoutSeconds")?.filter(|seconds| *seconds > 0).unwrap_or(DEFAULT_SECONDS);
    let lapse = client.lapse(&face, target.action());

    let view = face.view_within(version.map_or(0, |version| version / 2), ELECTION_TIMEOUT).await;
    let log = face.changes.clone();
    let begin = move || match (view?, version) {
        (_, Some(version)) if !is_streaming_list => Cursor::resume(version, &log, target, shape),
        (view, _) => Ok(Cursor::at(&view, &log, target, shape, adds_objects)),
    };
    let watch = Watch {
        cursor: Some(face.compute(begin).await),
        face: face.clone(),
        marks_initial_events: is_streaming_list,
        ends_at: Instant::now() + Duration::from_secs(seconds.min(MAX_SECONDS)),
        next_bookmark: query.flag("allowWatchBookmarks").then(|| Instant::now() + BOOKMARK_PAUSE),
    };
    // Each chunk has its own task: hyper may stop polling a body at any time, which must not hold a turn to compute.
    let chunks = stream::unfold(watch, |mut watch| async {
        let next = tokio::spawn(async move {
            let chunk = watch.next_chunk().await.unwrap_or_else(|status| Some(error_line(&status)));
            Some((Bytes::from(chunk?), watch))
        });
        AbortOnDropHandle::new(next).await.ok().flatten()
    });
    Ok(streamed(JSON, chunks.take_until(lapse), &face.closed))
}

impl Watch {
    /// Returns `None` at the end.
    async fn next_chunk(&mut self) -> Result<Option<String>> {
        let Some(mut cursor) = self.cursor.take().transpose()? else { return Ok(None) };
        let mut lines = String::new();
        if !cursor.has_unsent() && std::mem::take(&mut self.marks_initial_events) {
            lines = cursor.bookmark(true);
        }
        while lines.is_empty() {
            if !cursor.has_unsent() && !self.await_change(&cursor).await? {
                return Ok(self.next_bookmark.map(|_| cursor.bookmark(false)));
            }
            let log = self.face.changes.clone();
            let advance = move || {
                cursor.advance(&log)?;
                Ok((cursor.take_lines(now()), cursor))
            };
            (lines, cursor) = self.face.compute(advance).await?;
            if lines.is_empty() && self.next_bookmark.is_some_and(|due| due <= Instant::now()) {
                self.next_bookmark = Some(Instant::now() + BOOKMARK_PAUSE);
                lines = cursor.bookmark(false);
            }
        }
        self.cursor = Some(Ok(cursor));
        Ok(Some(lines))
    }

    /// Returns false when the watch is over.
    async fn await_change(&self, cursor: &Cursor) -> Result<bool> {
        let mut changes = self.face.node().changes();
        loop {
            let view = self.face.view()?;
            if cursor.is_behind(&view) {
                return Ok(Instant::now() < self.ends_at);
            }
            if !cursor.is_served(&view) {
                tokio::time::sleep(NOTICE_TIME).await;
                return Ok(false);
            }
            drop(view);
            if !matches!(timeout_at(self.ends_at, changes.changed()).await, Ok(Ok(()))) {
                return Ok(false);
            }
        }
    }
}
