//! `docker top` and `docker stats`: a container's processes, and the resources that they use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use skep_os::clock;
use skep_os::try_blocking;
use tokio_stream::wrappers::ReceiverStream;

use super::Engine;
use crate::boxed;
use crate::cgroup::{Cgroup, fields};
use crate::container::*;
use crate::error::{EngineError, Result};
use crate::handle::Container;

/// Clock ticks per second in /proc, on every Linux that skep supports.
const TICKS: u64 = 100;
const NANOS_PER_TICK: u64 = 1_000_000_000 / TICKS;
const PERIOD: Duration = Duration::from_secs(1);

impl Engine {
    /// Lists a container's processes. `ps_args` has options of `ps`.
    #[boxed]
    pub async fn top(&self, key: &str, ps_args: &str) -> Result<Top> {
        let record = self.find(key)?.record();
        if !record.state.status.is_alive() {
            return Err(EngineError::NotRunning(record.id.to_string()));
        }
        let options = crate::top::Options::parse(ps_args)?;
        // Viewers may list processes, and `$(NAME)` puts the values of Secrets into arguments.
        let hides_arguments = record.setup().is_some_and(|setup| setup.has_secret_variables);
        let cgroup = self.cgroup(&record);
        Ok(skep_os::blocking(move || crate::top::list(&cgroup.pids(), &options, hides_arguments)).await)
    }

    /// Returns one reading, with an earlier one as `previous` unless `one_shot`.
    #[boxed]
    pub async fn stats(&self, key: &str, one_shot: bool) -> Result<Stats> {
        let container = self.find(key)?;
        let previous = if one_shot { None } else { Some(self.sample(&container).await?) };
        if !one_shot {
            tokio::time::sleep(PERIOD).await;
        }
        let current = self.sample(&container).await?;
        Ok(Stats { id: container.id.to_string(), name: container.name(), current, previous })
    }

    /// Returns the processor time of a running container, which is far cheaper than a whole reading. Blocks.
    pub fn cpu_time(&self, key: &str) -> Option<Duration> {
        let cgroup = self.cgroup(&*self.inspect(key).ok()?);
        let time = match cgroup.is_v2() {
            true => Duration::from_micros(cgroup.field("cpu", "cpu.stat", "usage_usec")),
            false => Duration::from_nanos(cgroup.number("cpuacct", "cpuacct.usage")),
        };
        (!time.is_zero()).then_some(time)
    }

    /// Returns [`StatsSample::working_set`] of a running container, without reading a whole sample. Blocks.
    pub fn working_set(&self, key: &str) -> Option<u64> {
        let cgroup = self.cgroup(&*self.inspect(key).ok()?);
        let (usage, cache) = if cgroup.is_v2() {
            ("memory.current", "inactive_file")
        } else {
            ("memory.usage_in_bytes", "total_inactive_file")
        };
        let used = cgroup.number("memory", usage);
        (used > 0).then(|| used.saturating_sub(cgroup.field("memory", "memory.stat", cache)))
    }

    /// Returns one reading of each container that runs. Blocks.
    pub fn sample_all(&self) -> Vec<(Arc<ContainerRecord>, StatsSample)> {
        let running = self.list(ListOptions { all: false }).into_iter().filter(|record| record.state.pid > 0);
        running
            .map(|record| {
                let mut sample = sample(&self.cgroup(&record), record.state.pid);
                // The host's traffic is not the container's, and a pod's counts once.
                let is_own =
                    NetworkChoice::of(&record.host_config) != NetworkChoice::Host && *record.main_id() == record.id;
                sample.networks.retain(|_, _| is_own);
                (record, sample)
            })
            .collect()
    }

