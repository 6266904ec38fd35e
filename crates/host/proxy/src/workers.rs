//! The proxy's threads. A request stays on the thread of its connection, and so do its connections to backends: handing
//! it over would cost more than serving it. They are not the daemon's, so that load delays no heartbeat.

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
    /// The number of this thread, below [`COUNT`].
    pub(crate) static CURRENT: Cell<usize> = const { Cell::new(0) };
}

/// The threads and their connections end with this value.
pub(crate) struct Workers {
    pub(crate) handles: Vec<Handle>,
    _stop: DropGuard,
}

impl Workers {
    pub(crate) fn start() -> io::Result<Self> {
        let stop = CancellationToken::new();
        let mut workers = Self { handles: Vec::new(), _stop: stop.clone().drop_guard() };
        for number in 0..*COUNT {
            let (runtime, stop) = (Builder::new_current_thread().enable_all().build()?, stop.clone());
            workers.handles.push(runtime.handle().clone());
            std::thread::Builder::new().name("proxy".into()).spawn(move || {
                CURRENT.set(number);
                runtime.block_on(stop.cancelled());
            })?;
        }
        Ok(workers)
    }
}

/// A sleep for code that starts and cancels many of the same length. tokio makes a system call for each timer that is
/// its earliest, so this keeps an earlier one running.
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
