//! The swarm service: its spec, which says what a user wants to run, and the state that the leader keeps about it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

pub use crate::networking::connectivity::{NetworkAttachmentConfig, PortConfig, Protocol, PublishMode};
use crate::routing::proxy::HTTP_LABEL;
use crate::services::task::TaskSpec;
use crate::{Labels, Meta, NetworkId, ServiceId, Timestamp};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Service {
    pub id: ServiceId,
    pub meta: Meta,
    /// Version index of the last change to the task template. A task made from an older one is not up to date.
    pub spec_version: u64,
    pub spec: ServiceSpec,
    /// The spec before the last update, for `rollback`.
    pub previous_spec: Option<Box<ServiceSpec>>,
    pub previous_spec_version: Option<u64>,
    pub update_status: Option<UpdateStatus>,
    /// VIPs and published ports; `None` until the allocator has chosen them.
    pub endpoint: Option<Endpoint>,
    /// Present on jobs.
    #[serde(default)]
    pub job_status: Option<JobStatus>,
}

impl Service {
    /// A new service to propose. `apply` fills in the rest.
    pub fn new(id: ServiceId, spec: ServiceSpec) -> Self {
        Self {
            id,
            meta: Meta::default(),
            spec_version: 0,
            spec,
            previous_spec: None,
            previous_spec_version: None,
            update_status: None,
            endpoint: None,
            job_status: None,
        }
    }

    /// Iteration of a job that new tasks belong to; `None` if the service is no job.
    pub fn job_iteration(&self) -> Option<u64> {
        self.job_status.map(|s| s.iteration)
    }
}

/// Iterations of a job: every update runs it once more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStatus {
    /// Counted from 0.
    pub iteration: u64,
    pub last_execution: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[derive(Default)]
pub struct ServiceSpec {
    pub name: String,
    pub labels: Labels,
    pub mode: Mode,
    pub task: TaskSpec,
    pub update: Option<UpdateConfig>,
    pub rollback: Option<UpdateConfig>,
    pub endpoint: Option<EndpointSpec>,
    /// Deprecated place for networks (`Networks` beside `TaskTemplate`). Kept so that a spec comes back as it was sent,
    /// and read if the task template has none.
    pub networks: Vec<NetworkAttachmentConfig>,
    /// Role that chose the failure action `rollback`, which the leader takes with that role's rights. `None` with
    /// another action, or if it was chosen in state format 1. The API neither shows nor takes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_chosen_by: Option<Chooser>,
    /// The images that the swarm has pinned, each as its client sent it, by the keys of
    /// [`crate::services::task::ContainerSpec::named_images_mut`]. They follow their tags; a digest that a user wrote
    /// does not.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub followed_images: BTreeMap<String, String>,
    /// Set when a template service has changed the pod: the service's version before that. Clients see no difference,
    /// so one that has read this version may still update the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_before_templates: Option<u64>,
    /// `None` unless a Kubernetes object owns the service. Docker's API neither shows nor takes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workload: Option<Box<crate::kubernetes::workload::Workload>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Chooser {
    Admin,
    Operator,
}

impl ServiceSpec {
    /// Returns the template without the pins that the swarm has added. Tools compare it with the one that they sent.
    pub fn task_as_sent(&self) -> Cow<'_, TaskSpec> {
        if self.followed_images.is_empty() {
            return Cow::Borrowed(&self.task);
        }
        let mut task = self.task.clone();
        for (place, image) in task.container.named_images_mut() {
            if let Some(sent) = self.followed_images.get(place) {
                image.clone_from(sent);
            }
        }
        Cow::Owned(task)
    }

    /// The networks its tasks join: the template's, else the deprecated list.
    pub fn networks(&self) -> &[NetworkAttachmentConfig] {
        if self.task.networks.is_empty() { &self.networks } else { &self.task.networks }
    }

    pub fn resolution_mode(&self) -> ResolutionMode {
        self.endpoint.as_ref().map(|e| e.mode).unwrap_or_default()
    }

    /// Ports published in ingress mode, which the mesh serves on every host.
    pub fn ingress_ports(&self) -> impl Iterator<Item = &PortConfig> {
        self.endpoint.iter().flat_map(|e| &e.ports).filter(|p| p.mode == PublishMode::Ingress)
    }

    /// Whether the tasks join the ingress network: for a published port, or for a route that has no other network.
    pub fn is_on_ingress(&self) -> bool {
        self.ingress_ports().next().is_some() || (self.networks().is_empty() && self.labels.contains_key(HTTP_LABEL))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    Replicated { replicas: u64 },
    Global,
    ReplicatedJob { max_concurrent: u64, total_completions: u64 },
    GlobalJob,
}

impl Mode {
    /// Runs once to completion, instead of forever.
    pub fn is_job(self) -> bool {
        matches!(self, Self::ReplicatedJob { .. } | Self::GlobalJob)
    }
}

impl Default for Mode {
    fn default() -> Self {
        Self::Replicated { replicas: 1 }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateOrder {
    #[default]
    StopFirst,
    StartFirst,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureAction {
    #[default]
    Pause,
    Continue,
    Rollback,
}

/// How an update or rollback proceeds. Without `monitor`, swarmkit's five seconds apply.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpdateConfig {
    /// Slots updated at a time; 0 is all at once.
    pub parallelism: u64,
    pub delay: Duration,
    pub failure_action: FailureAction,
    pub monitor: Option<Duration>,
    pub max_failure_ratio: f32,
    pub order: UpdateOrder,
}

impl Default for UpdateConfig {
    fn default() -> Self {
        Self {
            parallelism: 1,
            delay: Duration::ZERO,
            failure_action: FailureAction::Pause,
            monitor: None,
            max_failure_ratio: 0.0,
            order: UpdateOrder::StopFirst,
        }
    }
}

/// swarmkit `defaultMonitor`.
pub const DEFAULT_UPDATE_MONITOR: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateState {
    Updating,
    Paused,
    Completed,
    RollbackStarted,
    RollbackPaused,
    RollbackCompleted,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateStatus {
    pub state: UpdateState,
    pub started_at: Timestamp,
    pub completed_at: Option<Timestamp>,
    pub message: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResolutionMode {
    #[default]
    Vip,
    DnsRoundRobin,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointSpec {
    pub mode: ResolutionMode,
    pub ports: Vec<PortConfig>,
}

/// Range of the ports that the allocator chooses (swarmkit `dynamicPortStart/End`).
pub const AUTO_PORT_FIRST: u16 = 30_000;
pub const AUTO_PORT_LAST: u16 = 32_767;

/// VIPs and ports that the allocator chose for a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Endpoint {
    /// The spec that the ports were chosen for.
    pub spec: EndpointSpec,
    /// The spec's ports with every published port filled in.
    pub ports: Vec<PortConfig>,
    /// One per network in VIP mode.
    pub virtual_ips: Vec<VirtualIp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VirtualIp {
    pub network_id: NetworkId,
    /// The address with its network's prefix length, as Docker prints it (`10.0.1.2/24`).
    pub address: Ipv4Net,
}

impl VirtualIp {
    pub fn ip(&self) -> Ipv4Addr {
        self.address.addr()
    }
}

pub const KEPT_CONSTRAINTS_LABEL: &str = "skep.kept-constraints";
pub const JOB_COMPLETED_LABEL: &str = "skep.job.completed";

impl Service {
    /// Whether this is a job whose present run was completed in another swarm.
    pub fn was_completed_elsewhere(&self) -> bool {
        self.job_iteration() == Some(0)
            && self.spec.labels.get(JOB_COMPLETED_LABEL).is_some_and(|value| value == "true")
    }
}
