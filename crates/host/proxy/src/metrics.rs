//! Counts of requests.

use std::time::Duration;

use http::Method;

/// Upper bounds of the histogram of durations, in seconds. They are Traefik's.
pub const BUCKETS: [f64; 4] = [0.1, 0.3, 1.2, 5.0];

/// Requests with one method and status.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub requests: u64,
    pub seconds: f64,
    /// Cumulative, by [`BUCKETS`].
    pub buckets: [u64; 4],
    pub response_bytes: u64,
}

impl Counts {
    pub(crate) fn one(duration: Duration, response_bytes: u64) -> Self {
        let seconds = duration.as_secs_f64();
        Self { requests: 1, seconds, buckets: BUCKETS.map(|bound| (seconds <= bound).into()), response_bytes }
    }

    pub fn add(&mut self, other: &Self) {
        self.requests += other.requests;
        self.seconds += other.seconds;
        self.buckets.iter_mut().zip(other.buckets).for_each(|(own, other)| *own += other);
        self.response_bytes += other.response_bytes;
    }
}

/// Clients must not be able to make up label values.
pub(crate) fn method_label(method: &Method) -> &'static str {
    ["GET", "POST", "HEAD", "PUT", "PATCH", "DELETE", "OPTIONS"]
        .into_iter()
        .find(|name| method == *name)
        .unwrap_or("EXTENSION_METHOD")
}