    /// Returns a reading every second until the container is removed. They are empty while it does not run.
    #[boxed]
    pub async fn stats_stream(&self, key: &str) -> Result<StatsStream> {
        let container = self.find(key)?;
        let (sender, receiver) = tokio::sync::mpsc::channel(2);
        let engine = self.clone();
        let mut run_state = container.run_state.subscribe();
        self.inner.tasks.spawn(async move {
            let mut previous = None;
            let mut clock = tokio::time::interval(PERIOD);
            loop {
                tokio::select! {
                    _ = clock.tick() => {}
                    gone = run_state.wait_for(|l| l.removed) => { drop(gone); return }
                    () = sender.closed() => return,
                    () = engine.inner.closing.cancelled() => return,
                }
                let Ok(current) = engine.sample(&container).await else { return };
                let stats =
                    Stats { id: container.id.to_string(), name: container.name(), current: current.clone(), previous };
                previous = Some(current);
                if sender.send(stats).await.is_err() {
                    return;
                }
            }
        });
        Ok(ReceiverStream::new(receiver).boxed())
    }

    async fn sample(&self, container: &Arc<Container>) -> Result<StatsSample> {
        let state = container.record().state.clone();
        if !state.status.is_alive() {
            return Ok(StatsSample { read: clock::now(), ..StatsSample::default() });
        }
        let cgroup = self.cgroup(&container.record());
        try_blocking(move || Ok(sample(&cgroup, state.pid))).await
    }
}

fn sample(cgroup: &Cgroup, pid: i32) -> StatsSample {
    let mut sample = StatsSample { read: clock::now(), cgroup_v2: cgroup.is_v2(), ..StatsSample::default() };
    (sample.system_cpu, sample.online_cpus) = system_cpu();
    sample.networks = networks(pid);
    if cgroup.is_v2() {
        sample_v2(cgroup, &mut sample)
    } else {
        sample_v1(cgroup, &mut sample)
    }
    let host = skep_os::memory::total_bytes();
    if sample.memory_limit == 0 || sample.memory_limit > host {
        sample.memory_limit = host;
    }
    sample
}

fn sample_v1(cgroup: &Cgroup, sample: &mut StatsSample) {
    sample.cpu_total = cgroup.number("cpuacct", "cpuacct.usage");
    sample.cpu_per_core =
        cgroup.read("cpuacct", "cpuacct.usage_percpu").split_whitespace().filter_map(|n| n.parse().ok()).collect();
    sample.cpu_user = cgroup.field("cpuacct", "cpuacct.stat", "user") * NANOS_PER_TICK;
    sample.cpu_kernel = cgroup.field("cpuacct", "cpuacct.stat", "system") * NANOS_PER_TICK;
    sample.throttling_periods = cgroup.field("cpu", "cpu.stat", "nr_periods");
    sample.throttled_periods = cgroup.field("cpu", "cpu.stat", "nr_throttled");
    sample.throttled_time = cgroup.field("cpu", "cpu.stat", "throttled_time");
    sample.memory_usage = cgroup.number("memory", "memory.usage_in_bytes");
    sample.memory_max_usage = cgroup.number("memory", "memory.max_usage_in_bytes");
    sample.memory_limit = cgroup.number("memory", "memory.limit_in_bytes");
    sample.memory_failcnt = cgroup.number("memory", "memory.failcnt");
    sample.memory_stats = owned(&cgroup.read("memory", "memory.stat"));
    sample.pids_current = cgroup.tasks();
    sample.pids_limit = cgroup.number("pids", "pids.max");
    let text = cgroup.read("blkio", "blkio.throttle.io_service_bytes_recursive");
    let text = if text.is_empty() { cgroup.read("blkio", "blkio.throttle.io_service_bytes") } else { text };
    sample.blkio = text.lines().filter_map(blkio_v1).collect();
    let text = cgroup.read("blkio", "blkio.throttle.io_serviced_recursive");
    sample.disk_operations = ["read", "write"]
        .map(|op| text.lines().filter_map(blkio_v1).filter(|row| row.op == op).map(|row| row.value).sum());
}

