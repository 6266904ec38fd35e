//! Reads the host's CPU, memory, disk and network statistics from `/proc`.

use std::collections::BTreeMap;
use std::path::Path;

use skep_model::monitoring::signals::{Fill, HostSaturation, Pressure};
use skep_model::monitoring::usage::Usage;
use skep_os::file::text_or_empty;

/// The columns of `/proc/stat`.
pub const CPU_MODES: [&str; 8] = ["user", "nice", "system", "idle", "iowait", "irq", "softirq", "steal"];
const TICKS_PER_SECOND: f64 = 100.0;
const SECTOR_BYTES: f64 = 512.0;

pub struct Counters {
    /// Time of the boot, in seconds since 1970.
    pub boot_time: f64,
    /// Seconds in each of [`CPU_MODES`], by the number of the CPU.
    pub cpus: BTreeMap<String, Vec<f64>>,
    /// The lines of `/proc/meminfo`, in bytes.
    pub memory: BTreeMap<String, f64>,
    /// Load averages over 1, 5 and 15 minutes.
    pub load: Vec<f64>,
    /// For each disk: bytes read, bytes written, number of reads, number of writes. Partitions and layered devices are
    /// left out, because they would count the same traffic again.
    pub disks: BTreeMap<String, [f64; 4]>,
    /// For each network card: bytes received, bytes sent. On a host without cards, the interfaces `eth*` count.
    pub interfaces: BTreeMap<String, [f64; 2]>,
}

/// Size and free space of a file system, in bytes.
#[derive(Default)]
pub struct Space {
    pub size: u64,
    pub free: u64,
    /// Free space that users other than root may fill.
    pub available: u64,
}

impl Space {
    pub fn of(path: &Path) -> Self {
        let Ok(facts) = rustix::fs::statvfs(path) else { return Self::default() };
        let [size, free, available] =
            [facts.f_blocks, facts.f_bfree, facts.f_bavail].map(|blocks| blocks.saturating_mul(facts.f_frsize));
        Self { size, free, available }
    }

    pub fn used(&self) -> u64 {
        self.size.saturating_sub(self.free)
    }
}

/// Reads how near the host is to the limits of its kernel and of the file system at `path`. The look-ups are left at 0.
pub fn saturation(path: &Path) -> HostSaturation {
    let numbers = |name: &str| {
        let text = text_or_empty(format!("/proc/{name}"));
        Vec::from_iter(text.split(['/', ' ', '\t', '\n']).map(|word| word.parse::<u64>().unwrap_or(0)))
    };
    let number = |name: &str, position: usize| numbers(name).get(position).copied().unwrap_or(0);
    let disk = rustix::fs::statvfs(path).ok();
    let inodes = disk.as_ref().map(|it| Fill { used: it.f_files.saturating_sub(it.f_ffree), limit: it.f_files });
    HostSaturation {
        inodes: inodes.unwrap_or_default(),
        is_read_only: disk.is_some_and(|disk| disk.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY)),
        open_files: Fill { used: number("sys/fs/file-nr", 0), limit: number("sys/fs/file-max", 0) },
        processes: Fill {
            // After three load averages, the file has `RUNNING/ALL`.
            used: number("loadavg", 4),
            limit: number("sys/kernel/pid_max", 0).min(number("sys/kernel/threads-max", 0)),
        },
        tracked_connections: Fill {
            used: number("sys/net/netfilter/nf_conntrack_count", 0),
            limit: number("sys/net/netfilter/nf_conntrack_max", 0),
        },
        pressure: Pressure::parse(|resource| text_or_empty(format!("/proc/pressure/{resource}"))),
        ..HostSaturation::default()
    }
}

/// Parses a table whose lines have `skipped` words to ignore, then a name, then numbers.
fn table(text: &str, skipped: usize) -> BTreeMap<String, Vec<f64>> {
    let row = |line: &str| {
        let mut words = line.split([' ', ':']).filter(|word| !word.is_empty()).skip(skipped);
        Some((words.next()?.to_owned(), words.map_while(|word| word.parse().ok()).take(16).collect()))
    };
    text.lines().filter_map(row).collect()
}

