//! Counters of the engine, for Prometheus.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

use skep_os::locked;

/// Upper bounds of a histogram's buckets in seconds: Prometheus' defaults, as in dockerd.
pub const BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

#[derive(Clone, Debug, Default)]
pub struct Histogram {
    /// Number of values up to each of [`BUCKETS`].
    pub buckets: [u64; BUCKETS.len()],
    pub count: u64,
    pub sum: f64,
}

impl Histogram {
    fn observe(&mut self, begun: Instant) {
        let seconds = begun.elapsed().as_secs_f64();
        self.count += 1;
        self.sum += seconds;
        self.buckets.iter_mut().zip(BUCKETS).for_each(|(count, bound)| *count += u64::from(seconds <= bound));
    }
}

#[derive(Clone, Debug, Default)]
pub struct Counters {
    /// Durations of `create`, `start` and `delete`.
    pub container_actions: BTreeMap<&'static str, Histogram>,
    /// Durations of `allocate`, `connect` and `release`.
    pub network_actions: BTreeMap<&'static str, Histogram>,
    pub health_checks: u64,
    pub failed_health_checks: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Metrics(Mutex<Counters>);

impl Metrics {
    pub(crate) fn read(&self) -> Counters {
        locked(&self.0).clone()
    }

    pub(crate) fn container_action(&self, action: &'static str, begun: Instant) {
        locked(&self.0).container_actions.entry(action).or_default().observe(begun);
    }

    pub(crate) async fn network_action<T>(&self, action: &'static str, work: impl Future<Output = T>) -> T {
        let begun = Instant::now();
        let result = work.await;
        locked(&self.0).network_actions.entry(action).or_default().observe(begun);
        result
    }

    pub(crate) fn health_check(&self, failed: bool) {
        let mut counters = locked(&self.0);
        counters.health_checks += 1;
        counters.failed_health_checks += u64::from(failed);
    }
}
