//! Prometheus metrics of the leader's control loops that have run on this host.

use skep_model::Timestamp;
use skep_node::Loops;

use super::Page;

const LAST_RUN: &str = "skep_loop_last_run_timestamp_seconds";
const LAST_ERROR: &str = "skep_loop_last_error_timestamp_seconds";
const ERRORS: &str = "skep_loop_errors_total";
const PANICS: &str = "skep_loop_panics_total";

impl Page {
    pub(super) fn loops(&mut self, loops: &Loops) {
        let statuses = loops.statuses();
        let seconds = |at: Timestamp| at.since(Timestamp::ZERO).as_secs();
        self.declare(LAST_RUN, "gauge");
        for (name, status) in &statuses {
            self.sample(LAST_RUN, &[("loop", name)], status.last_run.map_or(0, seconds));
        }
        self.declare(LAST_ERROR, "gauge");
        for (name, status) in &statuses {
            if let Some(error) = &status.last_error {
                self.sample(LAST_ERROR, &[("loop", name), ("error", &error.text)], seconds(error.at));
            }
        }
        self.declare(ERRORS, "counter");
        statuses.iter().for_each(|(name, status)| self.sample(ERRORS, &[("loop", name)], status.errors));
        self.declare(PANICS, "counter");
        statuses.iter().for_each(|(name, status)| self.sample(PANICS, &[("loop", name)], status.panics));
    }
}
