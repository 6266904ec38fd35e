//! Lists what a project asks of the host and of the swarm beyond its own containers, for the user to judge.
//!
//! The list only informs. Admission control decides at the deploy whether the user's role allows these things.

use std::collections::BTreeSet;

use skep_compose::{Node, Project, path};
use skep_model::routing::other_proxy::is_label_of_a_proxy;

use crate::loading::{STACK, is_local_source};
use crate::routes::{self, Route};

/// Keys that share a namespace of the host if their value is `host`, with the namespace's content.
const NAMESPACES: [(&str, &str); 6] = [
    ("network_mode", "network"),
    ("pid", "processes"),
    ("ipc", "shared memory"),
    ("uts", "name"),
    ("userns_mode", "users"),
    ("cgroup", "control groups"),
];

const USES_SOCKET: &str = "uses the daemon's socket, which gives it the whole swarm";
const SOCKETS: [&str; 2] = ["/run/docker.sock", "/var/run/docker.sock"];
/// Keys whose presence is the request.
const SETTINGS: [(&str, &str); 6] = [
    ("annotations", "has annotations for the runtime"),
    ("cgroup_parent", "chooses its control group on the host"),
    ("mac_address", "chooses its MAC address"),
    ("oom_kill_disable", "is not killed when the host runs out of memory"),
    ("oom_score_adj", "changes which process is killed when the host runs out of memory"),
    ("runtime", "chooses its runtime"),
];
const LOCAL_LOG_DRIVERS: [&str; 3] = ["json-file", "local", "none"];
/// Values of `network_mode` and of a build's `network` that name no network of another stack.
const STANDARD_NETWORKS: [&str; 4] = ["bridge", "default", "host", "none"];
const STANDARD_DRIVERS: [&str; 3] = ["bridge", "local", "overlay"];

/// Returns a line for each request, which begins with the name of its service or other object.
pub(crate) fn list(project: &Project, routes: &[Route<'_>]) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, service) in project.services() {
        let added = routes::labels(routes, name);
        let labels = service.map("labels").filter(|(key, _)| !added.contains_key(*key));
        let all_labels = labels.chain(service.get("deploy").into_iter().flat_map(|deploy| deploy.map("labels")));
        let has_own_labels =
            all_labels.into_iter().any(|(key, _)| key.starts_with("skep.") || is_label_of_a_proxy(key));
        let of_labels = has_own_labels.then(|| "has its own labels for skep or its proxy".to_owned());
        let requests =
            [mounts(project, service), privileges(service), settings(service), build(service), ports(service)];
        // A long name would push the request past the place where the line is cut.
        lines.extend(requests.into_iter().flatten().chain(of_labels).map(|request| format!("{name:.64} {request}")));
    }
    for kind in ["volume", "network", "secret", "config"] {
        for (key, object) in project.root.map(&format!("{kind}s")) {
            let name = object.text("name").unwrap_or(key);
            if object.flag("external") || name != format!("{STACK}_{key}") && object.get("name").is_some() {
                lines.push(format!("the {kind} {name:.64} is not the stack's own, so other stacks may have it too"));
            }
            let is_set = |option: &Node| option.as_str() != Some("");
            let device = object.find(&["driver_opts", "device"]).filter(|device| is_set(device));
            if let Some(device) = device.and_then(Node::as_str) {
                lines.push(format!("the {kind} {key:.64} is the host's {device}"));
            } else if object.map("driver_opts").any(|(_, option)| is_set(option)) {
                lines.push(format!("the {kind} {key:.64} has options for its driver"));
            }
            if let Some(driver) = object.text("driver").filter(|driver| !STANDARD_DRIVERS.contains(driver)) {
                lines.push(format!("the {kind} {key:.64} uses the driver {driver}"));
            }
        }
    }
    lines
}

fn mounts(project: &Project, service: &Node) -> Vec<String> {
    let mut requests = Vec::new();
    if service.flag("use_api_socket") {
        requests.push(USES_SOCKET.to_owned());
    }
    for mount in service.list("volumes").iter().filter(|mount| mount.text("type") == Some("bind")) {
        let of_host = mount.get("source").filter(|source| !is_local_source(project, source));
        let Some(source) = of_host.and_then(Node::as_str).map(path::clean) else { continue };
        let is_socket = source.ends_with("docker.sock");
        if !is_socket {
            let verbs = if mount.flag("read_only") { "reads" } else { "reads and writes" };
            requests.push(format!("{verbs} the host's {source}"));
        }
        // A read-only mount does not limit the requests on a socket.
        if is_socket || SOCKETS.iter().any(|socket| path::inside(&source, socket).is_some()) {
            requests.push(USES_SOCKET.to_owned());
        }
    }
    requests
}

