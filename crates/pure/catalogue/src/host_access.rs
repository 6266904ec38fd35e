//! Lists what a project asks of the host and of the swarm beyond its own containers, for the user to judge.
//!
//! The list only informs. Admission control decides at the deploy whether the user's role allows these things.

use std::collections::BTreeSet;

use skep_compose::{Node, Project};
use skep_model::routing::other_proxy::is_label_of_a_proxy;

use crate::loading::STACK;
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
        let requests = [mounts(service), privileges(service), ports(service)].into_iter().flatten().chain(of_labels);
        lines.extend(requests.map(|request| format!("{name} {request}")));
    }
    for kind in ["volume", "network", "secret", "config"] {
        for (key, object) in project.root.map(&format!("{kind}s")) {
            let name = object.text("name").unwrap_or(key);
            if object.flag("external") || name != format!("{STACK}_{key}") && object.get("name").is_some() {
                lines.push(format!("the {kind} {name} is not the stack's own, so other stacks may have it too"));
            }
            if let Some(device) = object.find(&["driver_opts", "device"]).and_then(Node::as_str) {
                lines.push(format!("the {kind} {key} is the host's {device}"));
            }
        }
    }
    lines
}

fn mounts(service: &Node) -> Vec<String> {
    let mut requests = Vec::new();
    if service.flag("use_api_socket") {
        requests.push("uses the daemon's socket, which gives it the whole swarm".to_owned());
    }
    for mount in service.list("volumes").iter().filter(|mount| mount.text("type") == Some("bind")) {
        let Some(source) = mount.get("source").filter(|it| !it.was_relative).and_then(Node::as_str) else { continue };
        requests.push(match mount.flag("read_only") {
            // A read-only mount does not limit the requests on a socket.
            _ if source.ends_with("docker.sock") => {
                "uses the daemon's socket, which gives it the whole swarm".to_owned()
            }
            true => format!("reads the host's {source}"),
            false => format!("reads and writes the host's {source}"),
        });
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
