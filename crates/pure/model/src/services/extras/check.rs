//! Validates the Compose settings that Docker's services lack. The container engine on the task's host checks the
//! resource limits among these settings again.

use super::{Extras, RUNTIMES};
use crate::containers::user_namespace;
use crate::error::{Invalid, invalid};
use crate::networking::network::{BRIDGE, HOST_NETWORKS};
use crate::services::service::{Mode, PublishMode, ServiceSpec, UpdateOrder};

/// Limit of a container's name, in bytes.
const MAX_NAME: usize = 255;
/// Digits of a container's short id.
const SHORT_ID: usize = 12;

pub(crate) fn service(spec: &ServiceSpec) -> Result<(), Invalid> {
    addresses(spec)?;
    let Some(extras) = &spec.task.container.extras else { return Ok(()) };
    modes(extras)?;
    if extras.userns_mode == user_namespace::PRIVATE {
        let networks = spec.networks().iter().map(|attachment| &attachment.target);
        let modes = networks.chain([&extras.pid_mode, &extras.ipc_mode, &extras.uts_mode]);
        user_namespace::check(extras.privileged, modes, &spec.task.container.capability_add)?;
    }
    if extras.uts_mode == "host" && !spec.task.container.hostname.is_empty() {
        return invalid("hostname and uts: host exclude each other: remove one of them");
    }
    if extras.no_network && (spec.is_on_ingress() || !spec.networks().is_empty()) {
        return invalid("a service with network_mode: none can have no networks, published ports or routes");
    }
    if !extras.container_name.is_empty() {
        container_name(&extras.container_name)?;
        // A global service has one container on each host, so the name is unique there.
        if matches!(spec.mode, Mode::Replicated { .. } | Mode::ReplicatedJob { .. }) {
            one_task(spec, "container_name")?;
        }
    }
    if !extras.mac_address.is_empty() {
        if extras.mac().is_none() {
            return invalid(format!("invalid mac_address {:?}: use the form 02:42:ac:11:00:02", extras.mac_address));
        }
        one_task(spec, "mac_address")?;
    }
    if let Some(path) = extras.tmpfs.keys().find(|path| !path.starts_with('/')) {
        return invalid(format!("invalid tmpfs path {path:?}: it must be absolute"));
    }
    if let Some(key) = extras.storage_opt.keys().find(|key| !key.eq_ignore_ascii_case("size")) {
        return invalid(format!("storage_opt {key} is not supported: only size is"));
    }
    if let Some(device) = extras.devices.iter().find(|device| !device.path_on_host.starts_with('/')) {
        return invalid(format!("invalid device {:?}: its path must be absolute", device.path_on_host));
    }
    if extras.shm_size < 0 {
        return invalid("shm_size cannot be negative");
    }
    Ok(())
}

fn modes(extras: &Extras) -> Result<(), Invalid> {
    let modes: [(&str, &str, &[&str]); 6] = [
        ("pid", &extras.pid_mode, &["host"]),
        ("ipc", &extras.ipc_mode, &["host", "private", "shareable", "none"]),
        ("uts", &extras.uts_mode, &["host"]),
        ("userns_mode", &extras.userns_mode, &["host", user_namespace::PRIVATE]),
        ("cgroup", &extras.cgroupns_mode, &["host", "private"]),
        ("runtime", &extras.runtime, &RUNTIMES),
    ];
    match modes.iter().find(|(_, mode, known)| !mode.is_empty() && !known.contains(mode)) {
        Some((key, mode, known)) => invalid(format!("{key}: {mode} is not supported: use {}", known.join(", "))),
        None => Ok(()),
    }
}

/// Containers' names follow the rule of volumes' names.
fn container_name(name: &str) -> Result<(), Invalid> {
    if !crate::names::is_volume_name(name) {
        return invalid(format!(
            "invalid container_name {name:?}: use 2 to {MAX_NAME} of [a-zA-Z0-9_.-], beginning with a letter or digit"
        ));
    }
    if name.len() >= SHORT_ID && name.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return invalid(format!("container_name {name} could be the id of another container: choose another one"));
    }
    Ok(())
}

fn addresses(spec: &ServiceSpec) -> Result<(), Invalid> {
    for port in spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports) {
        if let Some(address) = port.host_ip.filter(|_| port.mode == PublishMode::Ingress && !port.is_on_loopback()) {
            return invalid(format!(
                "port {address}:{} must be published in host mode, because only one node has that address",
                port.published_port
            ));
        }
    }
    for attachment in spec.networks() {
        let Some(address) = attachment.address else { continue };
        if HOST_NETWORKS.contains(&attachment.target.as_str()) {
            return invalid(format!(
                "ipv4_address {address} needs a network with its own subnet, and neither {BRIDGE} nor host"
            ));
        }
        one_task(spec, "ipv4_address")?;
        if spec.update.iter().chain(&spec.rollback).any(|config| config.order == UpdateOrder::StartFirst) {
            return invalid(format!(
                "two tasks cannot have the ipv4_address {address} at once: use the order stop-first"
            ));
        }
    }
    Ok(())
}

fn one_task(spec: &ServiceSpec, key: &str) -> Result<(), Invalid> {
    match spec.mode {
        Mode::Replicated { replicas: 0 | 1 } | Mode::ReplicatedJob { max_concurrent: 0 | 1, .. } => Ok(()),
        Mode::Replicated { .. } | Mode::ReplicatedJob { .. } | Mode::Global | Mode::GlobalJob => invalid(format!(
            "the service {} has {key}, so it can run only one task: remove that key from its Compose file, and deploy again",
            spec.name
        )),
    }
}
