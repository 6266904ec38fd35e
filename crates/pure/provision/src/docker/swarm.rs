//! Docker's objects that belong to a swarm, except services: the swarm itself, nodes, tasks, networks and secrets.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use skep_api::ObjectVersion;
use skep_model::Labels;

use super::parse::{ParseError, Whole};
use super::words::{NodeState, Reachability, Role, Scope, TaskState};

/// The answer to `GET /swarm`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Swarm {
    pub data_path_port: Option<u32>,
    pub join_tokens: JoinTokens,
    pub spec: Whole<SwarmSpec>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JoinTokens {
    pub manager: String,
    pub worker: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SwarmSpec {
    pub encryption_config: EncryptionConfig,
    #[serde(rename = "CAConfig")]
    pub ca_config: CaConfig,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EncryptionConfig {
    pub auto_lock_managers: bool,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CaConfig {
    #[serde(rename = "ExternalCAs")]
    pub external_cas: Vec<IgnoredAny>,
}

/// The body of `POST /swarm/init`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct InitRequest {
    pub data_path_port: Option<u32>,
}

/// The answer to `GET /swarm/unlockkey`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UnlockKey {
    pub unlock_key: String,
}

/// A node, a service or the swarm, as an update needs it.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Versioned {
    pub version: ObjectVersion,
    pub spec: Value,
}

/// The id and the name of an object of any kind.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Identity {
    /// A network has the key `Id`. The parser ignores the case of keys.
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "Name")]
    pub own_name: String,
    pub spec: Option<NamedSpec>,
    /// Only a network has a scope.
    pub scope: Scope,
}

impl Identity {
    pub fn name(&self) -> &str {
        self.spec.as_ref().map_or(&self.own_name, |spec| &spec.name)
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NamedSpec {
    pub name: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Node {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: ObjectVersion,
    pub spec: Whole<NodeSpec>,
    pub description: NodeDescription,
    pub status: NodeStatus,
    pub manager_status: ManagerStatus,
}

impl Node {
    pub fn is_ready(&self) -> bool {
        self.status.state == NodeState::Ready
    }

    pub fn is_manager(&self) -> bool {
        self.spec.role == Role::Manager
    }

    /// Whether this is the node's id or hostname. A node that has never reported has no hostname.
    pub fn is_named(&self, name: &str) -> bool {
        !name.is_empty() && (self.id == name || self.description.hostname == name)
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeSpec {
    pub role: Role,
    pub availability: Option<String>,
}

impl Whole<NodeSpec> {
    pub fn set_availability(&mut self, availability: Option<&str>) -> Result<(), ParseError> {
        self.edit(|spec| spec["Availability"] = availability.into())
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeDescription {
    pub hostname: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeStatus {
    pub state: NodeState,
    pub addr: String,
}

/// It is empty on a worker.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ManagerStatus {
    pub reachability: Reachability,
    pub addr: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Task {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub created_at: String,
    pub updated_at: String,
    pub desired_state: TaskState,
    pub status: TaskStatus,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskStatus {
    pub state: TaskState,
    pub err: Option<String>,
}

/// A network, or the body of `POST /networks/create`, which has no id.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Network {
    pub id: String,
    pub name: String,
    pub scope: Scope,
    pub driver: String,
    pub ingress: bool,
    pub options: Labels,
    pub config_from: ConfigFrom,
    #[serde(rename = "IPAM")]
    pub ipam: Ipam,
}

impl Network {
    pub fn first_subnet(&self) -> Option<&str> {
        self.ipam.config.first()?.subnet.as_deref()
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConfigFrom {
    pub network: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Ipam {
    pub config: Vec<IpamConfig>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IpamConfig {
    pub subnet: Option<String>,
}

/// A secret or a config.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Secret {
    #[serde(rename = "ID")]
    pub id: String,
    pub spec: Whole<SecretSpec>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SecretSpec {
    pub name: String,
    pub driver: Option<IgnoredAny>,
}
