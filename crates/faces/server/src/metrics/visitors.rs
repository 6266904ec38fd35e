//! Prometheus metrics of the swarm's health: requests and errors for each route of the reverse proxy, each service's
//! state, and the problems that monitoring has detected.
//!
//! Every manager reports all of them.

use skep_model::monitoring::usage::RequestCounts;
use skep_os::locked;

use super::Page;
use super::services::labels;
use crate::state::ServerState;

type Field = fn(RequestCounts) -> f64;

const COUNTERS: [(&str, Field); 4] = [
    ("skep_route_requests_total", |counts| counts.requests),
    ("skep_route_errors_total", |counts| counts.errors),
    ("skep_route_slow_requests_total", |counts| counts.slow),
    ("skep_route_request_seconds_total", |counts| counts.seconds),
];

impl Page {
    pub(super) fn visitors(&mut self, state: &ServerState) {
        let Ok(view) = state.node().view() else { return };
        self.declare("skep_service_state", "gauge");
        for (service, row) in skep_monitor::overview::service_rows(&view, skep_os::clock::now()) {
            let [name, stack] = labels(service);
            self.sample("skep_service_state", &[name, stack, ("state", row.health.state.as_str())], 1);
        }
        self.declare("skep_signal", "gauge");
        for abnormal in skep_monitor::signals::abnormal(&view.only()) {
            self.sample("skep_signal", &[("signal", abnormal.signal.kind), ("subject", abnormal.subject)], 1);
        }
        let metrics = locked(&state.observer().metrics);
        for (metric, field) in COUNTERS {
            self.declare(metric, "counter");
            for (id, route, counts) in metrics.traffic.totals() {
                let Some([name, stack]) = view.service(id).map(|service| labels(service)) else { continue };
                self.sample(metric, &[name, stack, ("route", route)], field(counts));
            }
        }
    }
}
