//! Converts a task's spec to the configuration of a container, with the names and labels that Docker would give it.

mod extras;
pub mod pod;
pub mod values;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use skep_model::containers::container::{
    BindMountOptions, ContainerConfig, ContainerRestartPolicy, DriverConfig, Empty, HostConfig, LogConfig, MountPoint,
    PortBinding, StringOrList, TmpfsMountOptions, VolumeMountOptions,
};
use skep_model::containers::reference::Reference;
use skep_model::containers::secret::{SecretBytes, TEMPLATING_GOLANG};
use skep_model::networking::network::{BRIDGE, GWBRIDGE_NETWORK_NAME, HOST, NetworkSpec, mac_of};
use skep_model::path::clean;
use skep_model::services::service::{PublishMode, ServiceSpec};
use skep_model::services::task::{
    AppArmor, ContainerSpec, CredentialSpec, FileTarget, Mount, MountKind, NetworkAttachment, Privileges, Seccomp, Task,
};
use skep_model::worker::sandbox::EndpointRequest;
use skep_model::{ConfigId, Labels, NetworkId, NodeId, SecretId};

pub use skep_model::services::template::NodeFacts;
use skep_model::services::template::{Context, Payload, expand};

/// An image to pull, with the credentials for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullRequest {
    pub image: String,
    /// The base64 `X-Registry-Auth` from the request that made the service's spec.
    pub auth: Option<SecretBytes>,
}

/// A file to create in the container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileMount {
    /// Absolute path in the container.
    pub target: String,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
    pub data: SecretBytes,
}

/// Everything that the engine needs to create a task's container.
#[derive(Clone, Debug, PartialEq)]
pub struct ContainerPlan {
    pub name: String,
    /// A second name for requests to this host; empty for none.
    pub alias: String,
    pub config: ContainerConfig,
    pub host_config: HostConfig,
    /// The task's overlays, each with its address, and then the bridge that connects it to the outside.
    pub endpoints: Vec<EndpointRequest>,
    pub files: Vec<FileMount>,
}

pub const LABEL_NODE_ID: &str = "com.docker.swarm.node.id";
pub const LABEL_SERVICE_ID: &str = "com.docker.swarm.service.id";
pub const LABEL_SERVICE_NAME: &str = "com.docker.swarm.service.name";
pub const LABEL_TASK: &str = "com.docker.swarm.task";
pub const LABEL_TASK_ID: &str = "com.docker.swarm.task.id";
pub const LABEL_TASK_NAME: &str = "com.docker.swarm.task.name";

pub fn pull(task: &Task) -> PullRequest {
    let container = &task.spec.container;
    PullRequest { image: container.image.clone(), auth: container.pull_auth.clone() }
}

/// Whether the container gets secrets or configs.
pub fn has_files(container: &ContainerSpec) -> bool {
    !container.secrets.is_empty() || !container.configs.is_empty()
}

/// Returns the images that the task mounts.
pub fn mounted_images(task: &Task) -> Vec<PullRequest> {
    let container = &task.spec.container;
    let request =
        |image: &str| PullRequest { image: image.to_owned(), auth: container.credentials_for(image).cloned() };
    container.named_images().skip(1).map(request).collect()
}

/// Returns the container of a task. `secrets`, `configs` and `networks` come from the assignments. A missing secret or
/// config is an error for the user.
pub fn container(
    task: &Task,
    node: &NodeFacts,
    secrets: &BTreeMap<SecretId, skep_model::containers::secret::Secret>,
    configs: &BTreeMap<ConfigId, skep_model::containers::secret::Config>,
    networks: &BTreeMap<NetworkId, NetworkSpec>,
) -> Result<ContainerPlan, String> {
    task.spec.container.mounts.iter().try_for_each(check_mount)?;
    let context = Context::of(task, node);
    let mut config = config(task, node, &context)?;
    let mut host_config = host_config(task, &context)?;
    publish(task, &mut config, &mut host_config);
    let endpoints = endpoints(task, networks, &mut host_config)?;
    let files = files(task, &context.with(Payload { secrets, configs }))?;
    let mut plan = ContainerPlan { name: task.name(), alias: String::new(), config, host_config, endpoints, files };
    if let Some(asked) = &task.spec.container.extras {
        extras::apply(task, asked, &mut plan)?;
    }
    pod::adapt_main(task, &mut plan);
    Ok(plan)
}

