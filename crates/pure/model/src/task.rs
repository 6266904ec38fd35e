//! A task: one attempt to run one instance of a service on one node. Only its state changes; every change of the
//! template makes a new task.
//!
//! The state is a Lamport clock (swarmkit `api/types.proto`): of two observations the higher one is right. Managers
//! write `desired_state`; once a task is assigned, only its node's agent raises `status`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::check::FailedCheck;
use crate::connectivity::{NetworkAttachmentConfig, PortConfig};
use crate::generic::GenericResource;
use crate::lifecycle::Lifecycle;
use crate::pod_status::PodStatus;
use crate::{ConfigId, Labels, Meta, NetworkId, NodeId, SecretId, ServiceId, TaskId, Timestamp};

/// States in the order of a task's life. The numbers are swarmkit's, with gaps for new states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TaskState {
    /// Created by an orchestrator; its network is not yet allocated.
    #[default]
    New = 0,
    /// Allocated; waits for a node.
    Pending = 64,
    /// A node was chosen.
    Assigned = 192,
    /// The node has taken it.
    Accepted = 256,
    /// The node pulls the image and creates the container.
    Preparing = 320,
    /// The container exists; the task waits until it may start.
    Ready = 384,
    Starting = 448,
    Running = 512,
    /// Exited by itself with code 0.
    Complete = 576,
    /// Stopped on request.
    Shutdown = 640,
    /// Exited with an error, or became unhealthy.
    Failed = 704,
    /// Could not be run on that node at all.
    Rejected = 768,
    /// As a desired state only: remove the task and forget it.
    Remove = 800,
    /// Its node has been down for too long.
    Orphaned = 832,
}

impl TaskState {
    /// Whether the task has ended. It will never run again.
    pub fn is_terminal(self) -> bool {
        self > Self::Running
    }

    /// Whether the task has ended neither on request nor with its node.
    pub fn ended_by_itself(self) -> bool {
        self == Self::Complete || self.is_failure()
    }

    /// Whether the task could not be started, or has exited with an error.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::Rejected)
    }

    /// The lower-case word of Docker's API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Pending => "pending",
            Self::Assigned => "assigned",
            Self::Accepted => "accepted",
            Self::Preparing => "preparing",
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Remove => "remove",
            Self::Orphaned => "orphaned",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    pub meta: Meta,
    pub service_id: ServiceId,
    /// The service's name when the task was made; part of the task's own name.
    pub service_name: String,
    pub service_labels: Labels,
    /// Slot, from 1 in a replicated service and from 0 in a replicated job; `None` in global ones, which have one task
    /// per node.
    pub slot: Option<u64>,
    pub node_id: Option<NodeId>,
    /// Never changes, so tasks made together and all versions of one task share it.
    pub spec: Arc<TaskSpec>,
    /// The service's `spec_version` when the task was made.
    pub spec_version: u64,
    pub desired_state: TaskState,
    pub status: TaskStatus,
    /// Address on each network: first on the service's own networks, then on ingress if the service publishes ports.
    pub networks: Vec<NetworkAttachment>,
    /// The service's ports when the task was made. The mesh serves ingress ports, the task's container host ports.
    pub ports: Vec<PortConfig>,
    /// End of the restart delay. The task must not start before it. Stored here so that a new leader knows it.
    pub start_after: Option<Timestamp>,
    /// The task that this one replaces. In stop-first order it must have stopped before this one starts.
    pub replaces: Option<TaskId>,
    /// Time at which it first ran. Its health check, if it has one, had passed by then.
    #[serde(default)]
    pub ran_since: Option<Timestamp>,
    /// The grace period that its deletion asked for. It replaces that of the spec, and can only be shortened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_grace: Option<Duration>,
    /// True until the leader has seen the task answer. Meanwhile it gets no connections, and old tasks stay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_on_probation: bool,
    /// Iteration of the job that it belongs to.
    pub job_iteration: Option<u64>,
    /// Its share of the node's generic resources.
    #[serde(default)]
    pub generic: Vec<GenericResource>,
}

impl Task {
    /// Corrects a time that the task's node has reported. If the node's clock is far ahead of the leader's, the time
    /// at which the leader stored the report stands in.
    pub fn by_leaders_clock(&self, reported: Timestamp) -> Timestamp {
        if reported.is_ahead_of(self.meta.updated_at) { self.meta.updated_at } else { reported }
    }

    /// `web.1.<id>`, or `web.<node>.<id>` for a global service; also the name of its container.
    pub fn name(&self) -> String {
        format!("{}.{}", self.slot_name(), self.id)
    }