fn privileges(service: &Node) -> Vec<String> {
    let texts = |key: &str| service.list(key).iter().filter_map(Node::as_str);
    let mut requests = Vec::new();
    let hooks = ["pre_start", "post_start", "pre_stop"].into_iter().flat_map(|key| service.list(key));
    if [service].into_iter().chain(hooks).any(|process| process.flag("privileged")) {
        requests.push("is privileged, which gives it the whole host".to_owned());
    }
    requests.extend(texts("cap_add").map(|capability| format!("has the capability {capability}")));
    let loosening = texts("security_opt").filter(|option| !option.starts_with("no-new-privileges"));
    requests.extend(loosening.map(|option| format!("has the security option {option}")));
    let devices = service.list("devices").iter().filter_map(|device| device.text("source"));
    requests.extend(devices.chain(texts("device_cgroup_rules")).map(|device| format!("uses the device {device}")));
    if service.get("gpus").or(service.find(&["deploy", "resources", "reservations", "devices"])).is_some() {
        requests.push("uses a GPU or another reserved device".to_owned());
    }
    let shared = NAMESPACES.iter().filter(|(key, _)| service.text(key) == Some("host"));
    requests.extend(shared.map(|(_, content)| format!("shares the host's {content}")));
    requests
}

fn settings(service: &Node) -> Vec<String> {
    let present = SETTINGS.iter().filter(|(key, _)| service.get(key).is_some());
    let mut requests = Vec::from_iter(present.map(|(_, request)| (*request).to_owned()));
    requests.extend(service.map("sysctls").map(|(name, _)| format!("sets the kernel parameter {name}")));
    let log_driver = service.find(&["logging", "driver"]).and_then(Node::as_str);
    if let Some(driver) = log_driver.filter(|driver| !LOCAL_LOG_DRIVERS.contains(driver)) {
        requests.push(format!("sends its logs elsewhere, with the driver {driver}"));
    }
    for (key, content) in NAMESPACES {
        let Some(mode) = service.text(key) else { continue };
        if let Some(container) = mode.strip_prefix("container:") {
            requests.push(format!("shares the {content} of the container {container}"));
        } else if key == "network_mode" && !STANDARD_NETWORKS.contains(&mode) && !mode.starts_with("service:") {
            requests.push(format!("joins the network {mode}, which is not the stack's own"));
        }
    }
    requests
}

fn build(service: &Node) -> Vec<String> {
    let Some(build) = service.get("build") else { return Vec::new() };
    let tags = service.text("image").into_iter().chain(build.list("tags").iter().filter_map(Node::as_str));
    let mut requests = Vec::from_iter(tags.map(|tag| format!("builds an image that other stacks may get as {tag}")));
    match build.text("network") {
        Some("host") => requests.push("builds on the host's network".to_owned()),
        Some(other) if !STANDARD_NETWORKS.contains(&other) => requests.push(format!("builds on the network {other}")),
        _ => {}
    }
    if build.flag("privileged") || !build.list("entitlements").is_empty() {
        requests.push("builds with added privileges".to_owned());
    }
    requests
}

fn ports(service: &Node) -> Vec<String> {
    const MAX_NAMED: usize = 10;
    let describe = |port: &Node| {
        let target = port.get("target").and_then(Node::as_int).unwrap_or_default();
        let number = port.text("published").map_or_else(|| format!("a random port for {target}"), str::to_owned);
        let address = port.text("host_ip").map(|address| format!(" on {address}")).unwrap_or_default();
        let protocol = port.text("protocol").filter(|it| *it != "tcp").map(|it| format!("/{it}")).unwrap_or_default();
        format!("{number}{protocol}{address}")
    };
    let all = BTreeSet::from_iter(service.list("ports").iter().map(describe));
    if all.is_empty() {
        return Vec::new();
    }
    let more = if all.len() > MAX_NAMED { format!(" and {} more", all.len() - MAX_NAMED) } else { String::new() };
    vec![format!("publishes {}{more}", Vec::from_iter(all.into_iter().take(MAX_NAMED)).join(", "))]
}
