//! Extracts from the engine's record of a container what the crate `agent` needs for its decisions about a task, such
//! as the container's health, exit status and addresses.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use skep_agent::pod::{Process, RunFacts};
use skep_agent::task::{ContainerFacts, Exit, Health, Started};
use skep_engine::container::{ContainerRecord, HealthStatus, Status};
use skep_model::NetworkId;
use skep_model::services::check::FailedCheck;
use skep_model::services::service::{PortConfig, Protocol, PublishMode};
use skep_model::services::task_error::OOM_KILLED;

pub(super) fn started(record: &ContainerRecord) -> Started {
    Started {
        pid: i64::from(record.state.pid),
        has_health_check: record.state.health.as_ref().is_some_and(|h| h.status != HealthStatus::Healthy),
        host_ports: host_ports(record),
        addresses: addresses(record),
        exposed_ports: record.config.exposed_ports.keys().cloned().collect(),
        anonymous_volumes: limited(record.mounts.iter().filter(|it| it.anonymous && it.rw).map(|it| &it.destination)),
        hidden_files: limited(record.mounts.iter().filter_map(|mount| mount.hidden_file.as_ref())),
        unpublished_image: None,
    }
}

/// The paths go into the replicated state, so their number and length are limited.
fn limited<'a>(paths: impl Iterator<Item = &'a String>) -> Vec<String> {
    const MAX_PATHS: usize = 8;
    const MAX_CHARACTERS: usize = 100;
    paths.take(MAX_PATHS).map(|path| format!("{path:.MAX_CHARACTERS$}")).collect()
}

pub(super) fn run_facts(record: &ContainerRecord) -> RunFacts {
    let state = &record.state;
    let process = match facts_of(record) {
        _ if state.runs == 0 => Process::NeverRun,
        ContainerFacts::Created => Process::NeverRun,
        ContainerFacts::Running { pid, health, .. } => {
            Process::Running { pid, health, has_run_hooks: state.has_run_hooks }
        }
        ContainerFacts::Exited(exit) => Process::Exited { exit, at: state.finished_at },
    };
    RunFacts {
        container_id: record.id.to_string(),
        runs: state.runs,
        ran_before_reboot: state.ran_before_reboot,
        process,
        started_at: state.started_at,
        previous_started_at: state.previous_started_at,
        image_id: record.image_id.clone(),
        termination_message: state.termination_message.clone(),
    }
}

pub(super) fn facts_of(record: &ContainerRecord) -> ContainerFacts {
    match record.state.status {
        Status::Created => ContainerFacts::Created,
        Status::Running | Status::Paused | Status::Restarting => ContainerFacts::Running {
            pid: i64::from(record.state.pid),
            health: record.state.health.as_ref().map(|h| health_of(h.status)),
            host_ports: host_ports(record),
            addresses: addresses(record),
        },
        Status::Exited | Status::Dead | Status::Removing => ContainerFacts::Exited(exit_of(record)),
    }
}

pub(super) fn health_of(status: HealthStatus) -> Health {
    match status {
        HealthStatus::Starting => Health::Starting,
        HealthStatus::Healthy => Health::Healthy,
        HealthStatus::Unhealthy => Health::Unhealthy,
    }
}

pub(super) fn exit_of(record: &ContainerRecord) -> Exit {
    let cause = match (record.state.oom_killed, record.state.error.as_str()) {
        (true, _) => OOM_KILLED.to_owned(),
        (false, error) => error.to_owned(),
    };
    Exit { code: i64::from(record.state.exit_code), cause }
}

/// Addresses that this host assigned to the container, on networks that each host makes for itself.
fn addresses(record: &ContainerRecord) -> BTreeMap<NetworkId, Ipv4Addr> {
    let made_here: Vec<&str> =
        record.endpoints.iter().filter(|e| e.made_from.is_some()).map(|e| e.network.as_str()).collect();
    let there = record.sandbox.iter().flat_map(|s| &s.endpoints);
    there
        .filter(|e| made_here.contains(&e.network_id.as_str()))
        .filter_map(|e| Some((e.network_id.clone(), e.ipv4()?)))
        .collect()
}

fn host_ports(record: &ContainerRecord) -> Vec<PortConfig> {
    let published = record.sandbox.iter().flat_map(|s| &s.published);
    published
        // A port on all addresses is listed for both IP versions.
        .filter(|p| p.host_ip.is_ipv4() || !p.host_ip.is_unspecified())
        .map(|p| PortConfig {
            name: String::new(),
            protocol: match p.protocol {
                Protocol::Tcp => Protocol::Tcp,
                Protocol::Udp => Protocol::Udp,
                Protocol::Sctp => Protocol::Sctp,
            },
            target_port: p.container_port,
            published_port: p.host_port,
            mode: PublishMode::Host,
            host_ip: None,
        })
        .collect()
}

/// Returns the last result of a running container that is not healthy.
pub(super) fn failed_check(record: &ContainerRecord) -> Option<FailedCheck> {
    let health = record
        .state
        .health
        .as_ref()
        .filter(|health| health.status != HealthStatus::Healthy && record.state.status.is_alive())?;
    health.log.last().and_then(|probe| FailedCheck::of(probe.exit_code, &probe.output))
}
