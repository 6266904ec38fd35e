//! Reads a registry's short responses, such as tokens and errors. Size and time are limited, because the registry is
//! not trusted.

use reqwest::Response;

use super::READ_TIMEOUT;

pub(super) const MAX_REFUSAL_BYTES: usize = 64 * 1024;
/// A token can list thousands of permissions.
pub(super) const MAX_TOKEN_BYTES: usize = 1024 * 1024;

/// Returns at most `limit` bytes of the body, as far as they arrive in time. The rest is not read.
pub(super) async fn start_of(mut response: Response, limit: usize) -> reqwest::Result<Vec<u8>> {
    let deadline = tokio::time::Instant::now() + READ_TIMEOUT;
    let mut bytes = Vec::new();
    while bytes.len() < limit
        && let Ok(chunk) = tokio::time::timeout_at(deadline, response.chunk()).await
        && let Some(chunk) = chunk?
    {
        bytes.extend_from_slice(&chunk);
    }
    bytes.truncate(limit);
    Ok(bytes)
}
