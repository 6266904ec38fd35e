//! The compiled form of Kubernetes' Services, and the overlay network that Services and pods share. Each Service is
//! stored under the name `NAMESPACE/NAME`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::address_range::AddressRange;
use crate::kubernetes::pod_identity::NamedPort;
use crate::networking::connectivity::Protocol;
use crate::networking::network::NetworkSpec;
use crate::{Labels, NodeId, TaskId};

/// Name of the overlay that all pods share. It is made when the API is switched on.
pub const POD_NETWORK: &str = "kubernetes";
/// The Service that leads to the managers' API.
pub const API_SERVICE: &str = "default/kubernetes";
/// The Service that leads each pod to its own resolver.
pub const DNS_SERVICE: &str = "kube-system/kube-dns";
pub const CLUSTER_DOMAIN: &str = "cluster.local";

/// Chooses a /16 that overlaps none of `taken`. Its upper half is for pods, and the lower one for Services.
pub fn pod_network_spec(taken: &[Ipv4Net]) -> Option<NetworkSpec> {
    let mut candidates = (1..=244).rev().map(|number| Ipv4Net::new_assert(Ipv4Addr::new(10, number, 0, 0), 16));
    let subnet =
        candidates.find(|subnet| !taken.iter().any(|other| other.contains(subnet) || subnet.contains(other)))?;
    Some(NetworkSpec {
        name: POD_NETWORK.to_owned(),
        driver: "overlay".to_owned(),
        subnet: Some(subnet),
        ip_range: subnet.subnets(17).ok()?.last(),
        ..NetworkSpec::default()
    })
}

/// The addresses for Services. The first is that of [`API_SERVICE`].
pub fn service_addresses(network: &NetworkSpec) -> impl DoubleEndedIterator<Item = Ipv4Addr> + Clone + use<> {
    let lower_half = network.subnet.map(|subnet| Ipv4Net::new_assert(subnet.network(), 17));
    let mut addresses = lower_half.into_iter().flat_map(|half| half.hosts());
    // The first host is the gateway.
    addresses.next();
    addresses
}

/// The address that every host has for its own pods. It is also that of [`DNS_SERVICE`].
pub fn pod_gateway(subnet: Ipv4Net) -> Ipv4Addr {
    subnet.hosts().next().unwrap_or(subnet.addr())
}

/// The hosts' own addresses on the pods' network, in the order of their numbers in the mesh. They are the last of the
/// Services' range that no Service has.
pub fn host_addresses(network: &NetworkSpec, of_services: &BTreeSet<Ipv4Addr>) -> impl Iterator<Item = Ipv4Addr> {
    service_addresses(network).rev().filter(|address| !of_services.contains(address))
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterService {
    /// `None` for a headless Service and for an external name.
    pub address: Option<Ipv4Addr>,
    pub external_name: Option<String>,
    /// Empty if its backends are [`FixedBackends`].
    pub selector: Labels,
    pub ports: Vec<ClusterPort>,
    /// Its ports are published on every host under their own numbers.
    pub is_load_balancer: bool,
    /// The client's address selects the backend.
    pub by_client: bool,
    /// Pods reach only the backends on their own host.
    pub is_local_inside: bool,
    /// Published ports lead only to the backends on the same host.
    pub is_local_outside: bool,
    pub includes_unready: bool,
    /// With `by_client`: a client that has been silent for so long gets the next backend.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity_seconds: Option<u32>,
    /// Only these clients reach its published ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_ranges: Option<Vec<AddressRange>>,
    /// Unless empty, a load balancer's ports answer only at these addresses of the hosts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub external_addresses: Vec<Ipv4Addr>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterPort {
    /// Unique in its Service, and may be empty.
    pub name: String,
    pub protocol: Protocol,
    pub port: u16,
    pub target: PortTarget,
    pub node_port: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_protocol: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PortTarget {
    Number(u16),
    /// Each pod may have another number under the name.
    Name(String),
}

/// The backends that an Endpoints object lists, or an EndpointSlice, whose resource is named `NAMESPACE/SERVICE/SLICE`.
/// One that names a task counts only while that task has the address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FixedBackends(pub Vec<ServiceBackend>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceBackend {
    pub address: Ipv4Addr,
    pub task: Option<TaskId>,
    pub node: Option<NodeId>,
    /// Its own name below a headless Service, or empty.
    pub hostname: String,
    /// It gets new connections.
    pub is_ready: bool,
    /// By [`ClusterPort::name`]. A pod that lacks a named port has no entry for it.
    pub ports: BTreeMap<String, u16>,
}

/// A Service as hosts get it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResolvedService {
    pub spec: ClusterService,
    pub backends: Vec<ServiceBackend>,
    /// The reason why a load balancer does not have its ports.
    pub obstacle: Option<String>,
    /// The backends in each subset that a DestinationRule defines.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub subsets: BTreeMap<String, BTreeSet<Ipv4Addr>>,
}

impl PortTarget {
    pub fn number_in(&self, ports: &[NamedPort], protocol: Protocol) -> Option<u16> {
        match self {
            Self::Number(number) => Some(*number),
            Self::Name(name) => {
                ports.iter().find(|port| port.name == *name && port.protocol == protocol).map(|port| port.port)
            }
        }
    }
}

impl ClusterPort {
    /// Reads the protocol as Istio does, also from a name such as `http-admin`. Returns `None` if none is declared.
    pub fn is_http(&self) -> Option<bool> {
        let declared = self.app_protocol.as_ref().unwrap_or(&self.name).to_lowercase();
        match declared.split('-').next()? {
            "http" | "http2" | "grpc" | "kubernetes.io/h2c" | "kubernetes.io/ws" => Some(true),
            "tcp" | "tls" | "https" | "mongo" | "mysql" | "redis" | "kubernetes.io/wss" => Some(false),
            _ => None,
        }
    }
}

impl ClusterService {
    /// Whether the published ports lead to this backend through the hosts' relay, unless it is a host itself.
    pub fn relays(&self, backend: &ServiceBackend, protocol: Protocol, pod_subnet: Option<Ipv4Net>) -> bool {
        let is_machine = backend.task.is_none() && !pod_subnet.is_some_and(|subnet| subnet.contains(&backend.address));
        is_machine && !self.is_local_outside && protocol != Protocol::Sctp
    }

    pub fn selects(&self, labels: &Labels) -> bool {
        !self.selector.is_empty() && self.selector.iter().all(|(key, value)| labels.get(key) == Some(value))
    }

    /// Each node port, with the port that it leads to.
    pub fn node_ports(&self) -> impl Iterator<Item = ((Protocol, u16), &ClusterPort)> {
        self.ports.iter().filter_map(|port| Some(((port.protocol, port.node_port?), port)))
    }

    /// The same for the ports that a load balancer asks for.
    pub fn balancer_ports(&self) -> impl Iterator<Item = ((Protocol, u16), &ClusterPort)> {
        self.ports.iter().filter(|_| self.is_load_balancer).map(|port| ((port.protocol, port.port), port))
    }

    pub fn is_published(&self) -> bool {
        self.is_load_balancer || self.node_ports().next().is_some()
    }
}
