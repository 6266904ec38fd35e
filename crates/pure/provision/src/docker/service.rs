//! Docker's services, and the changes that a takeover makes to their specs.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use skep_model::Labels;

use super::parse::{ParseError, Whole};
use super::words::{MountKind, PublishMode, RestartCondition, UpdateState};

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Service {
    #[serde(rename = "ID")]
    pub id: String,
    pub spec: Whole<ServiceSpec>,
    pub endpoint: Endpoint,
    pub update_status: UpdateStatus,
    /// Only a job has it.
    pub job_status: Option<IgnoredAny>,
    /// Only the answer to `GET /services?status=true` has it.
    pub service_status: ServiceStatus,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Endpoint {
    pub ports: Whole<Vec<Port>>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Port {
    pub published_port: Option<u32>,
    pub publish_mode: PublishMode,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UpdateStatus {
    pub state: UpdateState,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceStatus {
    pub running_tasks: u64,
    pub desired_tasks: u64,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceSpec {
    pub name: String,
    pub labels: Labels,
    pub mode: Mode,
    pub task_template: TaskTemplate,
    pub endpoint_spec: Endpoint,
}

impl ServiceSpec {
    pub fn is_replicated(&self) -> bool {
        self.mode.replicated.is_some()
    }

    pub fn replicas(&self) -> Option<u64> {
        self.mode.replicated.as_ref()?.replicas
    }

    pub fn container(&self) -> &ContainerSpec {
        &self.task_template.container_spec
    }

    pub fn mounts(&self) -> &[Whole<Mount>] {
        &self.container().mounts
    }

    pub fn constraints(&self) -> &[String] {
        &self.task_template.placement.constraints
    }
}

impl Whole<ServiceSpec> {
    pub fn set_label(&mut self, key: &str, value: &str) -> Result<(), ParseError> {
        self.edit(|spec| spec["Labels"][key] = value.into())
    }

    pub fn set_replicas(&mut self, replicas: u64) -> Result<(), ParseError> {
        self.edit(|spec| spec["Mode"]["Replicated"]["Replicas"] = replicas.into())
    }

    pub fn set_ports(&mut self, ports: &Whole<Vec<Port>>) -> Result<(), ParseError> {
        self.edit(|spec| spec["EndpointSpec"]["Ports"] = ports.json().clone())
    }

    /// Adds a placement constraint, unless the spec has it already.
    pub fn add_constraint(&mut self, constraint: &str) -> Result<(), ParseError> {
        let mut constraints = self.constraints().to_vec();
        if !constraints.iter().any(|own| own == constraint) {
            constraints.push(constraint.to_owned());
        }
        self.edit(|spec| spec["TaskTemplate"]["Placement"]["Constraints"] = constraints.into())
    }

    /// Mounts a volume in the place of whatever is mounted at `target`.
    pub fn mount_volume(&mut self, volume: &str, target: &str) -> Result<(), ParseError> {
        let others = self.mounts().iter().filter(|mount| mount.target != target);
        let mut mounts = Vec::from_iter(others.map(|mount| mount.json().clone()));
        mounts.push(json!({ "Type": "volume", "Source": volume, "Target": target }));
        self.edit(|spec| spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = mounts.into())
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Mode {
    pub replicated: Option<Replicated>,
    pub global: Option<IgnoredAny>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Replicated {
    pub replicas: Option<u64>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskTemplate {
    pub container_spec: ContainerSpec,
    pub restart_policy: RestartPolicy,
    pub placement: Placement,
    pub networks: Vec<NetworkAttachment>,
    pub log_driver: LogDriver,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerSpec {
    pub image: String,
    pub command: Vec<String>,
    pub args: Vec<String>,
    pub mounts: Vec<Whole<Mount>>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RestartPolicy {
    pub condition: RestartCondition,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Placement {
    pub constraints: Vec<String>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkAttachment {
    /// The network's id.
    pub target: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LogDriver {
    pub name: String,
}

/// A mount as a service's spec asks for it.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Mount {
    #[serde(rename = "Type")]
    pub kind: MountKind,
    /// Empty for an anonymous volume and for a tmpfs.
    pub source: String,
    pub target: String,
    pub read_only: bool,
    pub volume_options: VolumeOptions,
}

impl Mount {
    /// Whether the service may write to a named volume or a folder here.
    pub fn is_written(&self) -> bool {
        !self.read_only && !self.source.is_empty()
    }

    pub fn driver_options(&self) -> Option<&Labels> {
        self.volume_options.driver_config.options.as_ref()
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeOptions {
    pub driver_config: DriverConfig,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DriverConfig {
    pub options: Option<Labels>,
}
