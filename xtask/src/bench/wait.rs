//! Polls for a condition without disturbing the benchmark: at most a fifth of the time is spent on checking.

use std::time::{Duration, Instant};

use anyhow::ensure;

const DEADLINE: Duration = Duration::from_mins(5);

/// Waits for a condition, and spends at most a fifth of the time asking.
pub(super) fn poll(what: &str, mut holds: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let asked = Instant::now();
        if holds()? {
            return Ok(());
        }
        ensure!(asked < deadline, "not within {DEADLINE:?}: {what}");
        std::thread::sleep((asked.elapsed() * 4).max(Duration::from_millis(50)));
    }
}
