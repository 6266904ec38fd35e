//! Cuts off a streaming response when its caller loses access, for example because a token is revoked.

use axum::body::{Body, HttpBody};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};

/// Ends a stream with an error when `lapse` completes.
pub(crate) fn cut_off(body: Body, lapse: BoxFuture<'static, ()>) -> Body {
    if body.size_hint().exact().is_some() {
        return body;
    }
    Body::from_stream(stream::try_unfold((body.into_data_stream(), lapse), |(mut rest, mut lapse)| async move {
        tokio::select! {
            chunk = rest.next() => Ok(chunk.transpose()?.map(|chunk| (chunk, (rest, lapse)))),
            () = &mut lapse => Err(axum::Error::new("the caller's access has ended")),
        }
    }))
}
