//! Idle connections. On a distant link a new one costs several round trips, and on Windows a sign-in by SSH.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hyper::client::conn::http1::SendRequest;

use crate::Body;

/// Shorter than the time after which servers close an idle connection, so that no request meets that moment.
const MAX_IDLE: Duration = Duration::from_secs(4);

struct Idle {
    connection: SendRequest<Body>,
    since: Instant,
}

#[derive(Clone, Default)]
pub struct Pool(Arc<Mutex<Vec<Idle>>>);

impl std::fmt::Debug for Pool {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Pool")
    }
}

impl Pool {
    pub(crate) fn take(&self) -> Option<SendRequest<Body>> {
        let mut all = self.0.lock().ok()?;
        all.retain(|idle| idle.connection.is_ready() && idle.since.elapsed() < MAX_IDLE);
        all.pop().map(|idle| idle.connection)
    }

    /// Adds the connection once its response has been read.
    pub(crate) fn keep(&self, mut connection: SendRequest<Body>) {
        let pool = self.clone();
        tokio::spawn(async move {
            if connection.ready().await.is_ok()
                && let Ok(mut all) = pool.0.lock()
            {
                all.push(Idle { connection, since: Instant::now() });
            }
        });
    }
}
