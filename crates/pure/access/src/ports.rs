//! Ports that no service may publish.

use std::collections::BTreeSet;

use skep_model::cluster::{DEFAULT_DATA_PATH_PORT, GOSSIP_PORT};
use skep_model::service::{Protocol, ServiceSpec};
use skep_store::View;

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
    managers.map(|manager| (Protocol::Tcp, manager.address.port())).chain(fixed).collect()
}

/// Why a service may not publish its ports. The mesh takes all packets to a published port on every host. If it took
/// one of the swarm's own ports, hosts could not reach each other any more, not even to learn that the service was
/// removed.
pub fn reserved_port(view: &View, spec: &ServiceSpec) -> Option<String> {
    let own = swarm_ports(view);
    let port = spec.ingress_ports().find(|port| own.contains(&(port.protocol, port.published_port)))?;
    Some(format!(
        "port '{}/{}' is used between the hosts of the swarm, so it cannot be published on them; publish another one",
        port.published_port, port.protocol
    ))
}