    /// `web.1`, or `web.<node>` for a global service. The first slot of a job has the latter form, too, because Docker
    /// takes slot 0 for none.
    pub fn slot_name(&self) -> String {
        match (self.slot, &self.node_id) {
            (None | Some(0), Some(node)) => format!("{}.{node}", self.service_name),
            (Some(slot), _) => format!("{}.{slot}", self.service_name),
            (None, None) => format!("{}.?", self.service_name),
        }
    }

    /// Not asked to stop. A job's task is wanted until it is complete.
    pub fn is_wanted(&self) -> bool {
        self.desired_state <= TaskState::Complete
    }

    /// How long the task may run after its host last reached a manager. A service with an invalid label was refused at
    /// creation.
    pub fn stop_after(&self) -> Option<Duration> {
        crate::stop_after::stop_after(&self.service_labels).ok().flatten()
    }

    /// Whether its container may run. Nobody has seen the end of an orphaned task.
    pub fn may_be_running(&self) -> bool {
        !self.status.state.is_terminal() || self.status.state == TaskState::Orphaned
    }

    /// Whether its container was ever reported, so that it may have written to its mounts.
    pub fn has_run(&self) -> bool {
        self.ran_since.is_some() || self.status.container.is_some()
    }

    /// Time between its stop signal and its kill.
    pub fn stop_grace_period(&self) -> Duration {
        self.deletion_grace.unwrap_or_else(|| self.spec.stop_grace_period())
    }

    /// Whether the task is on this network: by an address it has or, on a node-local network, by its template.
    pub fn joins(&self, network: &NetworkId) -> bool {
        let named = |n: &NetworkAttachmentConfig| n.target == network.as_str();
        self.networks.iter().any(|n| n.network_id == *network) || self.spec.networks.iter().any(named)
    }

    /// Wanted and not ended: counts as one of its service's replicas.
    pub fn is_live(&self) -> bool {
        self.is_wanted() && !self.status.state.is_terminal()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskStatus {
    pub state: TaskState,
    /// Time at which the state was entered, by the observer's clock.
    pub at: Timestamp,
    /// Short fixed text, as Docker shows it: `started`, `preparing`, `pending task scheduling`…
    pub message: String,
    /// Why it failed or cannot be placed: one sentence for the user. Empty if all is well.
    pub error: String,
    pub container: Option<ContainerStatus>,
    /// Host-mode ports as they are bound.
    pub host_ports: Vec<PortConfig>,
    /// Its addresses on node-local networks, chosen by its host.
    pub addresses: BTreeMap<NetworkId, Ipv4Addr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<Box<PodStatus>>,
    /// Present while its health check keeps it from running, or has marked it as unhealthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<Box<FailedCheck>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerStatus {
    pub container_id: String,
    pub pid: i64,
    pub exit_code: i64,
    /// The container's only exposed TCP port. Routes that name no port lead there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exposed_port: Option<u16>,
    /// Paths at which the container has anonymous volumes. Their data ends with the task.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub anonymous_volumes: Vec<String>,
}

/// A task's address on one network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAttachment {
    pub network_id: NetworkId,
    /// With the network's prefix length.
    pub address: Ipv4Net,
    #[serde(default)]
    pub aliases: Vec<String>,
}

/// Template from which tasks are made: Docker's `TaskTemplate`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskSpec {
    /// The main container. [`Self::containers`] has those of a pod, too.
    pub container: ContainerSpec,
    pub resources: Option<ResourceRequirements>,
    pub restart: Option<RestartPolicy>,
    pub placement: Option<Placement>,
    pub networks: Vec<NetworkAttachmentConfig>,
    pub log_driver: Option<LogDriver>,
    /// Incremented by `--force`; a different value makes new tasks.
    pub force_update: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<Box<Pod>>,
}

/// The further containers of a task, with the probes and hooks of all. The rules about it are in [`crate::pod`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pod {
    /// The lifecycle of [`TaskSpec::container`].
    pub main: Lifecycle,
    pub members: Vec<PodMember>,
    /// Paths at which all containers have the same folder. It begins empty, and is removed with the task.
    pub shared_folders: Vec<String>,
    /// Services that the labels name as templates, and that do not exist yet. The task is not placed without them.
    pub missing: Vec<String>,
    /// `None` unless the pod comes from a Kubernetes object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<crate::pod_identity::PodIdentity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub setup: Option<Box<crate::pod_setup::PodSetup>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheduling: Option<Box<crate::scheduling::Scheduling>>,
}

