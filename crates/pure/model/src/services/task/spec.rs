//! The template of a service's tasks, with the types of its fields.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::networking::connectivity::NetworkAttachmentConfig;
use crate::nodes::generic::GenericResource;
use crate::services::lifecycle::Lifecycle;
use crate::{ConfigId, Labels, SecretId};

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

/// The further containers of a task, with the probes and hooks of all. The rules about it are in
/// [`crate::services::pod`].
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
    pub identity: Option<crate::kubernetes::pod_identity::PodIdentity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub setup: Option<Box<crate::kubernetes::pod_setup::PodSetup>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheduling: Option<Box<crate::kubernetes::scheduling::Scheduling>>,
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
    pub healthcheck: Option<crate::containers::container::HealthConfig>,
    /// `IP hostname [aliases]` lines, as in /etc/hosts.
    pub hosts: Vec<String>,
    pub dns: Option<DnsConfig>,
    pub secrets: Vec<SecretReference>,
    pub configs: Vec<ConfigReference>,
    pub isolation: String,
    pub sysctls: BTreeMap<String, String>,
    pub capability_add: Vec<String>,
    pub capability_drop: Vec<String>,
    pub ulimits: Vec<crate::containers::container::Ulimit>,
    pub oom_score_adj: i64,
    pub privileges: Option<Privileges>,
    /// `X-Registry-Auth` of the request that made the spec. Nodes use it to pull the image; it is never shown.
    pub pull_auth: Option<crate::containers::secret::SecretBytes>,
    /// Settings of Compose files that Docker's services lack.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub extras: Option<Box<crate::services::task_extras::Extras>>,
    /// Files and folders that came with the stack.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shipped: Vec<crate::containers::shipped::Shipped>,
}

impl ContainerSpec {
    /// The images that nodes need for the container: the named ones, other builds, and those with its shipped files.
    pub fn images(&self) -> impl Iterator<Item = &str> {
        let other_builds = self.builds().map(|(_, image)| image).filter(|image| *image != self.image);
        self.named_images()
            .chain(other_builds)
            .chain(self.shipped.iter().filter_map(crate::containers::shipped::Shipped::image))
    }

    /// Each architecture with its image, if the container's image was built for several.
    pub fn builds(&self) -> impl Iterator<Item = (&str, &str)> {
        let current = self.extras.iter().filter(|extras| extras.builds.values().any(|image| *image == self.image));
        current.flat_map(|extras| &extras.builds).map(|(architecture, image)| (architecture.as_str(), image.as_str()))
    }

    /// The image that a node of this architecture runs.
    pub fn image_for(&self, architecture: &str) -> &str {
        let own =
            self.builds().find(|(built_for, _)| *built_for == crate::nodes::node::normal_architecture(architecture));
        own.map_or(&self.image, |(_, image)| image)
    }

    /// The images that a user names: the container's own, then those that it mounts.
    pub fn named_images(&self) -> impl Iterator<Item = &str> {
        let mounted = self.mounts.iter().filter(|mount| mount.kind == MountKind::Image);
        std::iter::once(self.image.as_str()).chain(mounted.map(|mount| mount.source.as_str()))
    }

    /// The credentials for one of [`Self::images`]. They go only to the registry of the container's own image.
    pub fn credentials_for(&self, image: &str) -> Option<&crate::containers::secret::SecretBytes> {
        let registry =
            |image: &str| image.parse::<crate::containers::reference::Reference>().ok().map(|name| name.domain);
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
        self.nameservers.iter().filter(|server| crate::networking::dns::is_name_server(server)).cloned().collect()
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
