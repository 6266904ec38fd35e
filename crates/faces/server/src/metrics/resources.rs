//! Prometheus metrics of resource usage. The metrics of containers have cAdvisor's names, and the metrics of the host
//! have the node exporter's names.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use skep_engine::container::{ContainerRecord, NetworkStats, StatsSample};
use skep_telemetry::host::{CPU_MODES, Counters, Space};

use super::Page;
use crate::state::ServerState;
use skep_observer::seconds;

/// Only these labels of a container are shown. Others may have passwords.
const LABELS: [(&str, &str); 8] = [
    ("com.docker.compose.project", "container_label_com_docker_compose_project"),
    ("com.docker.compose.service", "container_label_com_docker_compose_service"),
    ("com.docker.stack.namespace", "container_label_com_docker_stack_namespace"),
    ("com.docker.swarm.node.id", NODE_LABEL),
    ("com.docker.swarm.service.id", "container_label_com_docker_swarm_service_id"),
    ("com.docker.swarm.service.name", "container_label_com_docker_swarm_service_name"),
    ("com.docker.swarm.task.id", "container_label_com_docker_swarm_task_id"),
    ("com.docker.swarm.task.name", "container_label_com_docker_swarm_task_name"),
];
const NODE_LABEL: &str = "container_label_com_docker_swarm_node_id";

type Reading = fn(&ContainerRecord, &StatsSample) -> f64;

const READINGS: [(&str, Reading); 19] = [
    ("last_seen", |_, it| it.read.0 as f64 / 1e9),
    ("start_time_seconds", |it, _| it.state.started_at.0 as f64 / 1e9),
    ("cpu_usage_seconds_total", |_, it| it.cpu_total as f64 / 1e9),
    ("cpu_user_seconds_total", |_, it| it.cpu_user as f64 / 1e9),
    ("cpu_system_seconds_total", |_, it| it.cpu_kernel as f64 / 1e9),
    ("cpu_cfs_periods_total", |_, it| it.throttling_periods as f64),
    ("cpu_cfs_throttled_periods_total", |_, it| it.throttled_periods as f64),
    ("cpu_cfs_throttled_seconds_total", |_, it| it.throttled_time as f64 / 1e9),
    ("memory_usage_bytes", |_, it| it.memory_usage as f64),
    ("memory_working_set_bytes", |_, it| it.working_set() as f64),
    ("memory_rss", |_, it| it.memory_stat("total_rss", "anon") as f64),
    ("memory_cache", |_, it| it.memory_stat("total_cache", "file") as f64),
    ("spec_memory_limit_bytes", |it, _| it.host_config.memory as f64),
    ("fs_reads_bytes_total", |_, it| it.disk_bytes("read") as f64),
    ("fs_writes_bytes_total", |_, it| it.disk_bytes("write") as f64),
    ("fs_reads_total", |_, it| it.disk_operations[0] as f64),
    ("fs_writes_total", |_, it| it.disk_operations[1] as f64),
    ("threads", |_, it| it.pids_current as f64),
    // Dashboards count containers by it. It is not split by state.
    ("tasks_state", |_, it| it.pids_current as f64),
];

type NetworkReading = fn(&NetworkStats) -> u64;

/// Each has the column of the host's own interfaces, if those count it too.
const NETWORK_READINGS: [(&str, NetworkReading, Option<usize>); 8] = [
    ("receive_bytes", |it| it.rx_bytes, Some(0)),
    ("receive_errors", |it| it.rx_errors, None),
    ("receive_packets", |it| it.rx_packets, None),
    ("receive_packets_dropped", |it| it.rx_dropped, None),
    ("transmit_bytes", |it| it.tx_bytes, Some(1)),
    ("transmit_errors", |it| it.tx_errors, None),
    ("transmit_packets", |it| it.tx_packets, None),
    ("transmit_packets_dropped", |it| it.tx_dropped, None),
];
/// The kernel's default period for a limit of CPU time, in microseconds.
const CPU_PERIOD: f64 = 100_000.0;

/// Returns a container's quota of CPU time and its period, in microseconds.
fn cpu_limit(record: &ContainerRecord) -> Option<[f64; 2]> {
    let config = &record.host_config;
    if config.nano_cpus > 0 {
        return Some([config.nano_cpus as f64 * CPU_PERIOD / 1e9, CPU_PERIOD]);
    }
    let period = if config.cpu_period > 0 { config.cpu_period as f64 } else { CPU_PERIOD };
    (config.cpu_quota > 0).then_some([config.cpu_quota as f64, period])
}

