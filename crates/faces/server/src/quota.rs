//! Limits the number of parallel API requests of authenticated callers, so that no caller can exhaust the daemon's
//! memory or crowd out other callers.
//!
//! A request beyond a limit is refused at once, and is never queued.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::body::{Body, HttpBody};
use futures_util::StreamExt;
use http::StatusCode;
use skep_os::locked;

use crate::error::{ApiError, Result};

/// The share of one caller. `docker stats` opens a stream for each container.
const PER_CALLER: Load = Load { requests: 1024, body_bytes: 32 << 20 };
/// The limit for all callers together. Admins do not count, so that others cannot lock them out.
const IN_TOTAL: Load = Load { requests: 4096, body_bytes: 128 << 20 };

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Load {
    /// Requests from their head until the end of their response, so also open streams and terminals.
    requests: usize,
    /// Size of the JSON bodies of requests that have no response yet.
    body_bytes: usize,
}

impl Load {
    fn plus(self, other: Self) -> Self {
        Self { requests: self.requests + other.requests, body_bytes: self.body_bytes.saturating_add(other.body_bytes) }
    }

    fn minus(self, other: Self) -> Self {
        Self { requests: self.requests - other.requests, body_bytes: self.body_bytes - other.body_bytes }
    }

    /// Names the limit that this load exceeds.
    fn excess(self, limit: Self) -> Option<String> {
        if self.requests > limit.requests {
            return Some(format!("{} open requests and streams", limit.requests));
        }
        (self.body_bytes > limit.body_bytes).then(|| format!("{} MiB in parallel requests", limit.body_bytes >> 20))
    }
}

#[derive(Default)]
struct Ledger {
    by_caller: BTreeMap<String, Load>,
    total: Load,
}

/// The present load of all callers. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Quota(Arc<Mutex<Ledger>>);

/// A part of a caller's share, which is given back when this is dropped.
pub(crate) struct Ticket {
    quota: Quota,
    caller: String,
    is_admin: bool,
    held: Mutex<Load>,
}

impl Quota {
    /// Counts one request.
    pub(crate) fn admit(&self, caller: &str, is_admin: bool) -> Result<Arc<Ticket>> {
        let ticket = Ticket { quota: self.clone(), caller: caller.to_owned(), is_admin, held: Mutex::default() };
        ticket.take(Load { requests: 1, body_bytes: 0 })?;
        Ok(Arc::new(ticket))
    }
}

impl Ticket {
    fn take(&self, more: Load) -> Result<()> {
        let mut ledger = locked(&self.quota.0);
        let own = ledger.by_caller.get(&self.caller).map_or(more, |load| load.plus(more));
        if let Some(limit) = own.excess(PER_CALLER) {
            let message = format!("{} has reached its limit of {limit}: end some, or try again later", self.caller);
            return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, message));
        }
        if !self.is_admin {
            let total = ledger.total.plus(more);
            if let Some(limit) = total.excess(IN_TOTAL) {
                let message = format!("this host has reached its limit of {limit} of all callers: try again later");
                return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, message));
            }
            ledger.total = total;
        }
        ledger.by_caller.insert(self.caller.clone(), own);
        let mut held = locked(&self.held);
        *held = held.plus(more);
        Ok(())
    }

    fn give_back(&self, part: impl FnOnce(Load) -> Load) {
        let mut ledger = locked(&self.quota.0);
        let mut held = locked(&self.held);
        let part = part(*held);
        *held = held.minus(part);
        if !self.is_admin {
            ledger.total = ledger.total.minus(part);
        }
        let left = ledger.by_caller.remove(&self.caller).map(|load| load.minus(part));
        ledger.by_caller.extend(left.filter(|load| load.requests > 0).map(|load| (self.caller.clone(), load)));
    }

    /// Counts a body that will be held in memory: at once if its length is known, else as it arrives.
    pub(crate) fn count_body(self: &Arc<Self>, body: Body) -> Result<Body> {
        if let Some(length) = body.size_hint().exact() {
            self.take(Load { requests: 0, body_bytes: usize::try_from(length).unwrap_or(usize::MAX) })?;
            return Ok(body);
        }
        let ticket = self.clone();
        Ok(Body::from_stream(body.into_data_stream().map(move |chunk| {
            let chunk = chunk?;
            ticket.take(Load { requests: 0, body_bytes: chunk.len() }).map_err(axum::Error::new)?;
            Ok::<_, axum::Error>(chunk)
        })))
    }

    /// Gives back the body's part. The request still counts while its response streams.
    pub(crate) fn release_body(&self) {
        self.give_back(|held| Load { requests: 0, ..held });
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.give_back(|held| held);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::stream;

    use super::*;
    use crate::extract::read_body;

    fn fill(quota: &Quota, caller: &str) -> Vec<Arc<Ticket>> {
        std::iter::from_fn(|| quota.admit(caller, false).ok()).take(10_000).collect()
    }

    #[test]
    fn a_caller_at_its_limit_does_not_hold_up_others_or_admins() {
        let quota = Quota::default();
        let mut held = ["a", "b", "c", "d", "e"].map(|caller| fill(&quota, caller));
        assert_eq!(held.each_ref().map(Vec::len), [1024, 1024, 1024, 1024, 0]);
        assert!(quota.admit("root", true).is_ok());
        held[0].pop();
        assert_eq!(fill(&quota, "e").len(), 1);
        drop(held);
        let ledger = locked(&quota.0);
        assert_eq!((ledger.by_caller.len(), ledger.total), (0, Load::default()));
    }

    #[tokio::test]
    async fn bodies_count_until_their_request_is_answered() {
        let quota = Quota::default();
        let large = Bytes::from(vec![0; 20 << 20]);
        let [first, second] = [(); 2].map(|()| quota.admit("a", false).unwrap());
        first.count_body(large.clone().into()).map(drop).unwrap();
        assert_eq!(second.count_body(large.clone().into()).unwrap_err().status, 429);
        let chunked = Body::from_stream(stream::iter([Ok::<_, std::io::Error>(large.clone())]));
        assert_eq!(read_body(second.count_body(chunked).unwrap()).await.unwrap_err().status, 429);
        first.release_body();
        assert!(second.count_body(large.into()).is_ok());
    }
}
