//! The settings of a Kubernetes pod that are resolved on its host: variables and files that refer to `ConfigMaps` or
//! Secrets, and the pod's own volumes.
//!
//! A reference to a `ConfigMap` or Secret has no namespace field, so a pod can refer only to objects in its own
//! namespace.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::Labels;
use crate::containers::secret::SecretBytes;
use crate::kubernetes::object_name::ObjectName;

/// The kernel's limit of one argument or variable.
pub const MAX_WORD_BYTES: usize = 128 << 10;
pub const TERMINATION_LOG: &str = "/dev/termination-log";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodSetup {
    /// In the order of `TaskSpec::containers`.
    pub containers: Vec<ContainerSetup>,
    pub folders: Vec<Folder>,
    pub fs_group: Option<FsGroup>,
    pub pull_secrets: Vec<DataRef>,
    /// True if the containers get variables for all Services of the namespace.
    pub has_service_links: bool,
    /// The uid of a pod that a user made. That of other pods follows from the task's id.
    pub uid: Option<String>,
    /// Those that the pod was made with. [`PodInput`] has the present ones.
    pub annotations: Labels,
    /// The time on its host after which the pod is stopped and fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Duration>,
    /// True if the kernel's hostname includes the pod's domain.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_full_hostname: bool,
    /// The conditions that a controller must set to true before the pod is ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub readiness_gates: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerSetup {
    pub imports: Vec<Import>,
    /// They override the imports, and a later one overrides an earlier one.
    pub variables: Vec<Variable>,
    pub folder_mounts: Vec<FolderMount>,
    /// For each target of a mount that shows only a part of its source, that part. It may have `$(NAME)`.
    pub subpaths: BTreeMap<String, String>,
    /// The demands on the sources of binds, by their targets.
    pub host_paths: BTreeMap<String, HostPathType>,
    pub pull: PullPolicy,
    /// Replaces the primary group, also of the image's user.
    pub group: Option<u32>,
    pub refuses_root: bool,
    pub stdin_once: bool,
    /// Bytes in its writable layer at which the pod is evicted.
    pub disk_limit: Option<u64>,
    #[serde(skip_serializing_if = "RunRules::is_default")]
    pub rules: RunRules,
}

/// How a container's runs begin and end. Pods of release 0.2 have the defaults, whatever their templates say.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunRules {
    /// The containers whose first `post_start` hooks hold back its start.
    pub awaits_hooks_of: Vec<String>,
    /// The grace periods after a failure of these probes, in place of the pod's.
    pub startup_grace: Option<Duration>,
    pub liveness_grace: Option<Duration>,
    pub message: MessageSource,
}

impl RunRules {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The origin of the message that a container leaves at its end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MessageSource {
    /// The file in the container, unless it is [`TERMINATION_LOG`].
    pub path: Option<String>,
    /// True if the end of the log replaces an empty file after a failure.
    pub falls_back_to_log: bool,
}

/// Names a ConfigMap or a Secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataRef {
    pub is_secret: bool,
    pub name: String,
    /// True if the pod does not wait for the object, or for a key of it.
    pub is_optional: bool,
}

/// One variable for each key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    pub data: DataRef,
    pub prefix: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Variable {
    pub name: String,
    pub source: ValueSource,
}

/// The origin of a variable's value or a file's content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ValueSource {
    /// In a variable, `$(NAME)` stands for an earlier one.
    Text(String),
    Key {
        data: DataRef,
        key: String,
    },
    PodName,
    PodUid,
    PodAddress,
    NodeName,
    NodeAddress,
    /// The node's thousandths of a CPU, or bytes of memory, divided and rounded up.
    NodeCpu {
        divisor: u64,
    },
    NodeMemory {
        divisor: u64,
    },
    /// One of them, or without a key all, one in each line.
    Labels(Option<String>),
    Annotations(Option<String>),
    Token,
    /// A token for this audience. The API accepts it only if that is its own.
    TokenFor(String),
}

