//! A container's use of resources, for `docker stats`.

use std::collections::BTreeMap;

use futures_util::stream::BoxStream;
use skep_model::Timestamp;

/// One reading of a container's resource usage.
#[derive(Clone, Debug, Default)]
pub struct StatsSample {
    pub read: Timestamp,
    /// In nanoseconds.
    pub cpu_total: u64,
    pub cpu_kernel: u64,
    pub cpu_user: u64,
    pub cpu_per_core: Vec<u64>,
    /// CPU time of the whole host in nanoseconds, for the percentage.
    pub system_cpu: u64,
    pub online_cpus: u32,
    pub throttled_periods: u64,
    pub throttling_periods: u64,
    pub throttled_time: u64,
    pub memory_usage: u64,
    pub memory_max_usage: u64,
    pub memory_limit: u64,
    pub memory_failcnt: u64,
    pub memory_stats: BTreeMap<String, u64>,
    pub pids_current: u64,
    /// 0 means unlimited.
    pub pids_limit: u64,
    pub blkio: Vec<BlkioEntry>,
    /// Numbers of reads and writes, on all disks.
    pub disk_operations: [u64; 2],
    pub networks: BTreeMap<String, NetworkStats>,
    /// The API shows memory and blkio differently for hosts with cgroup v2.
    pub cgroup_v2: bool,
}

impl StatsSample {
    /// A line of `memory.stat`, by its names in cgroup v1 and v2.
    pub fn memory_stat(&self, v1: &str, v2: &str) -> u64 {
        self.memory_stats.get(if self.cgroup_v2 { v2 } else { v1 }).copied().unwrap_or(0)
    }

    /// The memory that `docker stats` shows: without the cache that the kernel drops first.
    pub fn working_set(&self) -> u64 {
        self.memory_usage.saturating_sub(self.memory_stat("total_inactive_file", "inactive_file"))
    }

    /// `operation` is `read` or `write`.
    pub fn disk_bytes(&self, operation: &str) -> u64 {
        self.blkio.iter().filter(|entry| entry.op == operation).map(|entry| entry.value).sum()
    }
}

#[derive(Clone, Debug, Default)]
pub struct BlkioEntry {
    pub major: u64,
    pub minor: u64,
    /// `read`, `write`, …
    pub op: String,
    pub value: u64,
}

#[derive(Clone, Debug, Default)]
pub struct NetworkStats {
    pub rx_bytes: u64,
    pub rx_packets: u64,
    pub rx_errors: u64,
    pub rx_dropped: u64,
    pub tx_bytes: u64,
    pub tx_packets: u64,
    pub tx_errors: u64,
    pub tx_dropped: u64,
}

/// A sample and the one before it (`precpu_stats`); `previous` is `None` for the first.
#[derive(Clone, Debug, Default)]
pub struct Stats {
    pub id: String,
    pub name: String,
    pub current: StatsSample,
    pub previous: Option<StatsSample>,
}

pub type StatsStream = BoxStream<'static, Stats>;
