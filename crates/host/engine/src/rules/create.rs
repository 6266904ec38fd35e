//! Validation rules of `POST /containers/create`.

use std::net::IpAddr;

use skep_model::containers::container::{ContainerConfig, ContainerRestartPolicy, HealthConfig, HostConfig};
use skep_model::worker::sandbox::EndpointRequest;

use super::resources::{self, Processors};
use super::{Refusal, first, invalid, mounts, when};
use crate::container::NetworkChoice;
use crate::error::Result;

const MAX_HOSTNAME: usize = 64;

/// Rules for all containers, also those of tasks and build steps.
pub(crate) fn container(config: &ContainerConfig, host: &HostConfig, processors: &Processors) -> Result<()> {
    let ContainerConfig { hostname, working_dir, .. } = config;
    let HostConfig { runtime, oom_score_adj, .. } = host;
    let isolation = &host.isolation;
    invalid(vec![
        (hostname.len() > MAX_HOSTNAME).then(|| format!("hostname {hostname:?} is longer than {MAX_HOSTNAME} bytes")),
        (!working_dir.is_empty() && !working_dir.starts_with('/'))
            .then(|| format!("the working directory '{working_dir}' is invalid, it needs to be an absolute path")),
        config.healthcheck.as_ref().and_then(health),
        restart_policy(&host.restart_policy),
        when(
            host.auto_remove && restarts(&host.restart_policy),
            "can't create 'AutoRemove' container with restart policy",
        ),
        resources::limits(host, processors),
        (!(-1000..=1000).contains(oom_score_adj))
            .then(|| format!("Invalid value {oom_score_adj}, range for oom score adj is [-1000, 1000]")),
        when(host.shm_size < 0, "SHM size can not be less than 0"),
        (!matches!(runtime.as_str(), "" | "runc" | "io.containerd.runc.v2" | "skep"))
            .then(|| format!("unknown or invalid runtime name: {runtime}: another runtime is not supported")),
        (!isolation.is_empty() && !isolation.eq_ignore_ascii_case("default"))
            .then(|| format!("invalid isolation ({isolation}): linux only supports 'default'")),
    ])
}

/// Further rules for a user's request, before the image's settings are merged into it. Tasks are exempt: the swarm has
/// admitted their service, which must go on running after an upgrade.
pub(crate) fn request(config: &ContainerConfig, host: &HostConfig, endpoints: &[EndpointRequest]) -> Result<()> {
    let network = NetworkChoice::of(host);
    let joined = network.joined_container();
    let publishes = host.publish_all_ports || !host.port_bindings.is_empty();
    let asks_for_address = endpoints.iter().any(|endpoint| endpoint.address.is_some() || endpoint.address6.is_some());
    let has_no_names = |endpoint: &&EndpointRequest| matches!(endpoint.network.as_str(), "bridge" | "host" | "none");
    let is_invalid_variable = |text: &&String| text.is_empty() || text.starts_with('=') || text.contains('\0');
    invalid(vec![
        config.env.iter().find(is_invalid_variable).map(|text| format!("invalid environment variable: {text}")),
        mode("IPC", &host.ipc_mode, &["host", "container:", "none", "private", "shareable"]),
        mode("PID", &host.pid_mode, &["host", "container:", "private"]),
        mode("UTS", &host.uts_mode, &["host", "container:", "private"]),
        mode("cgroup namespace", &host.cgroupns_mode, &["host", "private"]),
        when(host.uts_mode == "host" && !config.hostname.is_empty(), "conflicting options: hostname and the UTS mode"),
        when(joined == Some(""), "invalid network mode: invalid container format container:<name|id>"),
        when(joined.is_some() && publishes, "conflicting options: port publishing and the container type network mode"),
        when(joined.is_some() && !host.dns.is_empty(), "conflicting options: dns and the network mode"),
        when(
            joined.is_some() && !host.extra_hosts.is_empty(),
            "conflicting options: custom host-to-IP mapping and the network mode",
        ),
        when(
            asks_for_address && (network.shares_namespace() || network == NetworkChoice::None),
            "user specified IP address is supported on user defined networks only",
        ),
        when(
            endpoints.iter().filter(has_no_names).any(|endpoint| !endpoint.aliases.is_empty()),
            "network-scoped alias is supported only for containers in user defined networks",
        ),
        host.extra_hosts.iter().find_map(|entry| extra_host(entry)),
        ports(host),
        when(
            host.annotations.contains_key(""),
            "invalid Annotations: the empty string is not permitted as an annotation key",
        ),
        resources::reservation(host),
        when(
            host.memory == 0 && host.memory_swap > 0,
            "You should always set the Memory limit when using Memoryswap limit, see usage",
        ),
        host.tmpfs.keys().find_map(|path| mounts::target(path)),
        host.tmpfs.keys().find_map(|path| mounts::over_proc(path)),
        host.mounts.iter().find_map(mounts::mount),
        host.mounts.iter().find_map(mounts::ineffective_option),
    ])
}