impl Page {
    /// Declares a counter or a gauge, by Prometheus' convention for names.
    fn family<'a>(&mut self, name: &str, samples: impl IntoIterator<Item = (Vec<(&'a str, &'a str)>, f64)>) {
        self.declare(name, if name.ends_with("_total") { "counter" } else { "gauge" });
        samples.into_iter().for_each(|(labels, value)| self.sample(name, &labels, value));
    }

    pub(super) fn resources(&mut self, state: &ServerState) {
        let host = Counters::read();
        self.containers(state, &host);
        self.host(&host);
        self.file_systems(&state.about().data_root.to_string_lossy());
        // swarmprom's dashboards join on it.
        if let Some(id) = state.node().info().node_id {
            let labels = [("node_id", id.as_str()), (NODE_LABEL, id.as_str()), ("node_name", &skep_node::hostname())];
            self.gauge("node_meta", &labels, 1);
        }
    }

    fn containers(&mut self, state: &ServerState, host: &Counters) {
        let samples = state.engine().sample_all();
        let ids = Vec::from_iter(samples.iter().map(|(record, _)| format!("/docker/{}", record.id)));
        let labelled = || {
            samples.iter().zip(&ids).map(|((record, sample), id)| {
                let own =
                    [("id", &**id), ("name", record.name.trim_start_matches('/')), ("image", &record.config.image)];
                let shown = LABELS.iter().filter_map(|(key, name)| Some((*name, &**record.config.labels.get(*key)?)));
                (Vec::from_iter(own.into_iter().chain(shown)), record, sample)
            })
        };
        for (name, read) in READINGS {
            self.family(
                &format!("container_{name}"),
                labelled().map(|(labels, record, it)| (labels, read(record, it))),
            );
        }
        for (column, name) in ["container_spec_cpu_quota", "container_spec_cpu_period"].into_iter().enumerate() {
            self.family(name, labelled().filter_map(|(labels, record, _)| Some((labels, cpu_limit(record)?[column]))));
        }
        for (counter, read, column) in NETWORK_READINGS {
            let own = labelled().flat_map(|(labels, _, sample)| {
                sample
                    .networks
                    .iter()
                    .map(move |(name, it)| ([&labels[..], &[("interface", name)]].concat(), read(it) as f64))
            });
            let root = host
                .interfaces
                .iter()
                .filter_map(|(name, it)| Some((vec![("id", "/"), ("interface", name)], it[column?])));
            self.family(&format!("container_network_{counter}_total"), own.chain(root));
        }
    }

    fn host(&mut self, host: &Counters) {
        self.gauge("machine_cpu_cores", &[], host.cpus.len());
        self.gauge("machine_memory_bytes", &[], skep_os::memory::total_bytes());
        self.gauge("node_time_seconds", &[], seconds());
        self.gauge("node_boot_time_seconds", &[], host.boot_time);
        let times = host.cpus.iter().flat_map(|(cpu, seconds)| {
            CPU_MODES.iter().zip(seconds).map(move |(mode, it)| (vec![("cpu", &**cpu), ("mode", mode)], *it))
        });
        self.family("node_cpu_seconds_total", times);
        for (minutes, load) in [1, 5, 15].iter().zip(&host.load) {
            self.gauge(&format!("node_load{minutes}"), &[], load);
        }
        for name in ["MemTotal", "MemFree", "MemAvailable", "Buffers", "Cached", "Slab", "SwapTotal", "SwapFree"] {
            self.family(&format!("node_memory_{name}_bytes"), host.memory.get(name).map(|it| (Vec::new(), *it)));
        }
        for (column, name) in ["read_bytes", "written_bytes", "reads_completed", "writes_completed"].iter().enumerate()
        {
            let disks = host.disks.iter().map(|(device, it)| (vec![("device", &**device)], it[column]));
            self.family(&format!("node_disk_{name}_total"), disks);
        }
        for (column, name) in ["receive", "transmit"].iter().enumerate() {
            let interfaces = host.interfaces.iter().map(|(device, it)| (vec![("device", &**device)], it[column]));
            self.family(&format!("node_network_{name}_bytes_total"), interfaces);
        }
    }

    /// The root, and the data root if it has a file system of its own.
    fn file_systems(&mut self, data_root: &str) {
        let mut paths = vec!["/", data_root];
        paths.dedup_by_key(|path| std::fs::metadata(path).map(|it| it.dev()).ok());
        for (column, name) in ["size", "free", "avail"].iter().enumerate() {
            let spaces = paths.iter().map(|path| (vec![("mountpoint", *path)], Space::of(Path::new(path))));
            self.family(
                &format!("node_filesystem_{name}_bytes"),
                spaces.map(|(labels, it)| (labels, [it.size, it.free, it.available][column] as f64)),
            );
        }
    }
}
