//! The types of a build plan: stages, their steps, and the action of each step.
//!
//! A step's cache key has every field of its [`Action`] that is not marked `serde(skip)`. So a new field is in the key
//! unless someone decides otherwise.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

use crate::error::Lines;
use crate::source::Source;
use crate::tree::Selection;

#[derive(Clone, Debug, Default)]
pub struct Stage {
    /// The stage's name in lower case; `stage-<index>` if it has none.
    pub name: String,
    /// The `FROM` line as written.
    pub text: String,
    pub base: Source,
    pub steps: Vec<Step>,
    /// The image config after the last step. Its layers and history are still those of the base image.
    pub image: Value,
    pub ignores_cache: bool,
    /// True if the image gets the time of its first build instead of that of its last layer. The classic builder does
    /// so when the last change is to the config.
    pub has_own_time: bool,
}

#[derive(Clone, Debug)]
pub struct Step {
    pub text: String,
    pub lines: Lines,
    /// Entry for `docker history`.
    pub history: String,
    /// `None` if the step only changes the image config.
    pub action: Option<Action>,
}

/// Work that makes a layer.
#[derive(Clone, Debug, Serialize)]
pub enum Action {
    Run(Run),
    Copy(Copy),
    MakeDirectory {
        path: String,
        owner: String,
    },
    /// `VOLUME` of the classic builder, which creates the directories.
    MakeVolumes(Vec<String>),
}

impl Action {
    /// Returns the files that the action reads besides the layers below it.
    pub fn inputs(&self) -> Vec<&Input> {
        match self {
            Self::Run(run) => run.mounts.iter().filter_map(Mount::input).collect(),
            Self::Copy(copy) => copy.inputs.iter().collect(),
            Self::MakeDirectory { .. } | Self::MakeVolumes(_) => Vec::new(),
        }
    }

    pub fn uses_secrets(&self) -> bool {
        let is_secret = |mount: &Mount| matches!(mount.kind, MountKind::Secret { .. } | MountKind::Ssh(_));
        matches!(self, Self::Run(run) if run.mounts.iter().any(is_secret))
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Input {
    /// Origin of the files. It is not part of the cache key, which has the files' content instead.
    #[serde(skip)]
    pub source: Source,
    pub selection: Selection,
    /// Extract archives instead of copying them.
    pub unpacks: bool,
}

impl Input {
    /// Selects one file or directory.
    pub fn path(source: Source, path: &str) -> Self {
        Self { source, selection: Selection::path(path), unpacks: false }
    }
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Copy {
    pub inputs: Vec<Input>,
    /// An absolute path. It ends with a slash if it must be a directory.
    pub destination: String,
    pub owner: String,
    pub chmod: String,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Run {
    pub command: Vec<String>,
    pub environment: BTreeMap<String, String>,
    #[serde(skip)]
    pub proxies: BTreeMap<String, String>,
    pub directory: String,
    pub user: String,
    pub hostname: String,
    /// `none`, `host`, a network's name, or empty for the default bridge.
    pub network: String,
    pub is_privileged: bool,
    /// CDI devices, and whether each is required.
    pub devices: Vec<(String, bool)>,
    pub mounts: Vec<Mount>,
    /// Volumes of the image, which exist as directories in a step of the classic builder.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Mount {
    /// Path in the container; empty for a secret that is passed only as an environment variable.
    pub target: String,
    pub is_read_only: bool,
    pub kind: MountKind,
}

impl Mount {
    pub fn input(&self) -> Option<&Input> {
        match &self.kind {
            MountKind::Bind(input) => Some(input),
            MountKind::Cache(cache) => cache.seed.as_ref(),
            MountKind::Tmpfs { .. } | MountKind::Secret { .. } | MountKind::Ssh(_) => None,
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub enum MountKind {
    Bind(Input),
    Cache(CacheMount),
    /// A tmpfs of this size; 0 means the kernel's default.
    Tmpfs {
        bytes: u64,
    },
    Secret {
        secret: Secret,
        variable: String,
    },
    Ssh(Secret),
}

#[derive(Clone, Debug, Serialize)]
pub struct CacheMount {
    pub id: String,
    pub sharing: Sharing,
    /// Files with which a new cache is filled.
    pub seed: Option<Input>,
    /// The part of the cache that is mounted.
    pub subpath: String,
    pub permissions: Permissions,
}

/// Behaviour of a step whose cache mount another step is using.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Sharing {
    /// Use it at the same time.
    Shared,
    /// Use another directory.
    Private,
    /// Wait.
    Locked,
}

/// A secret or an SSH agent of the client.
#[derive(Clone, Debug, Serialize)]
pub struct Secret {
    pub id: String,
    pub is_required: bool,
    pub permissions: Permissions,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Permissions {
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
}
