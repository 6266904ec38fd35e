//! Docker's API routes that describe the daemon itself: ping, version, info and disk usage.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use serde_json::json;
use skep_api::ApiVersion;
use skep_api::info::{
    Commit, Component, DiskUsage, IndexInfo, Info, Named, Plugins, RegistryConfig, Runtime, Version, go_arch,
};
use skep_api::swarm::{Peer, Swarm, SwarmInfo};
use skep_api::version::{MINIMUM, NEWEST, UNVERSIONED};
use skep_client::plugin::{Interface, Plugin};
use skep_engine::container::{ListOptions, Status};
use skep_engine::{ContainerDefaults, apparmor};
use skep_node::LocalState;
use skep_os::clock::now;

use crate::error::Result;
use crate::host;
use crate::route::{Forward, Need, Route, get};
use crate::state::ServerState;

mod limits;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/_ping", Need::Read, ping),
        get("/version", Need::Read, version),
        get("/info", Need::Read, info).redact(skep_api::redact::info).shape(skep_api::shape::info),
        get("/system/df", Need::Read, disk_usage)
            .forward(Forward::ToNamedNode)
            .shows_containers()
            .redact(skep_api::redact::disk_usage),
    ]
}

async fn ping(State(state): State<ServerState>) -> Response {
    let node = state.node();
    // moby reports a worker as plain `active`.
    let swarm = match node.local_state() {
        LocalState::Active if node.info().control_available => "active/manager",
        LocalState::Active => "active/worker",
        other => other.as_str(),
    };
    (
        [
            (header::CACHE_CONTROL.as_str(), "no-cache, no-store, must-revalidate"),
            (header::PRAGMA.as_str(), "no-cache"),
            (header::CONTENT_TYPE.as_str(), "text/plain; charset=utf-8"),
            // BuildKit. Only clients before Docker 23 read this.
            ("builder-version", "2"),
            ("swarm", swarm),
        ],
        "OK",
    )
        .into_response()
}

async fn version(State(state): State<ServerState>, Extension(asked): Extension<ApiVersion>) -> Json<Version> {
    let about = state.about();
    let host = host::facts();
    let details: BTreeMap<String, String> = [
        ("ApiVersion", NEWEST.to_string()),
        ("MinAPIVersion", MINIMUM.to_string()),
        ("Arch", go_arch(&host.machine).to_owned()),
        ("BuildTime", about.build_time.clone()),
        ("Experimental", "false".to_owned()),
        ("GitCommit", about.git_commit.clone()),
        ("GoVersion", "none (Rust)".to_owned()),
        ("KernelVersion", host.kernel.clone()),
        ("Os", "linux".to_owned()),
    ]
    .into_iter()
    .map(|(k, v)| (k.to_owned(), v))
    .collect();
    Json(Version {
        platform: Named { name: "skep".into() },
        components: vec![Component { name: "Engine".into(), version: about.version.clone(), details }],
        version: about.version.clone(),
        // docker-py uses this version whether or not it knows it, and its users would lose members that they read.
        // Docker's own clients negotiate by the header of `/_ping`.
        api_version: if asked > UNVERSIONED { NEWEST } else { UNVERSIONED }.to_string(),
        min_api_version: MINIMUM.to_string(),
        git_commit: about.git_commit.clone(),
        go_version: "none (Rust)".into(),
        os: "linux".into(),
        arch: go_arch(&host.machine).into(),
        kernel_version: host.kernel,
        experimental: false,
        build_time: about.build_time.clone(),
    })
}

fn swarm_info(state: &ServerState) -> SwarmInfo {
    let info = state.node().info();
    let peers: Vec<Peer> =
        info.remote_managers.iter().map(|m| Peer { node_id: m.node_id.to_string(), addr: m.addr.clone() }).collect();
    SwarmInfo {
        node_id: info.node_id.map(|id| id.to_string()).unwrap_or_default(),
        node_addr: info.node_addr,
        local_node_state: info.state.as_str().into(),
        control_available: info.control_available,
        error: info.error,
        remote_managers: Some(peers).filter(|p| !p.is_empty()),
        nodes: info.nodes.unwrap_or(0),
        managers: info.managers.unwrap_or(0),
        cluster: info.cluster.as_ref().map(Swarm::without_tokens),
    }
}

