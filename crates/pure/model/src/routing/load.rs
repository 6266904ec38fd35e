//! The messages for measuring a service's load, for autoscaling and canaries. The leader tells the hosts what to
//! measure, and the hosts report CPU, memory and requests. Reports are never stored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{ServiceId, TaskId};

/// Time between a host's readings, while it has a meter.
pub const READING_PERIOD: Duration = Duration::from_secs(2);

/// An order to measure one service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Meter {
    /// The host reports the CPU of the tasks that have run for this long.
    pub cpu_after: Option<Duration>,
    /// It also reports the memory of those tasks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reads_memory: bool,
    /// The proxy counts the service's requests.
    pub counts_requests: bool,
    /// The proxy holds requests while there is no task, and asks for one.
    pub may_sleep: bool,
    /// Rule for requests that neither count as load nor wake the service.
    pub ignore: Option<String>,
    pub canary: Option<CanaryShare>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CanaryShare {
    pub spec_version: u64,
    pub percent: u8,
    pub tasks: BTreeSet<TaskId>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum LoadReport {
    Reading(Reading),
    /// The proxy holds a request for this service, which has no task.
    Wake(ServiceId),
}

/// A host's measurements since its last reading. What it could not measure is left out.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reading {
    pub cores: BTreeMap<TaskId, f64>,
    pub memory_bytes: BTreeMap<TaskId, u64>,
    pub requests: BTreeMap<ServiceId, RequestLoad>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestLoad {
    /// Average over the period.
    pub in_flight: f64,
    /// True if a request was in flight or held at any moment.
    pub was_used: bool,
    /// The counts for the canary with this `spec_version`.
    pub canary: Option<(u64, Comparison)>,
}

/// Requests to a canary and to the old tasks in the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Comparison {
    pub new: Attempts,
    pub old: Attempts,
}

/// First attempts of requests. An error is a status from 500 or no answer, and counts once per client and second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attempts {
    pub requests: u64,
    pub errors: u64,
}

impl Attempts {
    pub fn error_rate(self) -> f64 {
        self.errors as f64 / self.requests.max(1) as f64
    }
}

impl Comparison {
    /// The score at which a canary fails. A canary that is as good as the old tasks reaches it once in so many trials.
    pub const FAILING_SCORE: f64 = 1000.0;

    pub fn add(&mut self, other: &Self) {
        for (own, other) in [(&mut self.new, other.new), (&mut self.old, other.old)] {
            own.requests = own.requests.saturating_add(other.requests);
            own.errors = own.errors.saturating_add(other.errors);
        }
    }

    /// Whether the canary must not pass at the end of its time: it has failed more than twice as often as the old
    /// tasks, and either often or beyond chance.
    pub fn speaks_against_canary(&self) -> bool {
        const DOUBTFUL_SCORE: f64 = 20.0;
        const HIGH_ERROR_RATE: f64 = 0.1;
        let is_worse = self.new.error_rate() > 2.0 * self.old.error_rate();
        is_worse && (self.new.error_rate() >= HIGH_ERROR_RATE || self.score() >= DOUBTFUL_SCORE)
    }

    /// The likelihood ratio of "the canary fails five times as often" to "both fail alike".
    pub fn score(&self) -> f64 {
        const FACTOR: f64 = 5.0;
        let share = self.new.requests as f64 / (self.new.requests as f64 + self.old.requests as f64).max(1.0);
        let all_errors = self.new.errors as f64 + self.old.errors as f64;
        let logarithm = self.new.errors as f64 * FACTOR.ln() - all_errors * ((FACTOR - 1.0) * share + 1.0).ln();
        logarithm.exp().min(Self::FAILING_SCORE * Self::FAILING_SCORE)
    }
}

impl std::fmt::Display for Comparison {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { new, old } = self;
        write!(formatter, "{} errors in {} requests, ", new.errors, new.requests)?;
        write!(formatter, "against {} in {} of the old tasks ", old.errors, old.requests)?;
        write!(formatter, "(score {:.1}, fails early at {})", self.score(), Self::FAILING_SCORE)
    }
}
