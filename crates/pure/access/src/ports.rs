//! The ports that the swarm needs for itself, and that no service may therefore publish.

use std::collections::BTreeSet;

use skep_model::admin::settings::{KUBERNETES_ENABLED, KUBERNETES_PORT, Settings};
use skep_model::data::volume::Volume;
use skep_model::kubernetes::services::ClusterService;
use skep_model::nodes::cluster::{DEFAULT_DATA_PATH_PORT, GOSSIP_PORT};
use skep_model::services::service::{Protocol, ServiceSpec};
use skep_store::View;

/// Every host listens on this port while the Kubernetes API is on.
pub const KUBELET_PORT: u16 = 10250;

/// Ports on which the hosts of the swarm reach each other.
pub fn swarm_ports(view: &View) -> BTreeSet<(Protocol, u16)> {
    let vxlan = view.cluster().map_or(DEFAULT_DATA_PATH_PORT, |cluster| cluster.data_path_port);
    let fixed = [
        (Protocol::Tcp, GOSSIP_PORT),
        (Protocol::Udp, GOSSIP_PORT),
        (Protocol::Udp, vxlan),
        (Protocol::Udp, vxlan.saturating_add(1)),
    ];
    let managers = view.nodes().filter_map(|node| node.manager.as_ref());
    let of_managers = managers.map(|manager| manager.address.port()).chain(kubernetes_port(&view.settings()));
    let of_volumes =
        view.all::<Volume>().filter_map(|volume| Some(volume.status.replication.pair.as_ref()?.link.as_ref()?.port));
    of_managers.chain(of_volumes).map(|port| (Protocol::Tcp, port)).chain(fixed).collect()
}

/// The port of the Kubernetes API, while that is switched on.
pub fn kubernetes_port(settings: &Settings) -> Option<u16> {
    settings.is_on(KUBERNETES_ENABLED).then(|| settings.number(KUBERNETES_PORT))
}

/// Checks that new settings do not put the Kubernetes API on a port that is taken.
pub(crate) fn check_kubernetes_port(view: &View, settings: &Settings) -> Result<(), String> {
    let present = kubernetes_port(&view.settings());
    let Some(wanted) = kubernetes_port(settings).filter(|port| Some(*port) != present) else { return Ok(()) };
    match holder_of(view, (Protocol::Tcp, wanted)) {
        Some(holder) => Err(format!("{holder} uses port {wanted}: set kubernetes.port to another one")),
        None => Ok(()),
    }
}

/// Names whoever has this port on the hosts.
pub(crate) fn holder_of(view: &View, wanted: (Protocol, u16)) -> Option<String> {
    let publisher = view.services().find(|service| {
        let given = service.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        let asked = service.spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        given.chain(asked).any(|port| (port.protocol, port.published_port) == wanted)
    });
    match publisher {
        Some(service) => Some(format!("the service {}", service.spec.name)),
        None if swarm_ports(view).contains(&wanted) => Some("the swarm".to_owned()),
        None => view.ports_of_cluster_services().get(&wanted).map(|name| format!("the Service {name}")),
    }
}

/// Why a service may not publish its ports. The mesh takes all packets to a published port on every host. If it took
/// one of the swarm's own ports, hosts could not reach each other any more, not even to learn that the service was
/// removed.
pub fn reserved_port(view: &View, spec: &ServiceSpec) -> Option<String> {
    if let Some(reason) = port_of_cluster_service(view, spec) {
        return Some(reason);
    }
    let own = swarm_ports(view);
    let port = spec.ingress_ports().find(|port| own.contains(&(port.protocol, port.published_port)))?;
    if port.protocol == Protocol::Tcp && Some(port.published_port) == kubernetes_port(&view.settings()) {
        let number = port.published_port;
        return Some(format!("port '{number}/tcp' is that of the Kubernetes API; publish another one"));
    }
    Some(format!(
        "port '{}/{}' is used between the hosts of the swarm, so it cannot be published on them; publish another one",
        port.published_port, port.protocol
    ))
}

/// A service keeps a port that it has: a load balancer that asks for it stays pending.
fn port_of_cluster_service(view: &View, spec: &ServiceSpec) -> Option<String> {
    let numbers = |spec: &ServiceSpec| {
        BTreeSet::from_iter(
            spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports).map(|port| (port.protocol, port.published_port)),
        )
    };
    let held = view.find_service(&spec.name).map_or_else(|_| BTreeSet::new(), |present| numbers(&present.spec));
    let mut added = &numbers(spec) - &held;
    // Some applications have a host port and a load balancer with the same number, and either may come first.
    let namespace = spec.workload.as_ref().map(|workload| workload.object.namespace.as_str());
    for own in view.all::<ClusterService>().filter(|stored| stored.name.split('/').next() == namespace) {
        own.spec.balancer_ports().for_each(|(port, _)| _ = added.remove(&port));
    }
    let ((protocol, number), name) =
        view.ports_of_cluster_services().into_iter().find(|(port, _)| added.contains(port))?;
    Some(format!("port '{number}/{protocol}' is already in use by the Kubernetes Service {name}; publish another one"))
}
