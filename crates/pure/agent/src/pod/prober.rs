//! The state of one probe (startup, readiness or liveness) of a running container: when it runs next, and whether it
//! has passed or failed.

use std::time::Duration;

use skep_model::services::lifecycle::{Probe, ProbeKind};

use super::Outcome;

/// Interval of a readiness probe that has never passed, because updates wait for it.
const EAGER_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default)]
pub(super) struct Prober {
    is_testing: bool,
    has_tested: bool,
    has_ever_passed: bool,
    /// Results in a row. One of the two is 0.
    passes: u32,
    failures: u32,
    /// `None` until a threshold is reached.
    pub(super) has_passed: Option<bool>,
    pub(super) last_error: String,
}

impl Prober {
    /// For a probe that an earlier daemon has seen pass.
    pub(super) fn passed() -> Self {
        Self { has_tested: true, has_ever_passed: true, has_passed: Some(true), ..Self::default() }
    }

    /// Returns the time until the next test, unless one is under way.
    pub(super) fn next_test(&mut self, probe: &Probe, kind: ProbeKind) -> Option<Duration> {
        if std::mem::replace(&mut self.is_testing, true) {
            return None;
        }
        let is_eager = kind == ProbeKind::Readiness && !self.has_ever_passed && self.passes == 0;
        Some(match self.has_tested {
            false => probe.delay,
            true if is_eager => probe.interval.min(EAGER_INTERVAL),
            true => probe.interval,
        })
    }

    pub(super) fn record(&mut self, probe: &Probe, outcome: Outcome) {
        self.is_testing = false;
        self.has_tested = true;
        match outcome {
            Outcome::Passed => (self.passes, self.failures) = (self.passes.saturating_add(1), 0),
            Outcome::Failed(error) | Outcome::Barred(error) => {
                (self.passes, self.failures) = (0, self.failures.saturating_add(1));
                // A text that differs in each test would be an entry in the swarm's log each time.
                if self.failures == 1 || self.failures == probe.failures {
                    self.last_error = error;
                }
            }
            Outcome::Inconclusive | Outcome::MustWait(_) => {}
        }
        if self.passes >= probe.successes {
            self.has_passed = Some(true);
            self.has_ever_passed = true;
        } else if self.failures >= probe.failures {
            self.has_passed = Some(false);
        }
    }
}