async fn info(State(state): State<ServerState>) -> Result<Json<Info>> {
    let about = state.about();
    let host = host::facts();
    let containers = state.engine().list(ListOptions { all: true });
    let count = |wanted: fn(Status) -> bool| containers.iter().filter(|c| wanted(c.state.status)).count();
    let proxy = |name: &str| about.proxies.get(name).cloned().unwrap_or_default();
    let driver_status = [("Backing Filesystem", "extfs"), ("Supports d_type", "true"), ("userxattr", "false")];
    let mut security_options =
        security_options(&about.seccomp_profile, &state.engine().config().containers, host.cgroup_version == "2");
    if apparmor::support() == apparmor::Support::Ready {
        security_options.insert(0, "name=apparmor".to_owned());
    }
    let mirrors = Vec::from_iter(about.registry_mirrors.iter().map(|url| format!("{}/", url.trim_end_matches('/'))));
    let index = IndexInfo { name: "docker.io".into(), mirrors: mirrors.clone(), secure: true, official: true };
    let (insecure_networks, insecure_hosts): (Vec<&String>, Vec<&String>) =
        about.insecure_registries.iter().partition(|name| name.parse::<ipnet::IpNet>().is_ok());
    let engine = state.engine().clone();
    let devices = skep_os::blocking(move || engine.cdi_devices()).await;
    let mut info = Info {
        id: about.id.clone(),
        containers: containers.len(),
        containers_running: count(|s| matches!(s, Status::Running | Status::Restarting)),
        containers_paused: count(|s| s == Status::Paused),
        containers_stopped: count(|s| !matches!(s, Status::Running | Status::Restarting | Status::Paused)),
        images: state.images().list(&BTreeMap::new(), false)?.len(),
        driver: "overlay2".into(),
        driver_status: driver_status.map(|(k, v)| [k.to_owned(), v.to_owned()]).to_vec(),
        plugins: Plugins {
            volume: drivers(&["local"], Interface::VolumeDriver).await,
            network: drivers(&["bridge", "host", "ipvlan", "macvlan", "null", "overlay"], Interface::NetworkDriver)
                .await,
            authorization: None,
            log: skep_model::containers::container::LOG_DRIVERS.map(str::to_owned).to_vec(),
        },
        ipv4_forwarding: host.forwarding,
        debug: about.debug,
        n_fd: host.open_files,
        system_time: now().to_string(),
        logging_driver: state.engine().config().log_driver.clone(),
        cgroup_driver: "cgroupfs".into(),
        cgroup_version: host.cgroup_version,
        kernel_version: host.kernel,
        operating_system: host.operating_system,
        os_version: host.os_version,
        os_type: "linux".into(),
        architecture: host.machine,
        index_server_address: "https://index.docker.io/v1/".into(),
        registry_config: RegistryConfig {
            // Printed anew, because Docker's client refuses some spellings that we take.
            insecure_registry_cidrs: ["::1/128", "127.0.0.0/8"]
                .into_iter()
                .chain(insecure_networks.iter().map(|network| network.as_str()))
                .filter_map(|text| Some(text.parse::<ipnet::IpNet>().ok()?.to_string()))
                .collect(),
            index_configs: [("docker.io".to_owned(), index)]
                .into_iter()
                .chain(insecure_hosts.iter().map(|name| {
                    (
                        (*name).clone(),
                        IndexInfo { name: (*name).clone(), mirrors: Vec::new(), secure: false, official: false },
                    )
                }))
                .collect(),
            mirrors,
        },
        n_cpu: host.cpus,
        mem_total: host.memory_bytes,
        docker_root_dir: about.data_root.display().to_string(),
        http_proxy: proxy("HTTP_PROXY"),
        https_proxy: proxy("HTTPS_PROXY"),
        no_proxy: proxy("NO_PROXY"),
        name: skep_node::hostname(),
        labels: about.labels.clone(),
        generic_resources: Some(about.generic_resources.iter().map(Into::into).collect())
            .filter(|l: &Vec<_>| !l.is_empty()),
        server_version: about.version.clone(),
        runtimes: [("skep".to_owned(), Runtime { path: "skep".into() })].into(),
        default_runtime: "skep".into(),
        swarm: swarm_info(&state),
        live_restore_enabled: about.live_restore,
        init_binary: "docker-init".into(),
        containerd_commit: Commit::default(),
        runc_commit: Commit::default(),
        init_commit: Commit::default(),
        security_options,
        cdi_spec_dirs: state.engine().config().cdi_spec_dirs.iter().map(|path| path.display().to_string()).collect(),
        discovered_devices: devices.iter().map(|id| json!({ "Source": "cdi", "ID": id })).collect(),
        firewall_backend: json!({ "Driver": "nftables" }),
        warnings: Some(about.warnings.clone()),
        ..Default::default()
    };
    limits::fill(&mut info, state.engine().limits());
    info.warnings
        .get_or_insert_default()
        .extend(state.node().proxy_obstacles().iter().map(|text| format!("WARNING: {text}")));
    info.warnings = info.warnings.filter(|warnings| !warnings.is_empty());
    Ok(Json(info))
}

