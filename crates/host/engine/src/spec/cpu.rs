//! Converts a container's CPU limit, such as `--cpus`, to the quota and period of the kernel's scheduler.

use skep_model::containers::container::HostConfig;

/// Length of the scheduler's period, in microseconds.
pub(super) const DEFAULT_CPU_PERIOD: i64 = 100_000;

/// Converts `--cpus` to microseconds per default period.
pub(super) fn quota_of(nano_cpus: i64) -> i64 {
    nano_cpus.saturating_mul(DEFAULT_CPU_PERIOD) / 1_000_000_000
}

/// CPU time per period and the length of the period, in microseconds. A negative time means no limit.
pub(super) fn cpu_quota(host: &HostConfig) -> Option<(i64, i64)> {
    let period = if host.cpu_period > 0 { host.cpu_period } else { DEFAULT_CPU_PERIOD };
    match host {
        HostConfig { nano_cpus: 1.., .. } => Some((quota_of(host.nano_cpus), DEFAULT_CPU_PERIOD)),
        HostConfig { cpu_quota: 0, cpu_period: 0, .. } => None,
        HostConfig { cpu_quota: 0, .. } => Some((-1, period)),
        _ => Some((host.cpu_quota, period)),
    }
}