impl Counters {
    pub fn read() -> Self {
        let file = |name: &str| text_or_empty(format!("/proc/{name}"));
        Self::parse(file, |device| Path::new(&format!("/sys/class/{device}/device")).exists())
    }

    fn parse(file: impl Fn(&str) -> String, is_hardware: impl Fn(&str) -> bool) -> Self {
        let stat = table(&file("stat"), 0);
        let cpus = stat.iter().filter_map(|(name, ticks)| {
            let number = name.strip_prefix("cpu").filter(|number| !number.is_empty())?;
            Some((number.to_owned(), ticks.iter().map(|ticks| ticks / TICKS_PER_SECOND).collect()))
        });
        let memory =
            table(&file("meminfo"), 0).into_iter().filter_map(|(name, kib)| Some((name, kib.first()? * 1024.0)));
        let disks = table(&file("diskstats"), 2).into_iter().filter_map(|(name, columns)| {
            let [reads, _, sectors_read, _, writes, _, sectors_written, ..] = columns[..] else { return None };
            let counts = [sectors_read * SECTOR_BYTES, sectors_written * SECTOR_BYTES, reads, writes];
            is_hardware(&format!("block/{name}")).then_some((name, counts))
        });
        let interfaces = table(&file("net/dev"), 0).into_iter().filter_map(|(name, columns)| {
            let [received, _, _, _, _, _, _, _, sent, ..] = columns[..] else { return None };
            Some((name, [received, sent]))
        });
        let (cards, mut others): (BTreeMap<_, _>, _) =
            interfaces.partition(|(name, _)| is_hardware(&format!("net/{name}")));
        others.retain(|name, _| name.starts_with("eth"));
        Self {
            boot_time: stat.get("btime").and_then(|columns| columns.first().copied()).unwrap_or_default(),
            cpus: cpus.collect(),
            memory: memory.collect(),
            load: file("loadavg").split(' ').map_while(|word| word.parse().ok()).collect(),
            disks: disks.collect(),
            interfaces: if cards.is_empty() { others } else { cards },
        }
    }

    pub fn totals(&self, space: &Space) -> Usage {
        let times = self.cpus.values().flat_map(|seconds| seconds.iter().zip(CPU_MODES));
        let memory = |name: &str| self.memory.get(name).copied().unwrap_or_default();
        let [read, written] = [0, 1].map(|column| self.disks.values().map(|disk| disk[column]).sum());
        let [received, sent] = [0, 1].map(|column| self.interfaces.values().map(|card| card[column]).sum());
        let cpu = times.filter(|(_, mode)| !matches!(*mode, "idle" | "iowait")).map(|(seconds, _)| seconds).sum();
        Usage {
            cpu,
            memory: memory("MemTotal") - memory("MemAvailable"),
            disk: space.used() as f64,
            received,
            sent,
            read,
            written,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_counted_twice() {
        let file = |name: &str| match name {
            "stat" => "cpu  300 0 100 900 50 0 0 0 70 0\ncpu0 300 0 100 900 50 0 0 0 70 0\nbtime 5",
            "meminfo" => "MemTotal:  10 kB\nMemAvailable:   4 kB",
            "diskstats" => " 8 0 sda 1 0 2 0 3 0 4 0\n 8 1 sda1 1 0 2 0 3 0 4 0",
            _ => "Inter-| Receive\n  ens3:7 0 0 0 0 0 0 0 8 0\nveth1: 7 0 0 0 0 0 0 0 8 0",
        };
        let counters =
            Counters::parse(|name| file(name).to_owned(), |device| ["block/sda", "net/ens3"].contains(&device));
        let totals = counters.totals(&Space { size: 9, free: 4, available: 3 });
        assert_eq!(totals.to_array(), [4.0, 6144.0, 5.0, 7.0, 8.0, 1024.0, 2048.0]);
    }
}
