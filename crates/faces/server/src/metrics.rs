//! This host's metrics for Prometheus. The metrics have the same names as those of dockerd, swarmkit and Traefik.

mod automation;
mod loops;
mod paths;
mod resources;
mod services;
mod stacks;
mod visitors;
mod volumes;

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use axum::response::{IntoResponse, Response};
use skep_api::node::state_word;
use skep_engine::container::{ListOptions, Status};
use skep_engine::metrics::{BUCKETS, Histogram};
use skep_proxy::Counts;

use crate::host;
use crate::state::ServerState;

const NODE_STATES: [&str; 4] = ["unknown", "down", "ready", "disconnected"];
const TASK_STATES: [&str; 14] = [
    "new",
    "pending",
    "assigned",
    "accepted",
    "preparing",
    "ready",
    "starting",
    "running",
    "complete",
    "shutdown",
    "failed",
    "rejected",
    "remove",
    "orphaned",
];

/// With `resources`, the page also has what cAdvisor and the node exporter would report.
pub(crate) async fn page(state: ServerState, resources: bool) -> Response {
    response(text(state, resources).await)
}

pub(crate) fn response(text: String) -> Response {
    ([("content-type", "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
}

pub(crate) async fn text(state: ServerState, resources: bool) -> String {
    let text = skep_os::blocking(move || {
        let mut page = Page::default();
        page.engine(&state);
        page.swarm(&state);
        page.proxy(&state);
        page.visitors(&state);
        page.paths(&state.node().net().paths());
        if resources {
            page.resources(&state);
        }
        page.0
    });
    text.await
}

/// Prometheus' text format.
#[derive(Default)]
struct Page(String);

impl Page {
    fn declare(&mut self, name: &str, kind: &str) {
        let _ = writeln!(self.0, "# TYPE {name} {kind}");
    }

    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        let escape = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        let labels: Vec<String> = labels.iter().map(|(key, value)| format!("{key}=\"{}\"", escape(value))).collect();
        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let _ = writeln!(self.0, "{name}{labels} {value}");
    }

    fn gauge(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.declare(name, "gauge");
        self.sample(name, labels, value);
    }

    fn counter(&mut self, name: &str, value: u64) {
        self.declare(name, "counter");
        self.sample(name, &[], value);
    }

    /// Counts objects by state. Every state has a sample, so that alerts can compare it with zero.
    fn by_state(&mut self, name: &str, states: &[&str], objects: impl Iterator<Item = &'static str>) {
        let objects: Vec<&str> = objects.collect();
        self.declare(name, "gauge");
        for state in states {
            self.sample(name, &[("state", state)], objects.iter().filter(|own| *own == state).count());
        }
    }

    fn proxy(&mut self, state: &ServerState) {
        const LABELS: [&str; 5] = ["entrypoint", "router", "service", "code", "method"];
        let all = state.node().proxy_counts();
        let statuses: Vec<String> = all.iter().map(|row| row.status.to_string()).collect();
        for (kind, dropped) in [("entrypoint", &LABELS[1..3]), ("router", &LABELS[..1]), ("service", &LABELS[..2])] {
            let mut sums: BTreeMap<Vec<(&str, &str)>, Counts> = BTreeMap::new();
            for (row, status) in all.iter().zip(&statuses) {
                let values = [row.entry_point.as_str(), &row.router, &row.service, status, &row.method];
                let labels = LABELS.into_iter().zip(values).filter(|(name, _)| !dropped.contains(name));
                sums.entry(labels.chain([("protocol", "http")]).collect()).or_default().add(&row.counts);
            }
            let [requests, bytes, duration] = ["requests_total", "responses_bytes_total", "request_duration_seconds"]
                .map(|name| format!("traefik_{kind}_{name}"));
            self.declare(&requests, "counter");
            sums.iter().for_each(|(labels, sum)| self.sample(&requests, labels, sum.requests));
            self.declare(&bytes, "counter");
            sums.iter().for_each(|(labels, sum)| self.sample(&bytes, labels, sum.response_bytes));
            self.declare(&duration, "histogram");
            for (labels, sum) in &sums {
                for (bound, count) in skep_proxy::BUCKETS
                    .iter()
                    .map(f64::to_string)
                    .zip(sum.buckets)
                    .chain([("+Inf".to_owned(), sum.requests)])
                {
                    self.sample(&format!("{duration}_bucket"), &[&labels[..], &[("le", &bound)]].concat(), count);
                }
                self.sample(&format!("{duration}_sum"), labels, sum.seconds);
                self.sample(&format!("{duration}_count"), labels, sum.requests);
            }
        }
    }

    fn engine(&mut self, state: &ServerState) {
        let (about, host, counters) = (state.about(), host::facts(), state.engine().counters());
        let info = [
            ("architecture", host.machine.as_str()),
            ("commit", &about.git_commit),
            ("daemon_id", &about.id),
            ("graphdriver", "overlay2"),
            ("kernel", &host.kernel),
            ("os", &host.operating_system),
            ("os_type", "linux"),
            ("os_version", &host.os_version),
            ("version", &about.version),
        ];
        self.gauge("engine_daemon_engine_info", &info, 1);
        self.gauge("engine_daemon_engine_cpus_cpus", &[], host.cpus);
        self.gauge("engine_daemon_engine_memory_bytes", &[], host.memory_bytes);
        self.gauge("process_open_fds", &[], host.open_files);
        let containers =
            state.engine().list(ListOptions { all: true }).into_iter().map(|record| match record.state.status {
                Status::Running | Status::Paused => record.state.status.as_str(),
                _ => "stopped",
            });
        self.by_state("engine_daemon_container_states_containers", &["paused", "running", "stopped"], containers);
        let (events, listeners) = state.engine().events().counts();
        self.counter("engine_daemon_events_total", events);
        self.gauge("engine_daemon_events_subscribers_total", &[], listeners);
        self.counter("engine_daemon_health_checks_total", counters.health_checks);
        self.counter("engine_daemon_health_checks_failed_total", counters.failed_health_checks);
        self.actions("engine_daemon_container_actions_seconds", counters.container_actions);
        self.actions("engine_daemon_network_actions_seconds", counters.network_actions);
    }

    fn actions(&mut self, name: &str, histograms: BTreeMap<&str, Histogram>) {
        self.declare(name, "histogram");
        for (action, histogram) in histograms {
            let buckets = BUCKETS.iter().map(f64::to_string).zip(histogram.buckets);
            for (bound, count) in buckets.chain([("+Inf".to_owned(), histogram.count)]) {
                self.sample(&format!("{name}_bucket"), &[("action", action), ("le", &bound)], count);
            }
            self.sample(&format!("{name}_sum"), &[("action", action)], histogram.sum);
            self.sample(&format!("{name}_count"), &[("action", action)], histogram.count);
        }
    }

    fn swarm(&mut self, state: &ServerState) {
        let info = state.node().info();
        self.gauge("swarm_node_manager", &[], u8::from(info.control_available));
        let Some(node) = info.node_id else { return };
        self.gauge("swarm_node_info", &[("node_id", node.as_str()), ("swarm_id", &info.cluster_id)], 1);
        let Ok(view) = state.node().view() else { return };
        self.gauge("swarm_manager_leader", &[], u8::from(state.node().managers().leader == Some(node)));
        self.by_state("swarm_manager_nodes", &NODE_STATES, view.nodes().map(|node| state_word(node.status.state)));
        self.by_state("swarm_manager_tasks_total", &TASK_STATES, view.tasks().map(|task| task.status.state.as_str()));
        self.gauge("swarm_manager_services_total", &[], view.services().count());
        self.gauge("swarm_manager_networks_total", &[], view.networks().count());
        self.gauge("swarm_manager_secrets_total", &[], view.secrets().count());
        self.gauge("swarm_manager_configs_total", &[], view.configs().count());
        self.loops(state.node().loops());
        self.services(&view);
        self.stacks(&view);
        self.automation(&view);
        self.quotas(&view);
        self.volumes(&view);
    }
}