fn config(task: &Task, node: &NodeFacts, context: &Context<'_>) -> Result<ContainerConfig, String> {
    let spec = &task.spec.container;
    let list = |words: &[String]| (!words.is_empty()).then(|| StringOrList(words.to_vec()));
    Ok(ContainerConfig {
        hostname: hostname(&spec.hostname, context)?,
        user: spec.user.clone(),
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        env: environment(task, node, context)?,
        cmd: list(&spec.args),
        entrypoint: list(&spec.command),
        healthcheck: spec.healthcheck.clone(),
        image: spec.image.clone(),
        working_dir: spec.dir.clone(),
        labels: labels(task, node),
        stop_signal: spec.stop_signal.clone(),
        stop_timeout: spec.stop_grace_period.map(|d| i64::try_from(d.as_secs()).unwrap_or(i64::MAX)),
        ..ContainerConfig::default()
    })
}

/// The image inside skep. Its server reports its task and node.
const BUILTIN_IMAGE: &str = "skep/whoami";

pub fn is_builtin(image: &str) -> bool {
    image.parse::<Reference>().is_ok_and(|image| image.familiar_name() == BUILTIN_IMAGE)
}

/// The spec's variables, with templates filled in. The built-in image also gets its task and node. Other images get no
/// variable that their spec does not name.
fn environment(task: &Task, node: &NodeFacts, context: &Context<'_>) -> Result<Vec<String>, String> {
    let mut env = Vec::new();
    if is_builtin(&task.spec.container.image) {
        env.push(format!("SKEP_TASK_NAME={}", task.name()));
        env.push(format!("SKEP_NODE={}", node.hostname));
    }
    env.extend(filled_in(&task.spec.container.env, context)?);
    env.extend(skep_model::nodes::generic::environment(&task.generic));
    Ok(env)
}

fn filled_in(env: &[String], context: &Context<'_>) -> Result<Vec<String>, String> {
    let said = |line: &str, why: String| format!("expanding env failed: expanding env {line:?}: {why}");
    env.iter().map(|line| expand(line, context).map_err(|why| said(line, why))).collect()
}

fn hostname(text: &str, context: &Context<'_>) -> Result<String, String> {
    expand(text, context).map_err(|why| format!("expanding hostname failed: {why}"))
}

/// Checks that the templates in a service's spec can be filled in, with an invented node and task (swarmkit
/// `validateContainerSpec`). The error is for the user.
pub fn check_templates(spec: &ServiceSpec) -> Result<(), String> {
    let node = NodeFacts {
        node_id: NodeId::from_bits(0),
        hostname: "nodeHostname".into(),
        os: "os".into(),
        architecture: "architecture".into(),
    };
    let container = &spec.task.container;
    let context = Context::placeholder(spec, &node);
    container.mounts.iter().try_for_each(|mount| mount_point(mount, &context).map(drop))?;
    filled_in(&container.env, &context)?;
    hostname(&container.hostname, &context).map(drop)
}

fn labels(task: &Task, node: &NodeFacts) -> Labels {
    let mut labels = task.spec.container.labels.clone();
    // Docker's own labels come last, so that no container can pose as another task.
    labels.extend([
        (LABEL_NODE_ID.into(), node.node_id.to_string()),
        (LABEL_SERVICE_ID.into(), task.service_id.to_string()),
        (LABEL_SERVICE_NAME.into(), task.service_name.clone()),
        (LABEL_TASK.into(), String::new()),
        (LABEL_TASK_ID.into(), task.id.to_string()),
        (LABEL_TASK_NAME.into(), task.name()),
    ]);
    labels
}

