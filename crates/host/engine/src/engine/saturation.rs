//! Reads a container's saturation: how near it is to its resource limits, what the kernel has refused it, and how many
//! errors it has logged.

use std::os::unix::fs::MetadataExt;

use skep_model::monitoring::signals::{ContainerSaturation, Fill, Pressure};
use skep_os::file::text_or_empty;
use skep_os::locked;

use super::Engine;
use crate::container::{ContainerRecord, StatsSample};

/// Most processes of one container that are looked at.
const MAX_PROCESSES: usize = 32;
const LOWEST_LIMIT: u64 = 16;

impl Engine {
    /// `stats` is a present reading of the container. Blocks.
    pub fn saturation(&self, record: &ContainerRecord, stats: &StatsSample) -> ContainerSaturation {
        let cgroup = self.cgroup(record);
        let pids = Vec::from_iter(cgroup.pids().into_iter().take(MAX_PROCESSES));
        let open_files = pids.iter().copied().filter_map(open_files);
        let stopped = pids.iter().filter(|pid| is_stopped(&text_or_empty(format!("/proc/{pid}/stat"))));
        let task = record.task.as_ref().and_then(|_| self.find(record.id.as_str()).ok());
        ContainerSaturation {
            memory_kills: cgroup.oom_kills(),
            throttled_seconds: stats.throttled_time as f64 / 1e9,
            open_files: open_files.min_by_key(|fill| fill.free()).unwrap_or_default(),
            processes: Fill { used: stats.pids_current, limit: stats.pids_limit },
            refused_processes: cgroup.field("pids", "pids.events", "max"),
            stopped_processes: stopped.count() as u64,
            error_lines: task.map_or(0, |container| locked(&container.log_errors).update(&record.log_path)),
            pressure: match cgroup.is_v2() {
                true => Pressure::parse(|resource| cgroup.read(resource, &format!("{resource}.pressure"))),
                false => Pressure::default(),
            },
        }
    }
}

/// Returns `None` if the process has ended, or has lowered its limit to lock itself in, as sshd does.
fn open_files(pid: i32) -> Option<Fill> {
    let limits = text_or_empty(format!("/proc/{pid}/limits"));
    let soft_limit = limits.lines().find_map(|line| line.strip_prefix("Max open files")?.split_whitespace().next())?;
    let folder = format!("/proc/{pid}/fd");
    // Since Linux 6.2, the folder's size is the number of its entries.
    let used = match std::fs::metadata(&folder).ok()?.size() {
        0 => std::fs::read_dir(&folder).ok()?.count() as u64,
        entries => entries,
    };
    Some(Fill { used, limit: soft_limit.parse().ok().filter(|limit| *limit >= LOWEST_LIMIT)? })
}

/// A process on a terminal does not count, since a user has pressed Ctrl-Z there.
fn is_stopped(stat: &str) -> bool {
    let mut fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let (state, terminal) = (fields.next(), fields.nth(3));
    (state, terminal) == (Some("T"), Some("0"))
}
