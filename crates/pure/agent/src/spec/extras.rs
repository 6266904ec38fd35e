//! Applies the Compose-only settings to a task's container. These are the settings that a Compose file can have, but a
//! Docker service spec cannot.

use std::time::Duration;

use skep_model::containers::container::{Empty, HealthConfig, HostConfig, StringOrList, ThrottleDevice};
use skep_model::deploys::validate::{DEFAULT_UPDATE_DEADLINE, update_deadline};
use skep_model::networking::network::{BRIDGE, HOST};
use skep_model::services::extras::Extras;
use skep_model::services::task::Task;
use skep_model::worker::sandbox::EndpointRequest;

use super::ContainerPlan;

/// Time between the checks of a task that has not been healthy yet.
const START_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn apply(task: &Task, extras: &Extras, plan: &mut ContainerPlan) -> Result<(), String> {
    let config = &mut plan.config;
    if extras.patient_start {
        wait_for_first_success(task, config.healthcheck.get_or_insert_default());
    }
    config.stdin_once = extras.is_attached;
    if extras.no_entrypoint && config.entrypoint.is_none() {
        // An empty list replaces the image's entrypoint, and leaves its command.
        config.entrypoint = Some(StringOrList(Vec::new()));
    }
    config.domainname.clone_from(&extras.domainname);
    config.exposed_ports.extend(extras.expose.iter().map(|port| (port.clone(), Empty {})));
    plan.alias.clone_from(&extras.container_name);
    set_host_config(extras, &mut plan.host_config);
    if extras.resolves_own_names {
        resolve_own_names(task, &mut plan.endpoints);
    }
    match extras.mac() {
        Some(mac) => set_mac(mac, plan),
        None => Ok(()),
    }
}

/// The engine counts no failure in the start period, which ends with the first success. A check without a command
/// takes the image's, and has no effect if the image has none.
fn wait_for_first_success(task: &Task, health: &mut HealthConfig) {
    let nanos = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
    // A service with an invalid label was refused at creation.
    let deadline = update_deadline(&task.service_labels).ok().flatten().unwrap_or(DEFAULT_UPDATE_DEADLINE);
    health.start_period = health.start_period.max(nanos(deadline));
    if health.start_interval == 0 {
        let is_faster = (1..nanos(START_INTERVAL)).contains(&health.interval);
        health.start_interval = if is_faster { health.interval } else { nanos(START_INTERVAL) };
    }
}

fn set_host_config(extras: &Extras, host: &mut HostConfig) {
    // Every field is named, so that a new one cannot be forgotten.
    #[rustfmt::skip]
    let Extras {
        annotations, no_network, privileged, devices, device_requests, device_cgroup_rules, unmasked_paths, pid_mode,
        ipc_mode, uts_mode, userns_mode, cgroupns_mode, cgroup_parent, runtime, shm_size, tmpfs, storage_opt,
        memory_reservation, oom_kill_disable, cpu_shares, cpu_period, cpu_quota, cpuset_cpus, blkio_weight,
        blkio_device_weights, blkio_read_bps, blkio_write_bps, blkio_read_iops, blkio_write_iops, apparmor_profile,
        builds: _, is_attached: _,
        patient_start: _, resolves_own_names: _, image_volumes: _, database: _,
        container_name: _, no_entrypoint: _, domainname: _,
        expose: _, mac_address: _,
    } = extras.clone();
    let throttles = |list: Vec<ThrottleDevice>| (!list.is_empty()).then_some(list);
    *host = HostConfig {
        annotations,
        privileged,
        devices,
        device_requests: (!device_requests.is_empty()).then_some(device_requests),
        device_cgroup_rules,
        masked_paths: unmasked_paths.then(Vec::new),
        readonly_paths: unmasked_paths.then(Vec::new),
        pid_mode,
        ipc_mode,
        uts_mode,
        userns_mode,
        cgroupns_mode,
        cgroup_parent,
        runtime,
        shm_size,
        tmpfs,
        storage_opt,
        memory_reservation,
        oom_kill_disable: oom_kill_disable.then_some(true),
        cpu_shares,
        cpu_period,
        cpu_quota,
        cpuset_cpus,
        blkio_weight,
        blkio_weight_device: (!blkio_device_weights.is_empty()).then_some(blkio_device_weights),
        blkio_device_read_bps: throttles(blkio_read_bps),
        blkio_device_write_bps: throttles(blkio_write_bps),
        blkio_device_read_iops: throttles(blkio_read_iops),
        blkio_device_write_iops: throttles(blkio_write_iops),
        ..std::mem::take(host)
    };
    host.security_opt.extend((!apparmor_profile.is_empty()).then(|| format!("apparmor={apparmor_profile}")));
    if no_network {
        "none".clone_into(&mut host.network_mode);
    }
}

/// The service's names lead to a virtual address. No process can listen there, and a health check would find no task
/// behind it, or an old one. So the task's resolver answers them as it answers the task's own name.
fn resolve_own_names(task: &Task, endpoints: &mut [EndpointRequest]) {
    let Some(first) = endpoints.first_mut() else { return };
    let aliases = task.spec.networks.iter().flat_map(|network| &network.aliases);
    let task_name = task.name();
    first.links = aliases.chain([&task.service_name]).map(|name| format!("{task_name}:{name}")).collect();
    first.links.sort();
    first.links.dedup();
}

fn set_mac(mac: [u8; 6], plan: &mut ContainerPlan) -> Result<(), String> {
    if plan.endpoints.is_empty() && plan.host_config.network_mode == BRIDGE {
        plan.endpoints.push(EndpointRequest { network: BRIDGE.into(), ..EndpointRequest::default() });
    }
    let is_of_this_host = |endpoint: &&mut EndpointRequest| endpoint.made_from.is_some() || endpoint.network == BRIDGE;
    let endpoint = plan.endpoints.iter_mut().find(is_of_this_host).ok_or_else(|| {
        format!(
            "mac_address needs the network {BRIDGE} or a macvlan network, and has no effect on an overlay or {HOST}"
        )
    })?;
    endpoint.mac = Some(mac);
    Ok(())
}
