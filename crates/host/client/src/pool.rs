//! Pool of idle connections to a daemon. Reuse matters because a new connection costs several round trips on a distant
//! link, and on Windows also an SSH sign-in.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hyper::client::conn::http1::SendRequest;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::Body;

/// Shorter than the time after which servers close an idle connection, so that no request meets that moment.
const MAX_IDLE: Duration = Duration::from_secs(4);

/// A first request that takes longer may be waiting for a later one.
const SIGN_IN_TIME: Duration = Duration::from_secs(10);

struct Idle {
    connection: SendRequest<Body>,
    since: Instant,
}

#[derive(Clone)]
pub struct Pool {
    idle: Arc<Mutex<Vec<Idle>>>,
    /// It has one permit, and is closed at the first response.
    first_request: Arc<Semaphore>,
}

impl Default for Pool {
    fn default() -> Self {
        Self { idle: Arc::default(), first_request: Arc::new(Semaphore::new(1)) }
    }
}

impl std::fmt::Debug for Pool {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Pool")
    }
}

impl Pool {
    /// Lets the first request go alone. Requests that begin together would each sign in by SSH.
    pub(crate) async fn await_turn(&self) -> Option<SemaphorePermit<'_>> {
        tokio::time::timeout(SIGN_IN_TIME, self.first_request.acquire()).await.ok()?.ok()
    }

    pub(crate) fn take(&self) -> Option<SendRequest<Body>> {
        let mut all = self.idle.lock().ok()?;
        all.retain(|idle| idle.connection.is_ready() && idle.since.elapsed() < MAX_IDLE);
        all.pop().map(|idle| idle.connection)
    }

    /// Adds the connection once its response has been read.
    pub(crate) fn keep(&self, mut connection: SendRequest<Body>) {
        self.first_request.close();
        let pool = self.clone();
        tokio::spawn(async move {
            if connection.ready().await.is_ok()
                && let Ok(mut all) = pool.idle.lock()
            {
                all.push(Idle { connection, since: Instant::now() });
            }
        });
    }
}