fn sample_v2(cgroup: &Cgroup, sample: &mut StatsSample) {
    let cpu = owned(&cgroup.read("cpu", "cpu.stat"));
    let micros = |key: &str| cpu.get(key).copied().unwrap_or(0) * 1000;
    sample.cpu_total = micros("usage_usec");
    sample.cpu_user = micros("user_usec");
    sample.cpu_kernel = micros("system_usec");
    sample.throttling_periods = micros("nr_periods") / 1000;
    sample.throttled_periods = micros("nr_throttled") / 1000;
    sample.throttled_time = micros("throttled_usec");
    sample.memory_usage = cgroup.number("memory", "memory.current");
    sample.memory_max_usage = cgroup.number("memory", "memory.peak");
    sample.memory_limit = cgroup.number("memory", "memory.max");
    sample.memory_stats = owned(&cgroup.read("memory", "memory.stat"));
    sample.pids_current = cgroup.tasks();
    sample.pids_limit = cgroup.number("pids", "pids.max");
    let text = cgroup.read("io", "io.stat");
    sample.blkio = text.lines().flat_map(blkio_v2).collect();
    sample.disk_operations = ["rios=", "wios="]
        .map(|key| text.split_whitespace().filter_map(|field| field.strip_prefix(key)?.parse::<u64>().ok()).sum());
}

fn owned(text: &str) -> BTreeMap<String, u64> {
    fields(text).map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Parses `8:0 Read 4096`.
fn blkio_v1(line: &str) -> Option<BlkioEntry> {
    let mut words = line.split_whitespace();
    let (major, minor) = words.next()?.split_once(':')?;
    let op = words.next()?.to_ascii_lowercase();
    Some(BlkioEntry { major: major.parse().ok()?, minor: minor.parse().ok()?, op, value: words.next()?.parse().ok()? })
}

/// Parses `8:0 rbytes=4096 wbytes=0 …`.
fn blkio_v2(line: &str) -> Vec<BlkioEntry> {
    let mut words = line.split_whitespace();
    let device =
        words.next().and_then(|d| d.split_once(':')).and_then(|(a, b)| Some((a.parse().ok()?, b.parse().ok()?)));
    let Some((major, minor)) = device else { return Vec::new() };
    words
        .filter_map(|word| {
            let (key, value) = word.split_once('=')?;
            let op = match key {
                "rbytes" => "read",
                "wbytes" => "write",
                _ => return None,
            };
            Some(BlkioEntry { major, minor, op: op.to_owned(), value: value.parse().ok()? })
        })
        .collect()
}

/// Time of all CPUs since boot, in nanoseconds, and the number of CPUs.
fn system_cpu() -> (u64, u32) {
    let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let total = text.lines().next().map_or(0, |line| {
        // user nice system idle iowait irq softirq steal; user includes guest time.
        line.split_whitespace().skip(1).take(8).filter_map(|n| n.parse::<u64>().ok()).sum::<u64>()
    });
    let cpus = text.lines().filter(|l| l.starts_with("cpu") && !l.starts_with("cpu ")).count();
    (total * NANOS_PER_TICK, u32::try_from(cpus).unwrap_or(1))
}

fn networks(pid: i32) -> BTreeMap<String, NetworkStats> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/net/dev")).unwrap_or_default();
    text.lines().skip(2).filter_map(network).filter(|(name, _)| name != "lo").collect()
}

/// Parses `eth0: bytes packets errs drop fifo frame compressed multicast | bytes packets errs drop …`.
fn network(line: &str) -> Option<(String, NetworkStats)> {
    let (name, rest) = line.split_once(':')?;
    let n: Vec<u64> = rest.split_whitespace().filter_map(|n| n.parse().ok()).collect();
    let at = |index: usize| n.get(index).copied().unwrap_or(0);
    let stats = NetworkStats {
        rx_bytes: at(0),
        rx_packets: at(1),
        rx_errors: at(2),
        rx_dropped: at(3),
        tx_bytes: at(8),
        tx_packets: at(9),
        tx_errors: at(10),
        tx_dropped: at(11),
    };
    Some((name.trim().to_owned(), stats))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statistics_are_parsed_from_kernel_files() {
        let (name, stats) = network("  eth0: 1 2 3 4 5 6 7 8 9 10 11 12 0 0 0 0").unwrap();
        assert_eq!((name.as_str(), stats.rx_bytes, stats.tx_bytes, stats.tx_dropped), ("eth0", 1, 9, 12));
        let entry = blkio_v1("8:16 Read 4096").unwrap();
        assert_eq!((entry.major, entry.minor, entry.op.as_str(), entry.value), (8, 16, "read", 4096));
        assert_eq!(blkio_v2("8:0 rbytes=1 wbytes=2 rios=3").len(), 2);
    }
}
