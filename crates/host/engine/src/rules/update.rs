//! Rules of `POST /containers/{id}/update`, and the settings that result.

use skep_model::containers::container::{ContainerRestartPolicy, HostConfig};

use super::create::{restart_policy, restarts};
use super::resources::{self, Processors};
use super::{first, invalid, when};
use crate::container::UpdateRequest;
use crate::error::{EngineError, Result};

/// The CLI sends an empty policy when the user gives none.
fn policy_of(update: &UpdateRequest) -> Option<&ContainerRestartPolicy> {
    update.restart_policy.as_ref().filter(|policy| !policy.name.is_empty())
}

/// Rules that do not depend on the container.
pub(crate) fn request(update: &UpdateRequest, processors: &Processors) -> Result<()> {
    invalid(vec![
        resources::limits(&update.host_config, processors),
        resources::reservation(&update.host_config),
        policy_of(update).and_then(restart_policy),
    ])
}

/// Returns the settings after the update. A conflict with those that stay is answered with 409.
pub(crate) fn apply(id: &str, before: &HostConfig, update: &UpdateRequest) -> Result<HostConfig> {
    let asked = &update.host_config;
    let host = merge(before.clone(), update);
    let exclusive = |name: &str, value: i64| {
        (host.nano_cpus > 0 && value > 0).then(|| match asked.nano_cpus {
            0 => format!("Conflicting options: {name} cannot be updated as NanoCPUs has already been set"),
            _ => format!("Conflicting options: Nano CPUs cannot be updated as {name} has already been set"),
        })
    };
    let conflict = first(vec![
        exclusive("CPU Period", host.cpu_period),
        exclusive("CPU Quota", host.cpu_quota),
        when(
            asked.memory_swap == 0 && resources::swap(&host).is_some(),
            "Memory limit should be smaller than already set memoryswap limit, update the memoryswap at the same time",
        ),
        when(
            host.auto_remove && restarts(&host.restart_policy),
            "Restart policy cannot be updated because AutoRemove is enabled for the container",
        ),
    ]);
    if let Some(text) = conflict {
        return Err(EngineError::Conflict(format!("Cannot update container {id}: {text}")));
    }
    invalid(vec![resources::swap(&host)])?;
    Ok(host)
}

/// Zero and empty mean unchanged, except for the limit of processes and the lists of devices, which they lift.
fn merge(mut host: HostConfig, update: &UpdateRequest) -> HostConfig {
    let asked = &update.host_config;
    for (own, new) in [
        (&mut host.memory, asked.memory),
        (&mut host.memory_swap, asked.memory_swap),
        (&mut host.memory_reservation, asked.memory_reservation),
        (&mut host.nano_cpus, asked.nano_cpus),
        (&mut host.cpu_shares, asked.cpu_shares),
        (&mut host.cpu_period, asked.cpu_period),
        (&mut host.cpu_quota, asked.cpu_quota),
    ] {
        if new != 0 {
            *own = new;
        }
    }
    if asked.blkio_weight != 0 {
        host.blkio_weight = asked.blkio_weight;
    }
    for (own, new) in [(&mut host.cpuset_cpus, &asked.cpuset_cpus), (&mut host.cpuset_mems, &asked.cpuset_mems)] {
        if !new.is_empty() {
            own.clone_from(new);
        }
    }
    if let Some(limit) = asked.pids_limit {
        host.pids_limit = Some(limit.max(0));
    }
    if let Some(policy) = policy_of(update) {
        host.restart_policy = policy.clone();
    }
    if asked.blkio_weight_device.is_some() {
        host.blkio_weight_device.clone_from(&asked.blkio_weight_device);
    }
    for (own, new) in [
        (&mut host.blkio_device_read_bps, &asked.blkio_device_read_bps),
        (&mut host.blkio_device_write_bps, &asked.blkio_device_write_bps),
        (&mut host.blkio_device_read_iops, &asked.blkio_device_read_iops),
        (&mut host.blkio_device_write_iops, &asked.blkio_device_write_iops),
    ] {
        if new.is_some() {
            own.clone_from(new);
        }
    }
    host
}
