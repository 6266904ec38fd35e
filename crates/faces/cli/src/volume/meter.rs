//! Shows how many bytes of a transfer are done.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use skep_model::size::format_bytes;

use super::progress::{Display, Step};

const PERIOD: Duration = Duration::from_millis(100);
/// Without a total and a terminal, there is a line for each of these.
const BYTES_PER_LINE: u64 = 256 << 20;

/// Counters that any thread can advance.
#[derive(Clone, Default)]
pub(super) struct Meter {
    done: Arc<AtomicU64>,
    /// An estimate, or zero.
    total: Arc<AtomicU64>,
}

impl Meter {
    pub(super) fn set(&self, done_bytes: u64, total_bytes: u64) {
        self.done.store(done_bytes, Ordering::Relaxed);
        self.total.store(total_bytes, Ordering::Relaxed);
    }

    pub(super) fn add(&self, bytes: usize) {
        self.done.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Shows the progress until `work` ends. `title` is a text such as "Importing data".
    pub(super) async fn during<T>(&self, title: &str, is_quiet: bool, work: impl Future<Output = T>) -> T {
        let mut display = Display::new(is_quiet);
        let mut work = Box::pin(work);
        loop {
            match tokio::time::timeout(PERIOD, &mut work).await {
                Ok(outcome) => return outcome,
                Err(_) => display.show(&[self.step(title)]),
            }
        }
    }

    fn step(&self, title: &str) -> Step {
        let (done_bytes, total_bytes) = (self.done.load(Ordering::Relaxed), self.total.load(Ordering::Relaxed));
        let (phase, amount) = match (done_bytes, total_bytes) {
            (0, 0) => ("preparing".to_owned(), "preparing".to_owned()),
            (done, 0) => ((done / BYTES_PER_LINE).to_string(), format_bytes(done)),
            (done, total) => (String::new(), format!("{} of {}", format_bytes(done.min(total)), format_bytes(total))),
        };
        Step { phase, text: format!("{title}: {amount}"), done_bytes, total_bytes }
    }
}
