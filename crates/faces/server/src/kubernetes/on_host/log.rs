//! Serves `kubectl logs` on the pod's host: sends what a container has logged during one run, as plain text.

use std::future::ready;
use std::sync::{Arc, Mutex};

use axum::body::Body;
use axum::response::Response;
use futures_util::{StreamExt, TryStreamExt, stream};
use skep_engine::container::{LogStream, LogsRequest, WaitCondition};
use skep_engine::{Engine, EngineError};
use skep_kube::serving::containers::LogOrder;
use skep_model::Timestamp;
use skep_os::locked;

use crate::error::Result;
use crate::state::ServerState;

const LINES_PER_CHUNK: usize = 256;

pub(super) async fn serve(state: &ServerState, id: String, order: LogOrder) -> Result<Response> {
    let engine = state.engine();
    let LogOrder { follow, timestamps, since, until, tail_lines, limit_bytes } = order;
    let request = LogsRequest { stdout: true, stderr: true, follow: false, tail: tail_lines, since, until };
    let records = match tail_lines {
        // The engine counts the tail from the end of the whole log.
        Some(lines) if until.is_some() => {
            let request = LogsRequest { tail: None, ..request };
            let all = engine.logs(&id, request.clone()).await?.count().await;
            engine.logs(&id, request).await?.skip(all.saturating_sub(lines)).boxed()
        }
        _ if follow && engine.inspect(&id)?.state.status.is_alive() => follow_run(engine.clone(), id, request).await?,
        _ => engine.logs(&id, request).await?,
    };
    // A long line has several records.
    let mut begins_line = true;
    let lines = records.map_ok(move |record| {
        let has_time = std::mem::replace(&mut begins_line, record.data.ends_with(b"\n")) && timestamps;
        if has_time { [record.time.sortable().as_bytes(), b" ", &record.data].concat().into() } else { record.data }
    });
    let start = (lines.ready_chunks(LINES_PER_CHUNK), limit_bytes.unwrap_or(usize::MAX));
    let chunks = stream::try_unfold(start, |(mut lines, allowed)| async move {
        let next = if allowed > 0 { lines.next().await } else { None };
        let Some(ready) = next else { return Ok::<_, EngineError>(None) };
        let mut chunk = ready.into_iter().collect::<Result<Vec<_>, EngineError>>()?.concat();
        chunk.truncate(allowed);
        let allowed = allowed - chunk.len();
        Ok(Some((chunk, (lines, allowed))))
    });
    Ok(Response::new(Body::from_stream(chunks.take_until(state.stop().clone().cancelled_owned()))))
}

/// The time of the last record that was sent, and the number of sent records with that time.
type Cursor = Option<(Timestamp, usize)>;

/// The engine follows a pod's container until the whole pod ends. This stops at the container's exit, and then reads
/// the lines that the follower had not reached.
async fn follow_run(engine: Engine, id: String, request: LogsRequest) -> Result<LogStream> {
    let cursor = Arc::new(Mutex::new(Cursor::None));
    let live = engine.logs(&id, LogsRequest { follow: true, ..request.clone() }).await?.inspect_ok({
        let cursor = cursor.clone();
        move |record| match &mut *locked(&cursor) {
            Some((time, count)) if *time == record.time => *count += 1,
            other => *other = Some((record.time, 1)),
        }
    });
    let exit = {
        let (engine, id) = (engine.clone(), id.clone());
        async move { drop(engine.wait(&id, WaitCondition::NotRunning).await) }
    };
    let rest = stream::once(async move {
        let (request, sent) = match *locked(&cursor) {
            Some((time, count)) => (LogsRequest { since: Some(time), tail: None, ..request }, count),
            None => (request, 0),
        };
        // The container may have been removed with its log.
        engine.logs(&id, request).await.ok().map(|records| records.skip(sent))
    });
    Ok(live.take_until(exit).chain(rest.filter_map(ready).flatten()).boxed())
}
