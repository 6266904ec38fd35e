//! Docker's objects that belong to one host: the daemon's description, containers, volumes, images and plugins.

use serde::Deserialize;
use serde::de::IgnoredAny;
use skep_model::Labels;

use super::parse::Whole;
use super::words::{ContainerStatus, HealthStatus, LocalNodeState, MountKind};

/// The answer to `GET /info`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Info {
    pub name: String,
    pub docker_root_dir: String,
    /// Pairs of a key and a value.
    pub driver_status: Vec<Vec<String>>,
    pub security_options: Vec<String>,
    pub live_restore_enabled: bool,
    pub https_proxy: String,
    pub registry_config: RegistryConfig,
    pub swarm: SwarmInfo,
}

impl Info {
    pub fn has_security_option(&self, option: &str) -> bool {
        self.security_options.iter().any(|own| own == option)
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RegistryConfig {
    pub mirrors: Vec<String>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SwarmInfo {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_addr: String,
    pub local_node_state: LocalNodeState,
    pub control_available: bool,
    pub remote_managers: Vec<RemoteManager>,
    pub cluster: Cluster,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RemoteManager {
    pub addr: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Cluster {
    /// Empty on a worker.
    #[serde(rename = "ID")]
    pub id: String,
}

/// An item of `GET /containers/json`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ListedContainer {
    pub id: String,
    pub names: Vec<String>,
    pub mounts: Vec<MountPoint>,
}

impl ListedContainer {
    pub fn name(&self) -> &str {
        self.names.first().map_or("", |name| name.trim_start_matches('/'))
    }
}

/// An inspected container.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Container {
    #[serde(rename = "Name")]
    pub name_with_slash: String,
    pub created: String,
    /// The image's id.
    pub image: String,
    pub state: ContainerState,
    pub config: ContainerConfig,
    pub host_config: Whole<HostConfig>,
    pub mounts: Vec<MountPoint>,
}

impl Container {
    pub fn name(&self) -> &str {
        self.name_with_slash.trim_start_matches('/')
    }

    /// Returns `None` for a plain container, which is no task.
    pub fn service_id(&self) -> Option<&str> {
        self.config.labels.get("com.docker.swarm.service.id").map(String::as_str)
    }

    pub fn volumes(&self) -> impl Iterator<Item = &MountPoint> {
        self.mounts.iter().filter(|mount| mount.kind == MountKind::Volume)
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerState {
    pub status: ContainerStatus,
    pub running: bool,
    pub started_at: String,
    pub health: Option<Health>,
}

impl ContainerState {
    /// Whether the container runs, and is healthy if it has a health check.
    pub fn is_well(&self) -> bool {
        self.status == ContainerStatus::Running
            && self.health.as_ref().is_none_or(|health| health.status == HealthStatus::Healthy)
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Health {
    pub status: HealthStatus,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerConfig {
    pub labels: Labels,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HostConfig {
    pub auto_remove: bool,
    pub log_config: LogConfig,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LogConfig {
    #[serde(rename = "Type")]
    pub driver: String,
}

/// A mount as a container has it.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MountPoint {
    #[serde(rename = "Type")]
    pub kind: MountKind,
    /// The volume's name.
    pub name: String,
    /// The path on the host.
    pub source: String,
    pub destination: String,
    #[serde(rename = "RW")]
    pub is_writable: bool,
}

/// The answer to `GET /volumes`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeList {
    pub volumes: Vec<Whole<Volume>>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Volume {
    pub name: String,
    pub driver: String,
    pub mountpoint: String,
    pub labels: Whole<Labels>,
    pub options: Whole<Labels>,
}

impl Volume {
    /// Whether its files are in dockerd's data root, and not on a device or a server.
    pub fn is_local(&self) -> bool {
        self.driver == "local" && !self.options.contains_key("device")
    }
}

/// The body of `POST /volumes/create`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeRequest {
    pub labels: Labels,
}

/// An item of skep's `GET /skep/volumes`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeHome {
    pub name: String,
    #[serde(rename = "HomeID")]
    pub home_id: String,
    pub moving: Option<IgnoredAny>,
}

/// An item of `GET /images/json`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Image {
    pub id: String,
    pub repo_tags: Vec<String>,
    pub repo_digests: Vec<String>,
    /// Negative if it is not known.
    pub size: i64,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Plugin {
    pub name: String,
}