/// A container of a pod other than the main one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodMember {
    pub lifecycle: Lifecycle,
    pub container: ContainerSpec,
    pub resources: Option<ResourceRequirements>,
    /// Without a policy of its own it follows the task's.
    pub restart: Option<RestartPolicy>,
    pub log_driver: Option<LogDriver>,
    /// They apply to the whole task.
    pub constraints: Vec<String>,
    /// The image as a Compose file names it. `None` for the copy of a template service.
    pub declared_image: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerSpec {
    pub image: String,
    pub labels: Labels,
    /// Replaces the image's entrypoint.
    pub command: Vec<String>,
    pub args: Vec<String>,
    pub hostname: String,
    pub env: Vec<String>,
    pub dir: String,
    pub user: String,
    pub groups: Vec<String>,
    pub tty: bool,
    pub open_stdin: bool,
    pub read_only: bool,
    pub init: Option<bool>,
    pub mounts: Vec<Mount>,
    pub stop_signal: String,
    pub stop_grace_period: Option<Duration>,
    pub healthcheck: Option<crate::container::HealthConfig>,
    /// `IP hostname [aliases]` lines, as in /etc/hosts.
    pub hosts: Vec<String>,
    pub dns: Option<DnsConfig>,
    pub secrets: Vec<SecretReference>,
    pub configs: Vec<ConfigReference>,
    pub isolation: String,
    pub sysctls: BTreeMap<String, String>,
    pub capability_add: Vec<String>,
    pub capability_drop: Vec<String>,
    pub ulimits: Vec<crate::container::Ulimit>,
    pub oom_score_adj: i64,
    pub privileges: Option<Privileges>,
    /// `X-Registry-Auth` of the request that made the spec. Nodes use it to pull the image; it is never shown.
    pub pull_auth: Option<crate::secret::SecretBytes>,
    /// Settings of Compose files that Docker's services lack.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub extras: Option<Box<crate::task_extras::Extras>>,
    /// Files and folders that came with the stack.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shipped: Vec<crate::shipped::Shipped>,
}

impl ContainerSpec {
    /// The images that nodes need for the container: the named ones, other builds, and those with its shipped files.
    pub fn images(&self) -> impl Iterator<Item = &str> {
        let other_builds = self.builds().map(|(_, image)| image).filter(|image| *image != self.image);
        self.named_images().chain(other_builds).chain(self.shipped.iter().filter_map(crate::shipped::Shipped::image))
    }

    /// Each architecture with its image, if the container's image was built for several.
    pub fn builds(&self) -> impl Iterator<Item = (&str, &str)> {
        let current = self.extras.iter().filter(|extras| extras.builds.values().any(|image| *image == self.image));
        current.flat_map(|extras| &extras.builds).map(|(architecture, image)| (architecture.as_str(), image.as_str()))
    }

    /// The image that a node of this architecture runs.
    pub fn image_for(&self, architecture: &str) -> &str {
        let own = self.builds().find(|(built_for, _)| *built_for == crate::node::normal_architecture(architecture));
        own.map_or(&self.image, |(_, image)| image)
    }

    /// The images that a user names: the container's own, then those that it mounts.
    pub fn named_images(&self) -> impl Iterator<Item = &str> {
        let mounted = self.mounts.iter().filter(|mount| mount.kind == MountKind::Image);
        std::iter::once(self.image.as_str()).chain(mounted.map(|mount| mount.source.as_str()))
    }

    /// The credentials for one of [`Self::images`]. They go only to the registry of the container's own image.
    pub fn credentials_for(&self, image: &str) -> Option<&crate::secret::SecretBytes> {
        let registry = |image: &str| image.parse::<crate::reference::Reference>().ok().map(|name| name.domain);
        let is_named = self.named_images().any(|named| named == image);
        self.pull_auth.as_ref().filter(|_| is_named && registry(image) == registry(&self.image))
    }

    /// Same as [`Self::named_images`], each with its mount's target. The container's own image has an empty one.
    pub fn named_images_mut(&mut self) -> impl Iterator<Item = (&str, &mut String)> {
        let mounted = self.mounts.iter_mut().filter(|mount| mount.kind == MountKind::Image);
        std::iter::once(("", &mut self.image)).chain(mounted.map(|mount| (mount.target.as_str(), &mut mount.source)))
    }
}

/// Privileges that differ from those of other containers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Privileges {
    pub credential_spec: Option<CredentialSpec>,
    pub selinux: Option<SelinuxContext>,
    pub seccomp: Option<Seccomp>,
    pub apparmor: Option<AppArmor>,
    pub no_new_privileges: bool,
}