/// A volume that is made for one task, and removed with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Folder {
    pub name: String,
    pub medium: Medium,
    pub projections: Vec<Projection>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Medium {
    /// The pod is evicted when it has more bytes than the limit.
    Disk {
        limit: Option<u64>,
    },
    Memory {
        limit: Option<u64>,
    },
    /// The files of its projections, in memory and read-only.
    Projected,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Projection {
    AllKeys { data: DataRef, mode: u32 },
    File { path: String, source: ValueSource, mode: u32 },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderMount {
    /// Position in [`PodSetup::folders`].
    pub folder: usize,
    pub target: String,
    pub is_read_only: bool,
}

/// The group that owns the pod's volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FsGroup {
    pub id: u32,
    /// True if a volume whose top folder has the group is left as it is.
    pub trusts_top: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostPathType {
    Directory,
    DirectoryOrCreate,
    File,
    FileOrCreate,
    Socket,
    CharDevice,
    BlockDevice,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PullPolicy {
    Always,
    #[default]
    IfNotPresent,
    Never,
}

/// The facts about one pod that only the leader knows, or that can change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodInput {
    pub labels: Labels,
    pub annotations: Labels,
    /// Empty unless the pod mounts it.
    pub token: SecretBytes,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tokens_by_audience: BTreeMap<String, SecretBytes>,
    pub node_name: String,
    pub node_address: String,
    pub node_milli_cpus: u64,
    pub node_memory_bytes: u64,
    /// Its containers start without `NET_RAW` unless they add it, because raw frames would pass an egress policy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub drops_net_raw: bool,
    /// Replaces [`PodSetup::deadline`] if a user has changed that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Duration>,
    /// True while one of [`PodSetup::readiness_gates`] keeps the pod from being ready.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_gated: bool,
}

/// The values for one run of a container. They may come from Secrets, so no record has them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct RunValues {
    pub variables: BTreeMap<String, String>,
    /// `NAME=value` for the Services, often thousands. They yield to `variables`, and win over the image's.
    pub links: Arc<Vec<String>>,
    /// See [`PodInput::drops_net_raw`].
    pub drops_net_raw: bool,
    /// The command and arguments that the pod gives. They follow those that come from the image.
    pub words: Vec<String>,
    pub subpaths: BTreeMap<String, String>,
}

impl std::fmt::Debug for RunValues {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RunValues").finish_non_exhaustive()
    }
}

/// The files of a projected folder by their paths, each with its mode.
pub type ProjectedFiles = BTreeMap<String, (u32, SecretBytes)>;

impl DataRef {
    /// The name of its `DataSet`.
    pub fn key(&self, namespace: &str) -> String {
        ObjectName::new(if self.is_secret { "secrets" } else { "configmaps" }, namespace, &self.name).to_string()
    }
}

impl ValueSource {
    fn data(&self) -> Option<&DataRef> {
        if let Self::Key { data, .. } = self { Some(data) } else { None }
    }
}

impl ContainerSetup {
    /// The objects that its variables come from.
    pub fn data(&self) -> impl Iterator<Item = &DataRef> {
        let single = self.variables.iter().filter_map(|variable| variable.source.data());
        self.imports.iter().map(|import| &import.data).chain(single)
    }
}

impl PodSetup {
    /// All objects that the pod's host needs.
    pub fn data(&self) -> impl Iterator<Item = &DataRef> {
        let in_files = self.projections().filter_map(|projection| match projection {
            Projection::AllKeys { data, .. } => Some(data),
            Projection::File { source, .. } => source.data(),
        });
        self.containers.iter().flat_map(ContainerSetup::data).chain(in_files).chain(&self.pull_secrets)
    }

    pub fn has_token(&self) -> bool {
        self.projections().any(|projection| matches!(projection, Projection::File { source: ValueSource::Token, .. }))
    }

    pub fn token_audiences(&self) -> impl Iterator<Item = &String> {
        self.projections().filter_map(|projection| match projection {
            Projection::File { source: ValueSource::TokenFor(audience), .. } => Some(audience),
            _ => None,
        })
    }

    pub fn has_disk_limits(&self) -> bool {
        self.containers.iter().any(|container| container.disk_limit.is_some())
            || self.folders.iter().any(|folder| matches!(folder.medium, Medium::Disk { limit: Some(_) }))
    }

    /// The key in `AssignmentSet::service_variables`. The pods without links all get the same variables.
    pub fn links_key<'a>(&self, namespace: &'a str) -> &'a str {
        if self.has_service_links { namespace } else { "" }
    }

    fn projections(&self) -> impl Iterator<Item = &Projection> {
        self.folders.iter().flat_map(|folder| &folder.projections)
    }
}

/// Makes a UUID that is the same for the same seed.
pub fn uid(seed: &str) -> String {
    let hex = hex::encode(&Sha256::digest(seed)[..16]);
    format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}

/// Replaces `$(NAME)` by a variable's value and `$$` by `$`. An unknown name stays. Returns `None` if the text or the
/// result is longer than [`MAX_WORD_BYTES`].
pub fn expand<'a>(text: &str, lookup: &mut dyn FnMut(&str) -> Option<&'a String>) -> Option<String> {
    let mut expanded = String::new();
    let mut rest = Some(text).filter(|text| text.len() <= MAX_WORD_BYTES)?;
    while let Some((before, after)) = rest.split_once('$').filter(|_| expanded.len() <= MAX_WORD_BYTES) {
        expanded.push_str(before);
        if let Some((name, following)) = after.strip_prefix('(').and_then(|inner| inner.split_once(')')) {
            match lookup(name) {
                Some(value) => expanded.push_str(value),
                None => expanded.extend(["$(", name, ")"]),
            }
            rest = following;
        } else {
            expanded.push('$');
            rest = after.strip_prefix('$').unwrap_or(after);
        }
    }
    expanded.push_str(rest);
    (expanded.len() <= MAX_WORD_BYTES).then_some(expanded)
}
