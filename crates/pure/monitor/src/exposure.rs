//! Lists a swarm's security risks, such as a database port that is open to the internet, or a container that could take
//! over its host.
//!
//! This module reads only the swarm's state, so it cannot tell whether a hosting provider's firewall blocks a port.

use std::net::IpAddr;

use skep_access::protected_ports::usual_server;
use skep_control::encryption;
use skep_control::routing::Routing;
use skep_model::admin::access::{Account, Role, Token};
use skep_model::data::volume::database;
use skep_model::data::volume::writers::Program;
use skep_model::networking::doctor::Exposure;
use skep_model::networking::encryption::is_public;
use skep_model::networking::network::HOST;
use skep_model::path::clean;
use skep_model::services::service::{Mode, Service};
use skep_model::services::storage::is_within;
use skep_model::services::task::{ContainerSpec, MountKind};
use skep_routes::config::{Config, Traffic};
use skep_routes::missed_guards::MissedGuard;
use skep_store::View;

use crate::open_ports;

const CACHE_IMAGES: [&str; 3] = ["redis", "valkey", "memcached"];
const SOCKETS: [&str; 2] = ["/run/docker.sock", "/var/run/docker.sock"];
/// Capabilities with which a container can leave its confinement.
const ROOT_CAPABILITIES: [&str; 5] = ["ALL", "SYS_ADMIN", "SYS_MODULE", "SYS_RAWIO", "DAC_READ_SEARCH"];

fn exposure(check: &str, subject: &str, says: impl Into<String>, advice: impl Into<String>) -> Exposure {
    Exposure { check: check.to_owned(), subject: subject.to_owned(), says: says.into(), advice: advice.into() }
}

/// The most urgent come first.
pub fn find(view: &View) -> Vec<Exposure> {
    let routing = Routing::of(view);
    let routes = routing.config(view);
    let mut found = Vec::from_iter(view.services().flat_map(|service| open_databases(view, routes, service)));
    found.extend(view.services().filter_map(|service| database_on_host_network(view, service)));
    for (name, MissedGuard { says, advice, .. }) in crate::missed_guards::find(view) {
        found.push(exposure("guard", name, format!("{says}."), format!("{advice}.")));
    }
    for (spec, port) in open_ports::find(view).iter().filter(|(_, port)| port.server.is_none()) {
        found.push(exposure("guard", &spec.name, open_ports::says(spec, port), open_ports::advice(view, spec, port)));
    }
    if encryption::crosses_the_internet(view) && !encryption::is_on(view) {
        found.push(exposure(
            "clear text",
            "swarm",
            "Hosts have public addresses, and the traffic of containers between them is not encrypted.",
            "Run `skep settings set network.encryption=public`.",
        ));
    }
    for service in view.services() {
        let (name, containers) = (&service.spec.name, || service.spec.task.containers());
        found.extend(containers().find_map(|container| mounted_socket(name, container)));
        found.extend(containers().find_map(|container| root_on_host(name, container)));
        if service.spec.task.lifecycles().flat_map(|lifecycle| lifecycle.hooks()).any(|hook| hook.is_privileged) {
            let says = "A privileged hook runs the container's programs, which a break-in can change.";
            found.push(exposure("privileged", name, says, "Remove `privileged` from the hook."));
        }
    }
    for account in
        view.all::<Account>().filter(|account| account.spec.role == Role::Admin && account.spec.second_factor.is_none())
    {
        let advice = match view.settings().misses_second_factor(account.spec) {
            true => "Its user must sign in to the dashboard, which then sets one up.",
            false => {
                "Add a second factor in the dashboard, under Profile. \
                 `skep settings set dashboard.second-factor=admins` demands it."
            }
        };
        found.push(exposure(
            "second factor",
            account.name,
            "This admin's password alone gives root on every host.",
            advice,
        ));
    }
    for token in view.all::<Token>().filter(|token| token.spec.expires_at.is_none()) {
        let (name, role) = (token.name, &token.spec.role);
        let create =
            if name.starts_with("kubectl-") { "kubeconfig".to_owned() } else { format!("token create {name}") };
        found.push(exposure(
            "token",
            name,
            format!("This token has the role {role}, and never ends."),
            format!("Give its user a new one: `skep token rm {name}; skep {create} --role {role} --ttl 90d`."),
        ));
    }
    found
}

