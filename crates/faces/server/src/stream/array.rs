//! Responses that are one JSON array, encoded while the client reads it.

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use serde::Serialize;

use crate::error::ApiError;

/// A chunk ends with the item that reaches this size.
const CHUNK_BYTES: usize = 128 << 10;

/// Takes an item only when the client is ready for it. An array that fits one chunk is sent with its length.
pub(crate) fn json_array<T: Serialize>(items: impl Iterator<Item = T> + Send + 'static) -> Response {
    let mut chunks = Chunks { items, has_begun: false, has_ended: false };
    let body = match chunks.encode_next() {
        Ok(whole) if chunks.has_ended => Body::from(whole),
        Ok(first) => {
            let rest = std::iter::from_fn(move || (!chunks.has_ended).then(|| chunks.encode_next()));
            Body::from_stream(stream::iter(std::iter::once(Ok(first)).chain(rest)))
        }
        Err(error) => return ApiError::internal(format!("cannot encode the response: {error}")).into_response(),
    };
    ([(CONTENT_TYPE, "application/json")], body).into_response()
}

struct Chunks<I> {
    items: I,
    has_begun: bool,
    has_ended: bool,
}

impl<I: Iterator<Item: Serialize>> Chunks<I> {
    fn encode_next(&mut self) -> serde_json::Result<Vec<u8>> {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES {
            let Some(item) = self.items.next() else {
                chunk.extend_from_slice(if self.has_begun { b"]" } else { b"[]" });
                self.has_ended = true;
                break;
            };
            chunk.push(if self.has_begun { b',' } else { b'[' });
            self.has_begun = true;
            serde_json::to_writer(&mut chunk, &item)?;
        }
        Ok(chunk)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;

    use super::*;

    #[tokio::test]
    async fn an_array_of_any_length_is_valid_json() {
        for (count, item_bytes) in [(0, 0), (1, 1), (1, CHUNK_BYTES), (2, CHUNK_BYTES), (1000, 1000)] {
            let items = vec!["a".repeat(item_bytes); count];
            let body = axum::body::to_bytes(json_array(items.clone().into_iter()).into_body(), usize::MAX).await;
            assert_eq!(body.unwrap(), serde_json::to_vec(&items).unwrap());
        }
    }

    #[tokio::test]
    async fn items_are_made_only_as_the_client_reads() {
        let items = (0..).inspect(|number| assert!(*number < 100_000, "the whole array is being made"));
        let mut chunks = json_array(items).into_body().into_data_stream();
        assert!(chunks.next().await.unwrap().unwrap().starts_with(b"[0,1,"));
    }
}
