//! A node: what users ask of it (spec), what it reports about its host (description), what managers observe (status).

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::kubernetes::scheduling::Taint;
use crate::nodes::generic::GenericResource;
use crate::nodes::inventory::Inventory;
use crate::{Labels, Meta, NetworkId, NodeId, Timestamp};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Node {
    pub id: NodeId,
    pub meta: Meta,
    pub spec: NodeSpec,
    /// Role in its certificate. It follows `spec.role` once the change has been carried out.
    pub role: Role,
    pub description: NodeDescription,
    pub status: NodeStatus,
    /// Present on managers.
    pub manager: Option<ManagerInfo>,
    /// The node's own address on overlay networks that need one per node: only the ingress network does.
    pub attachments: BTreeMap<NetworkId, Ipv4Addr>,
    /// Number of the node in the mesh, unique among living nodes. Connection marks contain it. See `plan::IngressPlan`.
    pub mesh_index: Option<u16>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSpec {
    pub name: String,
    pub labels: Labels,
    pub role: Role,
    pub availability: Availability,
    /// An update without it keeps the node's, because Docker's clients do not know it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub marks: Option<Box<NodeMarks>>,
}

/// The settings of a node that only the Kubernetes API has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeMarks {
    pub taints: Vec<Taint>,
    pub annotations: Labels,
    /// The extended resources that an admin has given it. They count like the generic ones of its host.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<GenericResource>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    #[default]
    Worker,
    Manager,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Availability {
    #[default]
    Active,
    Pause,
    Drain,
}

/// A node's report about its host, sent at the start of every session.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeDescription {
    pub hostname: String,
    pub os: String,
    pub architecture: String,
    pub nano_cpus: i64,
    pub memory_bytes: i64,
    /// `--node-generic-resource` of its daemon.
    pub generic: Vec<GenericResource>,
    pub engine_version: String,
    pub engine_labels: Labels,
    /// (type, name) as `docker node inspect` lists them: `("Network", "overlay")`, `("Volume", "local")`, `("Log",
    /// "json-file")`.
    pub plugins: Vec<(String, String)>,
    /// PEM of the root certificate that the node trusts.
    pub tls_trust_root_pem: String,
    /// DER of the subject and of the public key of the CA that signed its certificate.
    #[serde(with = "serde_bytes")]
    pub tls_issuer_subject: Vec<u8>,
    #[serde(with = "serde_bytes")]
    pub tls_issuer_key: Vec<u8>,
    /// SHA-256 in hex of the certificate with which it last opened a session.
    pub tls_certificate: String,
    /// MTU of the interface that has the node's address.
    pub link_mtu: Option<u32>,
    /// Empty until the swarm has state format 2.
    #[serde(skip_serializing_if = "Inventory::is_empty")]
    pub inventory: Inventory,
    /// Empty until the swarm has state format 2.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub containers: Vec<crate::routing::proxy::RoutedContainer>,
    /// The newest crashes of skep's processes since the host's boot. Empty until the swarm has state format 4.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub crashes: Vec<crate::nodes::crash::Crash>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    #[default]
    Unknown,
    Down,
    Ready,
    Disconnected,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    pub state: NodeState,
    pub message: String,
    /// Address at which other nodes reach this one: shown as `Status.Addr`, and the VXLAN endpoint.
    pub address: Option<IpAddr>,
    /// Time of the last change of `state`. Tasks of a node that has been down for too long are orphaned.
    pub since: Timestamp,
    /// True for a node that is down while its host still answers on the network, so that its containers may well run.
    /// When that ends, `since` begins anew.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub host_answers: bool,
}

/// Message of a node that is down because of `docker swarm leave`.
pub const LEFT_THE_SWARM: &str = "node left the swarm";

impl NodeStatus {
    /// Whether the node has left the swarm. It never returns: a host that joins again is another node.
    pub fn has_left(&self) -> bool {
        self.state == NodeState::Down && self.message == LEFT_THE_SWARM
    }

    /// The VXLAN endpoint (underlay address), if it is IPv4.
    pub fn vtep(&self) -> Option<Ipv4Addr> {
        match self.address {
            Some(IpAddr::V4(a)) => Some(a),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reachability {
    #[default]
    Unknown,
    Unreachable,
    Reachable,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagerInfo {
    /// Raft id. It is never reused: a node that is demoted and promoted again gets another.
    pub raft_id: u64,
    /// Address of its cluster RPC.
    pub address: SocketAddr,
}

/// Node label. With `true`, other nodes trust a worker's build cache and image names as they trust a manager's. With
/// `false`, they use neither.
pub const BUILDER_LABEL: &str = "skep.builder";

/// Normalises the names of architectures, which the kernel, Go and users write differently.
pub fn normal_architecture(text: &str) -> String {
    match text.to_lowercase().as_str() {
        "x86_64" => "amd64".into(),
        "aarch64" => "arm64".into(),
        "i386" | "i686" => "386".into(),
        "armv7l" | "armhf" => "arm".into(),
        other => other.into(),
    }
}