fn host_config(task: &Task, context: &Context<'_>) -> Result<HostConfig, String> {
    let spec = &task.spec.container;
    let resources = task.spec.resources.clone().unwrap_or_default();
    let mut host = HostConfig {
        restart_policy: ContainerRestartPolicy { name: "no".into(), maximum_retry_count: 0 },
        mounts: spec.mounts.iter().map(|mount| mount_point(mount, context)).collect::<Result<_, _>>()?,
        cap_add: spec.capability_add.clone(),
        cap_drop: spec.capability_drop.clone(),
        extra_hosts: extra_hosts(&spec.hosts),
        group_add: spec.groups.clone(),
        readonly_rootfs: spec.read_only,
        init: spec.init,
        isolation: spec.isolation.clone(),
        sysctls: spec.sysctls.clone(),
        ulimits: spec.ulimits.clone(),
        oom_score_adj: spec.oom_score_adj,
        security_opt: spec.privileges.as_ref().map(security_options).unwrap_or_default(),
        memory_swappiness: resources.memory_swappiness,
        ..HostConfig::default()
    };
    if let Some(dns) = &spec.dns {
        host.dns = dns.usable_nameservers();
        host.dns_search.clone_from(&dns.search);
        host.dns_options.clone_from(&dns.options);
    }
    if let Some(driver) = &task.spec.log_driver {
        host.log_config = LogConfig { driver: driver.name.clone(), config: driver.options.clone() };
    }
    if let Some(limits) = resources.limits {
        host.memory = limits.memory_bytes;
        host.nano_cpus = limits.nano_cpus;
        host.pids_limit = (limits.pids > 0).then_some(limits.pids);
    }
    // Reservations count only for the scheduler; the kernel gets none. The engine's number includes memory and swap.
    host.memory_swap = match resources.swap_bytes {
        None => 0,
        Some(-1) => -1,
        Some(swap) => host.memory.saturating_add(swap),
    };
    Ok(host)
}

/// Security options in the form in which moby's executor passes them to its engine.
fn security_options(privileges: &Privileges) -> Vec<String> {
    let mut options = Vec::new();
    match &privileges.credential_spec {
        Some(CredentialSpec::Config(id)) => options.push(format!("credentialspec=config://{id}")),
        Some(CredentialSpec::File(path)) => options.push(format!("credentialspec=file://{path}")),
        Some(CredentialSpec::Registry(key)) => options.push(format!("credentialspec=registry://{key}")),
        None => {}
    }
    if let Some(selinux) = &privileges.selinux {
        if selinux.disable {
            options.push("label=disable".into());
        }
        let parts =
            [("user", &selinux.user), ("role", &selinux.role), ("type", &selinux.kind), ("level", &selinux.level)];
        options.extend(parts.iter().filter(|(_, v)| !v.is_empty()).map(|(key, value)| format!("label={key}:{value}")));
    }
    match &privileges.seccomp {
        Some(Seccomp::Unconfined) => options.push("seccomp=unconfined".into()),
        Some(Seccomp::Custom(profile)) => options.push(format!("seccomp={profile}")),
        Some(Seccomp::Default) | None => {}
    }
    if privileges.apparmor == Some(AppArmor::Disabled) {
        options.push("apparmor=unconfined".into());
    }
    if privileges.no_new_privileges {
        options.push("no-new-privileges=true".into());
    }
    options
}

/// Converts a line of /etc/hosts, `address name [name…]`, to `name:address` for each name.
fn extra_hosts(lines: &[String]) -> Vec<String> {
    let mut out = Vec::new();
    for line in lines {
        let mut words = line.split_whitespace();
        if let Some(address) = words.next() {
            out.extend(words.map(|name| format!("{name}:{address}")));
        }
    }
    out
}

fn mount_point(mount: &Mount, context: &Context<'_>) -> Result<MountPoint, String> {
    let expand = |text: &str| expand(text, context).map_err(|why| format!("expanding mounts failed: {why}"));
    let expand_all = |map: &BTreeMap<String, String>| {
        map.iter().map(|(key, value)| Ok((key.clone(), expand(value)?))).collect::<Result<BTreeMap<_, _>, String>>()
    };
    let volume_options = match &mount.volume {
        Some(volume) => Some(VolumeMountOptions {
            no_copy: volume.no_copy,
            labels: expand_all(&volume.labels)?,
            subpath: volume.subpath.clone(),
            driver_config: match &volume.driver {
                Some((name, options)) => Some(DriverConfig { name: expand(name)?, options: expand_all(options)? }),
                None => None,
            },
        }),
        None => None,
    };
    let kind = match mount.kind {
        MountKind::Bind => "bind",
        MountKind::Volume => "volume",
        MountKind::Tmpfs => "tmpfs",
        MountKind::Image => "image",
    };
    Ok(MountPoint {
        image_options: (!mount.image_subpath.is_empty())
            .then(|| skep_model::containers::container::ImageMountOptions { subpath: mount.image_subpath.clone() }),
        kind: kind.into(),
        source: expand(&mount.source)?,
        target: expand(&mount.target)?,
        read_only: mount.read_only,
        consistency: mount.consistency.clone(),
        bind_options: mount.bind.as_ref().map(|bind| BindMountOptions {
            propagation: bind.propagation.clone(),
            non_recursive: bind.non_recursive,
            create_mountpoint: bind.create_mountpoint,
            read_only_non_recursive: bind.read_only_non_recursive,
            read_only_force_recursive: bind.read_only_force_recursive,
        }),
        volume_options,
        tmpfs_options: mount.tmpfs.as_ref().map(|tmpfs| TmpfsMountOptions {
            size_bytes: tmpfs.size_bytes,
            mode: tmpfs.mode,
            options: tmpfs.options.clone(),
        }),
    })
}

