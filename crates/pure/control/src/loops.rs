//! Tracks the health of a manager's background loop: the backoff after an error or panic, and when failures deserve an
//! alert.
//!
//! The crate `node` runs the loops and records their outcomes here. Metrics and alerts read the result.

use std::time::Duration;

use skep_model::Timestamp;

/// Pause after a loop's first error or panic. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_RETRY: Duration = Duration::from_secs(2);
const LONGEST_RESTART: Duration = Duration::from_secs(10);
/// Errors are a problem once no round has succeeded for this long. Single ones are usual, as when a write is overtaken.
const TOLERATED: Duration = Duration::from_mins(1);
/// Time for which a panic stays a problem, beyond the delay of alerts.
const PANIC_REMEMBERED: Duration = Duration::from_mins(10);
/// Limit of an error's text, in characters.
const MAX_ERROR: usize = 300;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoopStatus {
    /// The end of its last round, whatever the outcome.
    pub last_run: Option<Timestamp>,
    /// Errors since the daemon started, panics included.
    pub errors: u64,
    pub panics: u64,
    pub last_error: Option<LoopError>,
    last_panic: Option<LoopError>,
    /// The first error since the last round that succeeded.
    failing_since: Option<Timestamp>,
    errors_in_a_row: u32,
    /// Panics that each came soon after the one before.
    panics_in_a_row: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoopError {
    pub at: Timestamp,
    pub text: String,
}

impl LoopStatus {
    pub fn succeeded(&mut self, now: Timestamp) {
        self.last_run = Some(now);
        self.stopped();
    }

    /// Records that the loop has nothing to do any more, as on a manager that no longer leads.
    pub fn stopped(&mut self) {
        self.failing_since = None;
        self.errors_in_a_row = 0;
    }

    /// Records an error. Returns the pause before the next try.
    pub fn failed(&mut self, text: &str, now: Timestamp) -> Duration {
        self.last_run = Some(now);
        self.errors += 1;
        self.last_error = Some(LoopError { at: now, text: format!("{text:.MAX_ERROR$}") });
        self.failing_since.get_or_insert(now);
        self.errors_in_a_row = self.errors_in_a_row.saturating_add(1);
        pause(self.errors_in_a_row, LONGEST_RETRY)
    }

    /// Records a panic. Returns the pause before the loop starts again.
    pub fn panicked(&mut self, text: &str, now: Timestamp) -> Duration {
        let follows_another = self.last_panic.as_ref().is_some_and(|last| now.since(last.at) < TOLERATED);
        self.panics_in_a_row = if follows_another { self.panics_in_a_row.saturating_add(1) } else { 1 };
        self.panics += 1;
        self.failed(text, now);
        self.last_panic.clone_from(&self.last_error);
        pause(self.panics_in_a_row, LONGEST_RESTART)
    }

    /// Returns the error that an alert should tell of. A single panic outlasts `alert_delay`, so that it is one.
    pub fn problem(&self, alert_delay: Duration, now: Timestamp) -> Option<&LoopError> {
        let is_recent = |panic: &&LoopError| now.since(panic.at) < alert_delay.saturating_add(PANIC_REMEMBERED);
        match self.failing_since {
            Some(since) if now.since(since) >= TOLERATED => self.last_error.as_ref(),
            Some(_) | None => self.last_panic.as_ref().filter(is_recent),
        }
    }
}

/// The pause after the `nth` failure in a row, which counts from 1.
fn pause(nth: u32, longest: Duration) -> Duration {
    FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(nth - 1)).min(longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_secs(30);

    fn problem_at(status: &LoopStatus, second: i64) -> Option<&str> {
        status.problem(DELAY, Timestamp::from_secs(second)).map(|error| error.text.as_str())
    }

    #[test]
    fn errors_are_a_problem_only_while_no_round_succeeds_for_a_minute() {
        let mut status = LoopStatus::default();
        let pauses = Vec::from_iter((0..7).map(|second| status.failed("no", Timestamp::from_secs(second)).as_millis()));
        assert_eq!(pauses, [100, 200, 400, 800, 1600, 2000, 2000]);
        assert_eq!([problem_at(&status, 59), problem_at(&status, 60)], [None, Some("no")]);
        status.succeeded(Timestamp::from_secs(61));
        assert_eq!(problem_at(&status, 200), None);
        assert_eq!(status.errors, 7);
    }

    #[test]
    fn one_panic_is_a_problem_for_longer_than_the_delay_of_alerts() {
        let mut status = LoopStatus::default();
        status.panicked("it panicked", Timestamp::ZERO);
        status.succeeded(Timestamp::from_secs(1));
        assert_eq!([problem_at(&status, 629), problem_at(&status, 630)], [Some("it panicked"), None]);
    }

    #[test]
    fn a_loop_that_keeps_panicking_waits_longer_although_rounds_succeed_in_between() {
        let mut status = LoopStatus::default();
        let mut panic_at = |second| {
            status.succeeded(Timestamp::from_secs(second));
            status.panicked("", Timestamp::from_secs(second)).as_millis()
        };
        assert_eq!([0, 1, 2, 100].map(&mut panic_at), [100, 200, 400, 100]);
    }
}