async fn drivers(built_in: &[&str], interface: Interface) -> Vec<String> {
    let plugins = Vec::from_iter(Plugin::all(interface).await.into_iter().flatten());
    built_in.iter().copied().chain(plugins.iter().map(Plugin::name)).map(str::to_owned).collect()
}

/// Default protections of containers, in the terms that audits of Docker hosts look for.
fn security_options(seccomp_profile: &str, defaults: &ContainerDefaults, cgroup_v2: bool) -> Vec<String> {
    let private_cgroups = match defaults.cgroupns_mode.as_str() {
        "" => cgroup_v2,
        mode => mode == "private",
    };
    let mut options = vec![format!("name=seccomp,profile={seccomp_profile}")];
    options.extend(private_cgroups.then(|| "name=cgroupns".to_owned()));
    options.extend(defaults.no_new_privileges.then(|| "name=no-new-privileges".to_owned()));
    options
}

async fn disk_usage(
    State(state): State<ServerState>,
    Extension(version): Extension<ApiVersion>,
    query: crate::extract::Params,
) -> Result<Json<serde_json::Value>> {
    let kinds = query.all("type");
    let wanted = |kind: &str| kinds.is_empty() || kinds.iter().any(|k| k == kind);
    let mut usage = DiskUsage::default();
    if wanted("image") {
        usage.layers_size = state.images().usage().layers_bytes;
        usage.images = super::images::summaries(&state, version)?;
    }
    if wanted("container") {
        let mut sizes = Vec::new();
        for record in state.engine().list(ListOptions { all: true }) {
            if let Ok(size) = state.engine().sizes(record.id.as_str()).await {
                sizes.push((record.id.to_string(), size));
            }
        }
        usage.containers = super::containers::summaries(&state, &sizes);
    }
    if wanted("volume") {
        usage.volumes = super::volumes::list_with_sizes(&state).await?;
    }
    if wanted("build-cache") {
        usage.build_cache = super::build::usage(&state).await;
    }
    Ok(Json(skep_api::shape::disk_usage(&usage, version, query.flag("verbose"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn security_options_are_those_in_force() {
        let mut defaults = ContainerDefaults::default();
        assert_eq!(security_options("builtin", &defaults, false), ["name=seccomp,profile=builtin"]);
        assert_eq!(security_options("builtin", &defaults, true), ["name=seccomp,profile=builtin", "name=cgroupns"]);
        (defaults.no_new_privileges, defaults.cgroupns_mode) = (true, "host".to_owned());
        let expected = ["name=seccomp,profile=/etc/profile.json", "name=no-new-privileges"];
        assert_eq!(security_options("/etc/profile.json", &defaults, true), expected);
    }
}