/// Checks a mount of a service's container before templates are filled in (moby `executor/container/validate.go`).
fn check_mount(mount: &Mount) -> Result<(), String> {
    let (source, target) = (&mount.source, &mount.target);
    if !target.starts_with('/') {
        return Err(format!("invalid mount target, must be an absolute path: {target}"));
    }
    match mount.kind {
        MountKind::Bind if !source.starts_with('/') => {
            Err(format!("invalid bind mount source, must be an absolute path: {source}"))
        }
        MountKind::Volume if source.starts_with('/') => {
            Err(format!("invalid volume mount source, must not be an absolute path: {source}"))
        }
        MountKind::Tmpfs if !source.is_empty() => Err("invalid tmpfs source, source must be empty".into()),
        MountKind::Bind | MountKind::Volume | MountKind::Tmpfs | MountKind::Image => Ok(()),
    }
}

/// The container itself publishes host-mode ports, and the mesh ingress ports.
fn publish(task: &Task, config: &mut ContainerConfig, host: &mut HostConfig) {
    for port in &task.ports {
        let key = format!("{}/{}", port.target_port, port.protocol);
        config.exposed_ports.insert(key.clone(), Empty {});
        if port.mode == PublishMode::Host {
            let host_port = if port.published_port == 0 { String::new() } else { port.published_port.to_string() };
            let host_ip = port.host_ip.map(|address| address.to_string()).unwrap_or_default();
            let binding = PortBinding { host_ip, host_port };
            host.port_bindings.entry(key).or_default().get_or_insert_default().push(binding);
        }
    }
}

/// A task without networks of its own is on the host's `bridge`, like a container of `docker run`. A task that is only
/// on overlays also gets the gateway bridge. Through it the task reaches the outside and publishes host ports. A task
/// does not get that bridge if all its networks are internal and it publishes no port.
fn endpoints(
    task: &Task,
    networks: &BTreeMap<NetworkId, NetworkSpec>,
    host: &mut HostConfig,
) -> Result<Vec<EndpointRequest>, String> {
    let named = |name: &str| task.spec.networks.iter().any(|n| n.target == name);
    // The data plane connects a workload's pod to the ingress network, because that may happen at any time.
    let own =
        task.networks.iter().filter(|attachment| task.identity().is_none() || named(attachment.network_id.as_str()));
    let mut out: Vec<EndpointRequest> = own.map(|attachment| overlay(task, attachment)).collect();
    let mut leads_out = false;
    for asked in &task.spec.networks {
        let Ok(id) = asked.target.parse::<NetworkId>() else { continue };
        let Some(spec) = networks.get(&id).filter(|spec| spec.is_node_local()) else { continue };
        leads_out |= !spec.internal;
        out.push(EndpointRequest {
            network: id.to_string(),
            // The plan of the data plane has the addresses that lead to the service, because its tasks may be on other
            // hosts.
            driver_options: asked.driver_options.clone(),
            address: asked.address,
            made_from: Some(Box::new(spec.on_host())),
            ..EndpointRequest::default()
        });
    }
    if named(HOST) {
        host.network_mode = HOST.to_owned();
        // moby's text. It notices this when it creates such a container.
        return match (task.networks.is_empty(), out.is_empty()) {
            (_, true) => Ok(out),
            (false, _) => Err("container cannot be disconnected from host network or connected to host network".into()),
            (true, _) => {
                Err("container sharing network namespace with another container or host cannot be connected to any \
                              other network"
                    .into())
            }
        };
    }
    let Some(first) = out.first().map(|endpoint| endpoint.network.clone()) else {
        host.network_mode = BRIDGE.to_owned();
        return Ok(out);
    };
    let name = networks.iter().find(|(id, _)| id.as_str() == first).map(|(_, spec)| spec.name.clone());
    host.network_mode = name.unwrap_or(first);
    let way_out = if named(BRIDGE) { BRIDGE } else { GWBRIDGE_NETWORK_NAME };
    let is_internal = |id: &NetworkId| networks.get(id).is_some_and(|spec| spec.internal);
    let is_shut_in = task.ports.is_empty() && task.networks.iter().all(|overlay| is_internal(&overlay.network_id));
    if named(BRIDGE) || !(leads_out || is_shut_in) {
        out.push(EndpointRequest { network: way_out.into(), ..EndpointRequest::default() });
    }
    Ok(out)
}

