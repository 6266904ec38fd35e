//! The middleware `buffering`: reads a whole body before it is passed on.

use std::io;

use futures_util::{StreamExt, TryStreamExt};
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, StatusCode};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Frame};
use skep_routes::header;
use skep_routes::middleware::MAX_BUFFER_BYTES;
use tokio::io::{AsyncSeekExt, AsyncWriteExt};
use tokio_util::io::ReaderStream;

use crate::body::Body;

/// Reads a body to its end and sets `Content-Length`. A body longer than `memory` bytes goes to a temporary file, and
/// one longer than `limit` is refused, unless that is 0.
pub(super) async fn fill(headers: &mut HeaderMap, body: &mut Body, limit: u64, memory: u64) -> Result<(), StatusCode> {
    if body.is_end_stream() {
        return Ok(());
    }
    let limit = if limit == 0 { u64::MAX } else { limit };
    let check = |length: u64| if length > limit { Err(StatusCode::PAYLOAD_TOO_LARGE) } else { Ok(length) };
    let on_disk = |error: io::Error| {
        tracing::warn!(%error, "cannot buffer a body in a temporary file");
        StatusCode::INTERNAL_SERVER_ERROR
    };
    check(header::text(headers, CONTENT_LENGTH).parse().unwrap_or(0))?;
    *body = std::mem::take(body).read_ahead(memory.min(limit)).await.or(Err(StatusCode::BAD_REQUEST))?;
    let mut length = body.size_hint().lower();
    if let Body::Stream(_) = body {
        let mut file = tokio::fs::File::from_std(tempfile::tempfile().map_err(on_disk)?);
        while let Some(frame) = body.frame().await {
            let data = frame.or(Err(StatusCode::BAD_REQUEST))?.into_data().unwrap_or_default();
            length = check(length + data.len() as u64)?;
            file.write_all(&data).await.map_err(on_disk)?;
        }
        file.flush().await.and(file.rewind().await).map_err(on_disk)?;
        *body = Body::Stream(ReaderStream::with_capacity(file, 64 << 10).map_ok(Frame::data).boxed());
    }
    headers.insert(CONTENT_LENGTH, length.into());
    Ok(())
}

/// Refuses a body that is longer than `limit`. Reads it only if its length is not announced.
pub(super) async fn limit(headers: &mut HeaderMap, body: &mut Body, limit: u64) -> Result<(), StatusCode> {
    if header::text(headers, CONTENT_LENGTH).parse().is_ok_and(|length: u64| length <= limit) {
        return Ok(());
    }
    fill(headers, body, limit, MAX_BUFFER_BYTES).await
}