/// Credentials of a Windows account. Kept so that a spec comes back as it was sent; no Linux host runs such a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CredentialSpec {
    Config(String),
    File(String),
    Registry(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SelinuxContext {
    pub disable: bool,
    pub user: String,
    pub role: String,
    pub kind: String,
    pub level: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Seccomp {
    Default,
    Unconfined,
    /// A profile in Docker's JSON.
    Custom(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppArmor {
    Default,
    Disabled,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DnsConfig {
    pub nameservers: Vec<String>,
    pub search: Vec<String>,
    pub options: Vec<String>,
}

impl DnsConfig {
    /// The name servers that are addresses. Releases before 0.4.0 and Docker before 29 stored any text.
    pub fn usable_nameservers(&self) -> Vec<String> {
        self.nameservers.iter().filter(|server| crate::dns::is_name_server(server)).cloned().collect()
    }
}

/// Default time between a task's stop signal and its kill (swarmkit `defaultStopGracePeriod`).
pub const DEFAULT_STOP_GRACE_PERIOD: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountKind {
    Bind,
    #[default]
    Volume,
    Tmpfs,
    /// The files of an image, always read-only.
    Image,
}

/// A mount in the spec of a service or container (Docker's `Mount`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mount {
    pub kind: MountKind,
    /// Host path, image, or volume name; empty makes an anonymous volume.
    pub source: String,
    pub target: String,
    pub read_only: bool,
    pub consistency: String,
    pub bind: Option<BindOptions>,
    pub volume: Option<VolumeOptions>,
    pub tmpfs: Option<TmpfsOptions>,
    /// Folder of a mounted image; empty for its root.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image_subpath: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BindOptions {
    /// `rprivate` if empty.
    pub propagation: String,
    pub non_recursive: bool,
    pub create_mountpoint: bool,
    /// Read-only, except for what is mounted below it.
    pub read_only_non_recursive: bool,
    /// Fail if a submount cannot be made read-only.
    pub read_only_force_recursive: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeOptions {
    pub no_copy: bool,
    pub labels: Labels,
    pub subpath: String,
    pub driver: Option<(String, BTreeMap<String, String>)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TmpfsOptions {
    pub size_bytes: i64,
    pub mode: u32,
    /// Mount options: each one a word, or a word and its value.
    pub options: Vec<Vec<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretReference {
    pub secret_id: SecretId,
    pub secret_name: String,
    pub file: FileTarget,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigReference {
    pub config_id: ConfigId,
    pub config_name: String,
    pub file: FileTarget,
}

/// Place of a secret or config in the container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileTarget {
    pub name: String,
    pub uid: String,
    pub gid: String,
    pub mode: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourceRequirements {
    /// Enforced in the cgroup.
    pub limits: Option<Resources>,
    /// Counted by the scheduler.
    pub reservations: Option<Resources>,
    /// Generic resources among the reservations.
    pub generic: Vec<GenericResource>,
    /// Swap beside the memory limit, in bytes; -1 is unlimited.
    pub swap_bytes: Option<i64>,
    pub memory_swappiness: Option<i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// Billionths of a CPU; 0 is none.
    pub nano_cpus: i64,
    pub memory_bytes: i64,
    pub pids: i64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartCondition {
    None,
    OnFailure,
    #[default]
    Any,
}

/// When a task that ended is replaced. Absent fields have swarmkit's defaults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestartPolicy {
    pub condition: RestartCondition,
    pub delay: Option<Duration>,
    /// 0 is unlimited.
    pub max_attempts: u64,
    /// Period in which `max_attempts` are counted; 0 is forever.
    pub window: Duration,
    /// The client gave a window of 0 instead of none. Both mean the same, and Docker's API returns what was given.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_zero_window: bool,
}

/// swarmkit `defaultRestartDelay`.
pub const DEFAULT_RESTART_DELAY: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Placement {
    pub constraints: Vec<String>,
    /// Labels to spread over, outermost first (`node.labels.zone`).
    pub preferences: Vec<String>,
    /// 0 is unlimited.
    pub max_replicas: u64,
    pub platforms: Vec<Platform>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Platform {
    pub architecture: String,
    pub os: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogDriver {
    pub name: String,
    pub options: BTreeMap<String, String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_are_in_the_order_of_a_tasks_life() {
        assert!(TaskState::New < TaskState::Assigned && TaskState::Ready < TaskState::Running);
        assert!(TaskState::Complete.is_terminal() && !TaskState::Running.is_terminal());
        assert_eq!(TaskState::Running as u32, 512);
    }
}
