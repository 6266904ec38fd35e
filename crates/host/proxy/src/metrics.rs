//! The proxy's request metrics: the number, duration and size of requests, by router, status and method.

use std::time::Duration;

use http::Method;
use serde::{Deserialize, Serialize};
use skep_model::monitoring::usage::RequestCounts;

/// nginx's status for a client that left before the response.
pub(crate) const CLIENT_CLOSED: u16 = 499;
/// Upper bounds of the histogram of durations, in seconds. They are Traefik's.
pub const BUCKETS: [f64; 4] = [0.1, 0.3, 1.2, 5.0];

/// Totals of the requests that one router answered with one status, for one method.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RouterCounts {
    pub entry_point: String,
    pub router: String,
    /// Empty for a router that a problem in its labels has disabled.
    pub service: String,
    pub status: u16,
    pub method: String,
    pub counts: Counts,
}

/// Number, duration and size of some requests.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    pub requests: u64,
    pub seconds: f64,
    /// For each bound of [`BUCKETS`], the number of requests that took at most that long.
    pub buckets: [u64; 4],
    pub response_bytes: u64,
}

impl RouterCounts {
    /// Sorts the requests by whose fault their status is.
    pub fn judged(&self) -> RequestCounts {
        let Counts { requests, seconds, buckets: [_, _, quick, bearable], .. } = self.counts;
        let errors = match self.status {
            CLIENT_CLOSED => requests - bearable,
            status if skep_model::monitoring::verdict::is_server_fault(status) => requests,
            _ => 0,
        };
        let refused = if self.status >= 400 { requests - errors } else { 0 };
        RequestCounts {
            requests: requests as f64,
            errors: errors as f64,
            refused: refused as f64,
            seconds,
            slow: (requests - quick) as f64,
            abandoned: if self.status == CLIENT_CLOSED { errors as f64 } else { 0.0 },
            held: if (200..400).contains(&self.status) { (requests - bearable) as f64 } else { 0.0 },
        }
    }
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

/// Returns the method as a metric's label. Unusual methods share one value, so that clients cannot create new series.
pub(crate) fn method_label(method: &Method) -> &'static str {
    ["GET", "POST", "HEAD", "PUT", "PATCH", "DELETE", "OPTIONS"]
        .into_iter()
        .find(|name| method == *name)
        .unwrap_or("EXTENSION_METHOD")
}
