//! Converts a container's resource limits to the values of cgroup v2 files, such as `memory.max`. Used for new
//! containers and for `docker update`.

use std::collections::BTreeMap;

use skep_model::containers::container::HostConfig;

use super::HostFeatures;
use super::cpu::cpu_quota;
use super::support::Limit;

const MAX: &str = "max";

pub(super) fn files(host: &HostConfig, features: &HostFeatures) -> BTreeMap<&'static str, String> {
    let mut files = BTreeMap::new();
    if host.memory > 0 {
        files.insert("memory.max", host.memory.to_string());
        if features.limits.contains(&Limit::Swap) {
            files.insert("memory.swap.max", swap(host));
        }
    }
    if host.memory_reservation > 0 {
        files.insert("memory.low", host.memory_reservation.to_string());
    }
    if let Some((quota, period)) = cpu_quota(host) {
        let quota = if quota > 0 { quota.to_string() } else { MAX.to_owned() };
        files.insert("cpu.max", format!("{quota} {period}"));
    }
    if host.cpu_shares > 0 {
        files.insert("cpu.weight", cpu_weight(host.cpu_shares).to_string());
    }
    for (file, value) in [("cpuset.cpus", &host.cpuset_cpus), ("cpuset.mems", &host.cpuset_mems)] {
        if !value.is_empty() {
            files.insert(file, value.clone());
        }
    }
    if let Some(limit) = host.pids_limit {
        files.insert("pids.max", if limit > 0 { limit.to_string() } else { MAX.to_owned() });
    }
    if host.blkio_weight > 0 {
        if features.limits.contains(&Limit::BfqWeight) {
            files.insert("io.bfq.weight", host.blkio_weight.to_string());
        } else {
            files.insert("io.weight", format!("default {}", io_weight(host.blkio_weight)));
        }
    }
    files
}

/// Docker's limit is for memory and swap together, the kernel's for swap alone. By default, a container may use as much
/// swap as memory.
fn swap(host: &HostConfig) -> String {
    match host.memory_swap {
        0 => host.memory.to_string(),
        both if both < 0 => MAX.to_owned(),
        both => both.saturating_sub(host.memory).max(0).to_string(),
    }
}

/// Same conversion as runc since 1.3.2. It keeps both ends and the middle: shares of 2, 1024 and 262144 become weights
/// of 1, 100 and 10000.
fn cpu_weight(shares: i64) -> u32 {
    const SHARES: std::ops::RangeInclusive<i64> = 2..=262_144;
    let log = (shares.clamp(*SHARES.start(), *SHARES.end()) as f64).log2();
    let exponent = (log * log + 125.0 * log) / 612.0 - 7.0 / 34.0;
    (10_f64.powf(exponent).ceil() as u32).clamp(1, 10_000)
}

/// Converts 10..=1000 to 1..=10000, as runc does.
pub(crate) fn io_weight(weight: u16) -> u32 {
    1 + (u32::from(weight).saturating_sub(10)) * 9999 / 990
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(limits: &[Limit], change: impl FnOnce(&mut HostConfig), expected: &[(&'static str, &str)]) {
        let mut host = HostConfig::default();
        change(&mut host);
        let features = HostFeatures { limits: limits.iter().copied().collect(), ..HostFeatures::default() };
        let expected = expected.iter().map(|(file, value)| (*file, (*value).to_owned())).collect();
        assert_eq!(files(&host, &features), expected);
    }

    #[test]
    fn without_swap_the_swap_limit_is_zero() {
        let memory = |swap: i64| move |host: &mut HostConfig| (host.memory, host.memory_swap) = (64 << 20, swap);
        check(&[Limit::Swap], memory(64 << 20), &[("memory.max", "67108864"), ("memory.swap.max", "0")]);
        check(&[Limit::Swap], memory(0), &[("memory.max", "67108864"), ("memory.swap.max", "67108864")]);
        check(&[Limit::Swap], memory(96 << 20), &[("memory.max", "67108864"), ("memory.swap.max", "33554432")]);
        check(&[Limit::Swap], memory(-1), &[("memory.max", "67108864"), ("memory.swap.max", "max")]);
        check(&[], memory(0), &[("memory.max", "67108864")]);
    }

    #[test]
    fn cpus_are_limited_as_in_runc() {
        check(&[], |host| host.nano_cpus = 1_500_000_000, &[("cpu.max", "150000 100000")]);
        check(&[], |host| host.cpu_quota = -1, &[("cpu.max", "max 100000")]);
        check(&[], |host| (host.cpu_quota, host.cpu_period) = (10_000, 50_000), &[("cpu.max", "10000 50000")]);
        for (shares, weight) in [(2, 1), (1024, 100), (22_000, 1204), (262_144, 10_000), (1 << 40, 10_000)] {
            assert_eq!(cpu_weight(shares), weight, "{shares} shares");
        }
    }

    #[test]
    fn a_limit_of_zero_processes_is_no_limit() {
        check(&[], |host| host.pids_limit = Some(0), &[("pids.max", "max")]);
    }

    #[test]
    fn io_weights_go_to_the_available_scheduler() {
        check(&[Limit::IoWeight], |host| host.blkio_weight = 10, &[("io.weight", "default 1")]);
        check(&[Limit::IoWeight], |host| host.blkio_weight = 1000, &[("io.weight", "default 10000")]);
        check(&[Limit::IoWeight, Limit::BfqWeight], |host| host.blkio_weight = 300, &[("io.bfq.weight", "300")]);
    }
}
