//! Removes from a container's settings the resource limits that this host's kernel does not support, with a warning for
//! the user.

use std::collections::BTreeSet;

use skep_model::containers::container::HostConfig;

use crate::error::{EngineError, Result};

/// A limit whose support depends on the kernel's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    Memory,
    Swap,
    Swappiness,
    OomKillDisable,
    CpuShares,
    CpuQuota,
    Cpuset,
    Pids,
    IoWeight,
    /// Weight for the BFQ scheduler, which has a file of its own.
    BfqWeight,
}

impl Limit {
    /// Limit, controller, and its files on cgroup v1 and v2; empty if there is none.
    pub(crate) const FILES: &[(Self, &str, &str, &str)] = &[
        (Self::Memory, "memory", "memory.limit_in_bytes", "memory.max"),
        (Self::Swap, "memory", "memory.memsw.limit_in_bytes", "memory.swap.max"),
        (Self::Swappiness, "memory", "memory.swappiness", ""),
        (Self::OomKillDisable, "memory", "memory.oom_control", ""),
        (Self::CpuShares, "cpu", "cpu.shares", "cpu.weight"),
        (Self::CpuQuota, "cpu", "cpu.cfs_quota_us", "cpu.max"),
        (Self::Cpuset, "cpuset", "cpuset.cpus", "cpuset.cpus"),
        (Self::Pids, "pids", "cgroup.procs", "pids.max"),
        (Self::IoWeight, "blkio", "blkio.weight", "io.weight"),
        (Self::BfqWeight, "blkio", "blkio.bfq.weight", "io.bfq.weight"),
    ];
}

/// Removes limits that the kernel does not support, and returns moby's warnings.
pub(crate) fn discard(host: &mut HostConfig, has: &BTreeSet<Limit>) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    let mut warn = |text: &str| warnings.push(text.to_owned());
    if host.memory > 0 && !has.contains(&Limit::Memory) {
        warn(
            "Your kernel does not support memory limit capabilities or the cgroup is not mounted. Limitation discarded.",
        );
        (host.memory, host.memory_swap) = (0, -1);
    }
    if host.memory > 0 && host.memory_swap != -1 && !has.contains(&Limit::Swap) {
        warn(
            "Your kernel does not support swap limit capabilities or the cgroup is not mounted. Memory limited without swap.",
        );
        host.memory_swap = -1;
    }
    // Some clients send -1 if no swappiness was requested.
    host.memory_swappiness = host.memory_swappiness.filter(|swappiness| *swappiness != -1);
    if host.memory_swappiness.is_some() && !has.contains(&Limit::Swappiness) {
        warn(
            "Your kernel does not support memory swappiness capabilities or the cgroup is not mounted. Memory swappiness \
             discarded.",
        );
        host.memory_swappiness = None;
    }
    if host.memory_reservation > 0 && !has.contains(&Limit::Memory) {
        warn(
            "Your kernel does not support memory soft limit capabilities or the cgroup is not mounted. Limitation discarded.",
        );
        host.memory_reservation = 0;
    }
    if host.kernel_memory > 0 {
        warn(
            "Your kernel does not support kernel memory limit capabilities or the cgroup is not mounted. Limitation discarded.",
        );
        host.kernel_memory = 0;
    }
    if host.oom_kill_disable == Some(true) && !has.contains(&Limit::OomKillDisable) {
        warn("Your kernel does not support OomKillDisable. OomKillDisable discarded.");
        host.oom_kill_disable = None;
    }
    if host.pids_limit.is_some_and(|limit| limit > 0) && !has.contains(&Limit::Pids) {
        warn(
            "Your kernel does not support PIDs limit capabilities or the cgroup is not mounted. PIDs limit discarded.",
        );
    }
    host.pids_limit = host.pids_limit.filter(|_| has.contains(&Limit::Pids));
    if host.nano_cpus > 0 && !has.contains(&Limit::CpuQuota) {
        return Err(EngineError::Invalid(
            "NanoCPUs can not be set, as your kernel does not support CPU CFS scheduler or the cgroup is not mounted"
                .to_owned(),
        ));
    }
    if host.cpu_shares > 0 && !has.contains(&Limit::CpuShares) {
        warn("Your kernel does not support CPU shares or the cgroup is not mounted. Shares discarded.");
        host.cpu_shares = 0;
    }
    if (host.cpu_period != 0 || host.cpu_quota != 0) && !has.contains(&Limit::CpuQuota) {
        warn("Your kernel does not support CPU CFS scheduler. CPU period/quota discarded.");
        (host.cpu_period, host.cpu_quota) = (0, 0);
    }
    let cpuset = !host.cpuset_cpus.is_empty() || !host.cpuset_mems.is_empty();
    if cpuset && !has.contains(&Limit::Cpuset) {
        warn("Your kernel does not support cpuset or the cgroup is not mounted. Cpuset discarded.");
        host.cpuset_cpus.clear();
        host.cpuset_mems.clear();
    }
    let has_weights = has.contains(&Limit::IoWeight) || has.contains(&Limit::BfqWeight);
    if host.blkio_weight_device.as_ref().is_some_and(|devices| !devices.is_empty()) && !has_weights {
        warn(
            "Your kernel does not support Block I/O weight_device or the cgroup is not mounted. Weight-device discarded.",
        );
        host.blkio_weight_device = None;
    }
    if host.blkio_weight > 0 && !has_weights {
        warn("Your kernel does not support Block I/O weight or the cgroup is not mounted. Weight discarded.");
        host.blkio_weight = 0;
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limited() -> HostConfig {
        HostConfig {
            memory: 64 << 20,
            memory_reservation: 32 << 20,
            kernel_memory: 32 << 20,
            memory_swappiness: Some(10),
            oom_kill_disable: Some(true),
            pids_limit: Some(9),
            cpu_shares: 512,
            cpu_quota: 50_000,
            cpuset_cpus: "0".into(),
            blkio_weight: 300,
            blkio_weight_device: Some(vec![Default::default()]),
            ..HostConfig::default()
        }
    }

    #[test]
    fn limits_without_a_controller_are_discarded_with_dockers_warnings() {
        let mut host = limited();
        let warnings = discard(&mut host, &BTreeSet::new()).unwrap();
        assert_eq!(warnings.len(), 11, "{warnings:#?}");
        assert!(warnings.iter().all(|w| w.starts_with("Your kernel does not support ") && w.ends_with("discarded.")));
        assert_eq!(host, HostConfig { memory_swap: -1, ..HostConfig::default() });
        let mut cpus = HostConfig { nano_cpus: 1, ..HostConfig::default() };
        assert!(discard(&mut cpus, &BTreeSet::new()).unwrap_err().to_string().starts_with("NanoCPUs can not be set"));
    }

    #[test]
    fn supported_limits_are_kept_without_a_warning() {
        let all = Limit::FILES.iter().map(|(limit, ..)| *limit).collect();
        let mut host = limited();
        host.kernel_memory = 0;
        let before = host.clone();
        assert_eq!((discard(&mut host, &all).unwrap(), host), (Vec::new(), before));
        // Docker's CLI sends -1 if no swappiness was requested.
        let mut host = HostConfig { memory_swappiness: Some(-1), ..HostConfig::default() };
        assert_eq!(discard(&mut host, &BTreeSet::new()).unwrap(), Vec::<String>::new());
    }
}
