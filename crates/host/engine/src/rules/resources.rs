//! Validation rules of the resource limits that a container gets at its creation or by an update.

use std::ops::RangeInclusive;

use skep_model::containers::container::HostConfig;

use super::{Refusal, first, when};

const MIN_MEMORY: i64 = 6 << 20;
const BLKIO_WEIGHTS: RangeInclusive<u16> = 10..=1000;

/// The host's CPUs and memory nodes. The lists have the kernel's form, `0-3,8`, and are empty if they are unknown.
#[derive(Clone, Debug, Default)]
pub(crate) struct Processors {
    pub(crate) count: i64,
    pub(crate) cpus: String,
    pub(crate) memory_nodes: String,
}

pub(super) fn limits(host: &HostConfig, processors: &Processors) -> Refusal {
    let count = processors.count;
    let is_invalid_weight = |weight: u16| weight > 0 && !BLKIO_WEIGHTS.contains(&weight);
    let mut device_weights = host.blkio_weight_device.iter().flatten().map(|device| device.weight);
    first(vec![
        when(host.memory != 0 && host.memory < MIN_MEMORY, "Minimum memory limit allowed is 6MB"),
        swap(host),
        host.memory_swappiness
            .filter(|swappiness| !(-1..=100).contains(swappiness))
            .map(|swappiness| format!("Invalid value: {swappiness}, valid memory swappiness range is 0-100")),
        when(
            host.nano_cpus > 0 && host.cpu_period > 0,
            "Conflicting options: Nano CPUs and CPU Period cannot both be set",
        ),
        when(
            host.nano_cpus > 0 && host.cpu_quota > 0,
            "Conflicting options: Nano CPUs and CPU Quota cannot both be set",
        ),
        (!(0..=count * 1_000_000_000).contains(&host.nano_cpus))
            .then(|| format!("range of CPUs is from 0.01 to {count}.00, as there are only {count} CPUs available")),
        (host.cpu_shares < 0)
            .then(|| format!("invalid CPU shares ({}): value must be a positive integer", host.cpu_shares)),
        when(
            host.cpu_period != 0 && !(1000..=1_000_000).contains(&host.cpu_period),
            "CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)",
        ),
        when((1..1000).contains(&host.cpu_quota), "CPU cfs quota can not be less than 1ms (i.e. 1000)"),
        cpuset(&host.cpuset_cpus, &processors.cpus, "cpus", "CPUs"),
        cpuset(&host.cpuset_mems, &processors.memory_nodes, "mems", "memory nodes"),
        when(
            is_invalid_weight(host.blkio_weight) || device_weights.any(is_invalid_weight),
            "Range of blkio weight is from 10 to 1000",
        ),
    ])
}

pub(super) fn swap(host: &HostConfig) -> Refusal {
    when(
        host.memory_swap > 0 && host.memory_swap < host.memory,
        "Minimum memoryswap limit should be larger than memory limit, see usage",
    )
}

pub(super) fn reservation(host: &HostConfig) -> Refusal {
    when(
        host.memory > 0 && host.memory_reservation > host.memory,
        "Minimum memory limit can not be less than memory reservation limit, see usage",
    )
}

fn cpuset(asked: &str, available: &str, option: &str, noun: &str) -> Refusal {
    if asked.is_empty() {
        return None;
    }
    let Some(wanted) = ranges(asked) else {
        return Some(format!("Invalid value {asked} for cpuset {option}: invalid format: {asked}"));
    };
    // The kernel joins adjacent ranges in its own list.
    let present = ranges(available)?;
    let is_present = |range: &RangeInclusive<u32>| {
        present.iter().any(|have| have.contains(range.start()) && have.contains(range.end()))
    };
    (!wanted.iter().all(is_present))
        .then(|| format!("Requested {noun} are not available - requested {asked}, available: {available}"))
}

fn ranges(list: &str) -> Option<Vec<RangeInclusive<u32>>> {
    let range = |text: &str| {
        let (low, high) = text.split_once('-').unwrap_or((text, text));
        Some(low.trim().parse().ok()?..=high.trim().parse().ok()?)
            .filter(|range: &RangeInclusive<u32>| !range.is_empty())
    };
    list.split(',').map(range).collect()
}