fn overlay(task: &Task, attachment: &NetworkAttachment) -> EndpointRequest {
    let address: Ipv4Addr = attachment.address.addr();
    let mut aliases = attachment.aliases.clone();
    aliases.push(task.service_name.clone());
    aliases.dedup();
    EndpointRequest {
        network: attachment.network_id.to_string(),
        aliases,
        address: Some(address),
        mac: Some(mac_of(address)),
        ..EndpointRequest::default()
    }
}

fn files(task: &Task, context: &Context<'_>) -> Result<Vec<FileMount>, String> {
    let Some(Payload { secrets, configs }) = context.payload else { return Ok(Vec::new()) };
    let container = &task.spec.container;
    let mut out = Vec::new();
    for reference in &container.secrets {
        let (name, file) = (&reference.secret_name, &reference.file);
        // `skep run -e` and `docker service update --env-add` win over a secret variable.
        let is_in_spec = |variable| container.env.iter().any(|line| line.split('=').next() == Some(variable));
        if skep_model::deploys::stack::variables::name_at(&file.name).is_some_and(is_in_spec) {
            continue;
        }
        let secret = secrets.get(&reference.secret_id).ok_or_else(|| format!("secret {name} not found"))?;
        let data = payload("secret", name, &secret.data, secret.templating.as_deref(), context)?;
        out.push(file_mount("/run/secrets", file, name, data)?);
    }
    for reference in &container.configs {
        let (name, file) = (&reference.config_name, &reference.file);
        let config = configs.get(&reference.config_id).ok_or_else(|| format!("config {name} not found"))?;
        let data = payload("config", name, &config.data, config.templating.as_deref(), context)?;
        out.push(file_mount("", file, name, data)?);
    }
    Ok(out)
}

/// Returns the bytes of a secret or config for this task.
fn payload(
    kind: &str,
    name: &str,
    data: &SecretBytes,
    templating: Option<&str>,
    context: &Context<'_>,
) -> Result<SecretBytes, String> {
    let failed = |why: &str| format!("failed to expand templated {kind} {name}: {why}");
    match templating {
        None => Ok(data.clone()),
        Some(TEMPLATING_GOLANG) => {
            let text = std::str::from_utf8(&data.0).map_err(|_| failed("it is not text"))?;
            // Every role reads the reason, which quotes the template, or a value that it passes on.
            let is_private = kind == "secret" || (text.contains("secret") && text.contains(['|', '(']));
            let hidden = "its syntax is wrong, or it names something that the task lacks";
            expand(text, context)
                .map(|text| SecretBytes(text.into_bytes()))
                .map_err(|why| failed(if is_private { hidden } else { &why }))
        }
        Some(_) => Err(failed("unrecognized template type")),
    }
}

fn file_mount(folder: &str, target: &FileTarget, name: &str, data: SecretBytes) -> Result<FileMount, String> {
    let named = if target.name.is_empty() { name } else { &*target.name };
    let path = clean(&if named.starts_with('/') { named.to_owned() } else { format!("{folder}/{named}") });
    let number = |text: &str| match text {
        "" => Ok(0),
        digits => digits.parse().map_err(|_| format!("invalid owner {digits:?} of {name}")),
    };
    Ok(FileMount {
        target: path,
        uid: number(&target.uid)?,
        gid: number(&target.gid)?,
        mode: target.mode & 0o7777,
        data,
    })
}

#[cfg(test)]
pub(crate) mod tests;

#[cfg(test)]
mod extras_tests;
#[cfg(test)]
mod template_tests;