pub(super) fn restarts(policy: &ContainerRestartPolicy) -> bool {
    !matches!(policy.name.as_str(), "" | "no")
}

pub(super) fn restart_policy(policy: &ContainerRestartPolicy) -> Refusal {
    let name = policy.name.as_str();
    let reason = first(vec![
        (!matches!(name, "" | "no" | "always" | "unless-stopped" | "on-failure"))
            .then(|| format!("unknown policy '{name}'; use one of 'no', 'always', 'on-failure', or 'unless-stopped'")),
        when(
            name != "on-failure" && policy.maximum_retry_count != 0,
            "maximum retry count can only be used with 'on-failure'",
        ),
        when(policy.maximum_retry_count < 0, "maximum retry count cannot be negative"),
    ])?;
    Some(format!("invalid restart policy: {reason}"))
}

fn health(health: &HealthConfig) -> Refusal {
    let duration = |name: &str, nanos: i64| {
        (nanos != 0 && nanos < 1_000_000).then(|| format!("{name} in Healthcheck cannot be less than 1ms"))
    };
    first(vec![
        duration("Interval", health.interval),
        duration("Timeout", health.timeout),
        duration("StartPeriod", health.start_period),
        duration("StartInterval", health.start_interval),
        when(health.retries < 0, "Retries in Healthcheck cannot be negative"),
    ])
}

/// A word of `known` that ends in a colon is followed by a container's name.
fn mode(namespace: &str, mode: &str, known: &[&str]) -> Refusal {
    let is_unknown = mode.split_inclusive(':').next().is_some_and(|word| !known.contains(&word));
    (is_unknown || mode == "container:").then(|| format!("invalid {namespace} mode: {mode}"))
}

fn extra_host(entry: &str) -> Refusal {
    let Some((_, address)) = entry.split_once([':', '=']).filter(|(name, _)| !name.is_empty()) else {
        return Some(format!("bad format for add-host: {entry:?}"));
    };
    let is_address = address.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>().is_ok();
    (!is_address && address != "host-gateway").then(|| format!("invalid IP address in add-host: {address:?}"))
}

fn ports(host: &HostConfig) -> Refusal {
    let is_range = |text: &str| {
        let (low, high) = text.split_once('-').unwrap_or((text, text));
        matches!((low.parse::<u16>(), high.parse::<u16>()), (Ok(low), Ok(high)) if low <= high)
    };
    let wrong = host.port_bindings.iter().find_map(|(key, bindings)| {
        let port = key.split('/').next().unwrap_or_default();
        let mut on_host = bindings.iter().flatten().map(|binding| binding.host_port.as_str());
        if port.parse::<u16>().is_err() { Some(port) } else { on_host.find(|text| !text.is_empty() && !is_range(text)) }
    })?;
    Some(format!("invalid port specification: {wrong:?}"))
}
