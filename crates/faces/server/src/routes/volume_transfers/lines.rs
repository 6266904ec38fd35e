//! The streamed response to a request that copies a volume: lines of progress, and a last line with the outcome.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use skep_api::volume_home::Effect;
use skep_api::volume_transfer::TransferLine;
use skep_image::ByteStream;
use tokio::sync::watch;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::WatchStream;
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::io::StreamReader;

use crate::error::{ApiError, Result};
use crate::state::ServerState;

pub(super) const LINES: &str = "application/x-ndjson";
const MAX_LINE_BYTES: usize = 64 << 10;
const LINE_PERIOD: Duration = Duration::from_millis(50);

/// Takes the bytes that are done, and their total.
pub(super) type Progress = Box<dyn Fn(u64, u64) + Send>;

/// Runs the work to its end, also if the client goes.
pub(super) fn respond(
    state: &ServerState,
    work: impl FnOnce(Progress) -> BoxFuture<'static, Result<Effect>>,
) -> Response {
    let (latest, lines) = watch::channel(TransferLine::default());
    let meter = latest.clone();
    let work = work(Box::new(move |done, total| {
        meter.send_modify(|line| (line.done_bytes, line.total_bytes) = (done, total));
    }));
    state.work().spawn(skep_node::audit::carried(async move {
        match work.await {
            Ok(effect) => latest.send_modify(|line| line.effect = Some(effect)),
            Err(error) => latest.send_modify(|line| line.error = Some(error.message)),
        }
    }));
    let lines = WatchStream::new(lines).throttle(LINE_PERIOD);
    let encoded = lines.map(|line| serde_json::to_string(&line).map(|json| json + "\n").map_err(io::Error::other));
    ([("content-type", LINES)], Body::from_stream(encoded)).into_response()
}

/// Reads a node's answer to its end.
pub(super) async fn follow(answer: ByteStream, progress: Progress) -> Result<()> {
    let mut lines = FramedRead::new(StreamReader::new(answer), LinesCodec::new_with_max_length(MAX_LINE_BYTES));
    while let Some(Ok(text)) = lines.next().await {
        match serde_json::from_str(&text) {
            Ok(TransferLine { error: Some(reason), .. }) => return Err(ApiError::new(StatusCode::CONFLICT, reason)),
            Ok(TransferLine { effect: Some(_), .. }) => return Ok(()),
            Ok(TransferLine { done_bytes, total_bytes, .. }) => progress(done_bytes, total_bytes),
            Err(error) => return Err(ApiError::internal(format!("the node's answer is invalid: {error}"))),
        }
    }
    Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "lost the connection to the volume's node; try again"))
}
