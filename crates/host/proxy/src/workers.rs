//! The proxy's threads. A request is served entirely on the thread that owns the client's connection, because passing
//! the request to another thread would cost more than serving it.

use std::cell::Cell;
use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};

pub(crate) static COUNT: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, |cores| cores.get().min(16)));

thread_local! {
    /// Index of the current thread among the proxy's [`COUNT`] threads.
    pub(crate) static CURRENT: Cell<usize> = const { Cell::new(0) };
}

/// The running threads. Dropping this ends them and closes their connections.
pub(crate) struct Workers {
    pub(crate) handles: Vec<Handle>,
    _stop: DropGuard,
}

impl Workers {
    pub(crate) fn start() -> io::Result<Self> {
        let stop = CancellationToken::new();
        let mut workers = Self { handles: Vec::new(), _stop: stop.clone().drop_guard() };
        for number in 0..*COUNT {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let stop = stop.clone();
            workers.handles.push(runtime.handle().clone());
            std::thread::Builder::new().name("proxy".into()).spawn(move || {
                CURRENT.set(number);
                runtime.block_on(stop.cancelled());
            })?;
        }
        Ok(workers)
    }
}

/// Sleeps like `tokio::time::sleep`, but is cheaper for code that starts and cancels many sleeps of the same length.
/// tokio makes a system call whenever a new timer is its earliest, so this keeps an earlier timer running.
pub(crate) fn cheap_sleep(length: Duration) -> Sleep {
    thread_local! {
        static EARLIEST: Cell<Option<Instant>> = const { Cell::new(None) };
    }
    let now = Instant::now();
    if EARLIEST.get().is_none_or(|earliest| earliest <= now) {
        EARLIEST.set(Some(now + length));
        tokio::spawn(sleep_until(now + length));
    }
    sleep_until(now + length)
}