fn is_data_server(container: &ContainerSpec) -> bool {
    let program = Program::new(&container.image, &[], &[]);
    database::is_server(container) || CACHE_IMAGES.contains(&program.image.as_str())
}

fn database_on_host_network(view: &View, service: &Service) -> Option<Exposure> {
    let is_host = |target: &str| target == HOST || view.find_network(target).is_ok_and(|found| found.spec.name == HOST);
    let is_on_host = service.spec.networks().iter().any(|attachment| is_host(&attachment.target));
    (is_on_host && is_data_server(&service.spec.task.container)).then(|| {
        exposure(
            "database",
            &service.spec.name,
            "It is on the network host, so it can listen on the host's public address.",
            "Give it a network of its stack instead.",
        )
    })
}

/// The proxy's ports that pass plain TCP or TLS from every client to the service, each with its target.
fn routed_ports(routes: &Config, service: &str) -> Vec<(u16, u16)> {
    let mut ports = Vec::new();
    for router in routes.routers.iter().filter(|router| matches!(router.traffic, Traffic::Tcp | Traffic::Tls)) {
        let is_guarded = !router.middlewares.is_empty() || router.rule_text.contains("ClientIP");
        if router.owner == service
            && !is_guarded
            && let Some(entry) = routes.settings.entry_points.get(&router.entry_point)
        {
            ports.extend(routes.servers_of(router).into_iter().map(|server| (entry.address.port(), server.port)));
        }
    }
    ports
}

fn open_databases(view: &View, routes: &Config, service: &Service) -> Vec<Exposure> {
    let is_open = |address: IpAddr| match address {
        IpAddr::V4(own) => is_public(own),
        IpAddr::V6(own) => !own.is_loopback() && !own.is_unique_local(),
    };
    let own =
        service.endpoint.iter().flat_map(|endpoint| &endpoint.ports).filter(|port| port.host_ip.is_none_or(is_open));
    let of_pods =
        crate::services::ports_of_pods(view, service).into_iter().map(|(published, target, _)| (published, target));
    let ports = own
        .map(|port| (port.published_port, port.target_port))
        .chain(of_pods)
        .chain(routed_ports(routes, &service.spec.name));
    let name = &service.spec.name;
    let task = if service.spec.mode == Mode::Global { "TASK".to_owned() } else { format!("{name}.1") };
    let finding = |(published, target)| {
        let server = usual_server(target).or(is_data_server(&service.spec.task.container).then_some("a database"))?;
        let port = if published == 0 { "A published port".to_owned() } else { format!("Port {published}") };
        let says = format!("{port} leads to {server}, for everybody who reaches a host.");
        let advice =
            format!("Do not publish it: services need no port, and you have `skep port-forward {task} {target}`.");
        Some(exposure("database", name, says, advice))
    };
    ports.filter_map(finding).collect()
}

fn mounted_socket(service: &str, container: &ContainerSpec) -> Option<Exposure> {
    let mut binds =
        container.mounts.iter().filter(|mount| mount.kind == MountKind::Bind).map(|mount| clean(&mount.source));
    let source = binds.find(|source| SOCKETS.iter().any(|socket| is_within(socket, source)))?;
    Some(exposure(
        "socket",
        service,
        format!("It mounts {source}, and the daemon's socket makes it root on its host, also with `ro`."),
        "If it only reads, mount /run/skep/readonly.sock instead. Otherwise give it an operator's token.",
    ))
}

fn root_on_host(service: &str, container: &ContainerSpec) -> Option<Exposure> {
    let extras = container.extras.clone().unwrap_or_default();
    let is_grave = |name: &&String| ROOT_CAPABILITIES.contains(&name.to_uppercase().trim_start_matches("CAP_"));
    let setting = match container.capability_add.iter().find(is_grave) {
        _ if extras.userns_mode == skep_model::containers::user_namespace::PRIVATE => return None,
        _ if extras.privileged => "privileged".to_owned(),
        Some(name) => format!("the capability {name}"),
        None if extras.pid_mode == "host" => "pid: host".to_owned(),
        None => return None,
    };
    Some(exposure(
        "privileged",
        service,
        format!("With {setting}, a break-in there reaches its host."),
        "Give it only the devices and capabilities that it needs.",
    ))
}
