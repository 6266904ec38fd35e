//! The plan of a host's data plane: a value that describes the wanted overlays, load balancers and published ports in
//! the kernel. `agent::dataplane` builds the plan, and `net` applies it.
//!
//! Applying a plan is idempotent. Objects on the host that have our name prefix and are not in the plan are removed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use crate::NetworkId;
use crate::kubernetes::policies::{AddressRange, PodFirewall};
use crate::networking::anywhere::PathPlan;
use crate::networking::dns::Zone;
use crate::networking::network::{DualStack, NetworkKeys};
use crate::routing::take_over::CededPorts;
use crate::services::service::Protocol;

/// The swarm's whole kernel state on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostPlan {
    /// This host's underlay address: source of its VXLAN traffic.
    pub vtep: Option<Ipv4Addr>,
    /// UDP port of VXLAN.
    pub vxlan_port: u16,
    /// Underlay addresses of the other members.
    pub members: Vec<Ipv4Addr>,
    pub overlays: BTreeMap<NetworkId, OverlayPlan>,
    pub ingress: Option<IngressPlan>,
    /// DNS names on node-local networks: only of containers that this host can reach.
    pub zones: BTreeMap<NetworkId, Zone>,
    pub ceded: CededPorts,
    /// With the setting `network.anywhere`. Overlays then know hosts by their addresses on the hosts' network.
    pub paths: Option<PathPlan>,
}

/// One overlay network on this host: a bridge, and a VXLAN link or an encrypted tunnel, in a namespace of their own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OverlayPlan {
    pub name: String,
    pub vni: u32,
    pub subnet: Option<Ipv4Net>,
    pub gateway: Option<Ipv4Addr>,
    /// For a network with IPv6: derives IPv6 addresses from the IPv4 ones in this plan.
    pub dual_stack: Option<DualStack>,
    pub mtu: u32,
    pub internal: bool,
    /// Addresses of this host's containers that may be connected.
    pub local: BTreeSet<Ipv4Addr>,
    /// Endpoints on other hosts: address -> VTEP of the host. The MAC follows from the address (`network::mac_of`).
    pub remote: BTreeMap<Ipv4Addr, Ipv4Addr>,
    /// Tasks that were given up with their host. Open connections to them are cut.
    pub abandoned: BTreeSet<Ipv4Addr>,
    /// VIP -> backends for new connections. These rules are in the namespace of every local container on this network.
    pub balancers: BTreeMap<Ipv4Addr, Ring<Ipv4Addr>>,
    /// Services that accept connections from some clients only.
    pub guards: Vec<Guard>,
    /// Addresses of this host's proxy, if it is on the network: its own, then the VIPs that it answers for.
    pub proxy: Vec<Ipv4Addr>,
    pub zone: Zone,
    /// Empty unless this is the network of Kubernetes' pods.
    pub pods: PodNetworkPlan,
    /// Keys of an encrypted network. Frames leave the host encrypted or not at all; without a key, not at all.
    pub keys: Option<NetworkKeys>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodNetworkPlan {
    /// The ports of Services. Their addresses are also balancers without a backend, which refuse all other ports.
    pub ports: BTreeMap<ServicePort, Ring<Backend>>,
    /// Address of the API's Service.
    pub api: Option<Ipv4Addr>,
    /// By the address of a local pod.
    pub firewalls: BTreeMap<Ipv4Addr, PodFirewall>,
    /// The address on the ingress network of each local pod that is behind a published port.
    pub mesh_addresses: BTreeMap<Ipv4Addr, Ipv4Addr>,
    /// The ports that remember each client's backend, and for how many seconds.
    pub affinities: BTreeMap<ServicePort, u32>,
    /// This host's own address on the network.
    pub host_address: Option<Ipv4Addr>,
    /// A pod runs on this host's network, so the host reaches Services and the pods of other hosts.
    pub has_host_pods: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServicePort {
    pub address: Ipv4Addr,
    pub protocol: Protocol,
    pub port: u16,
}

/// Clients that may connect to the tasks of one service, on one overlay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Guard {
    pub tasks: BTreeSet<Ipv4Addr>,
    pub clients: BTreeSet<Ipv4Addr>,
    /// Clients outside the overlay may connect, too: those of the mesh.
    pub outside: bool,
}

/// The mesh on this host: published ports, and the host's endpoint on the ingress network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IngressPlan {
    pub network_id: Option<NetworkId>,
    /// The host's own address on the ingress network, with prefix length.
    pub address: Option<Ipv4Net>,
    /// Number of this host in the mesh.
    pub mesh_index: u16,
    /// Mesh index -> MAC of that host on the ingress network. Replies leave through the host that the client connected
    /// to.
    pub node_macs: BTreeMap<u16, [u8; 6]>,
    /// Published ports. Every host listens on them, with or without tasks; a port without a backend refuses connections
    /// at once.
    pub ports: BTreeMap<(Protocol, u16), MeshPort>,
}

/// Backends and options of one published port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshPort {
    pub ring: Ring<Backend>,
    /// Further backends, which are machines outside the swarm.
    pub outside: Vec<Backend>,
    /// Tasks see this host's address on the ingress network as the client's.
    pub masquerade: bool,
    /// TCP connections begin with a PROXY protocol header, version 2.
    pub proxy_protocol: bool,
    /// Only this host's own processes can connect, at 127.0.0.0/8 and ::1.
    pub loopback_only: bool,
    /// The proxy has the port's socket, so the mesh has only the rules.
    pub is_ceded: bool,
    /// The port remembers each client's backend for so long.
    pub affinity_seconds: Option<u32>,
    /// Only these clients can connect.
    pub clients: Option<Vec<AddressRange>>,
    /// Unless empty, the port answers only at these addresses of the host.
    pub addresses: Vec<Ipv4Addr>,
}

/// Backends for new connections to one address, in balancing order: in turn or, with `by_client`, selected by a hash of
/// the client's address. A backend can occur more than once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ring<T> {
    pub backends: Vec<T>,
    pub by_client: bool,
}

impl<T> Default for Ring<T> {
    fn default() -> Self {
        Vec::new().into()
    }
}

/// Round robin.
impl<T> From<Vec<T>> for Ring<T> {
    fn from(backends: Vec<T>) -> Self {
        Self { backends, by_client: false }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Backend {
    pub address: Ipv4Addr,
    pub port: u16,
}
