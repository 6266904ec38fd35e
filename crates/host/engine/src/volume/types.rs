//! Parameters and results of the volume store, as plain values.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use skep_model::{Labels, Timestamp};

/// Parameters of `docker volume create`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeSpec {
    /// If empty, a name of 64 hex digits is generated, and the volume counts as anonymous.
    pub name: String,
    /// `local` or the name of a plugin. Empty takes an existing volume of any driver.
    pub driver: String,
    /// Options of the local driver: `type`, `device`, `o`, `size`.
    pub options: BTreeMap<String, String>,
    pub labels: Labels,
}

/// `docker volume inspect`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    pub name: String,
    pub driver: String,
    pub mountpoint: PathBuf,
    pub created_at: Timestamp,
    pub labels: Labels,
    pub options: BTreeMap<String, String>,
    pub anonymous: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VolumeUsage {
    pub size_bytes: u64,
    /// Number of containers that reference it.
    pub references: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumePruneReport {
    pub deleted: Vec<String>,
    pub reclaimed_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
}

impl Access {
    pub(crate) fn of(is_writable: bool) -> Self {
        if is_writable { Self::Write } else { Self::Read }
    }
}

/// Tells by a volume's name whether it is sealed. It runs under the store's lock, so it must not call the store.
pub type Seals = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// Source of an empty volume's first content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Populate {
    /// The container's mounted root.
    pub rootfs: PathBuf,
    /// The mount's target inside it.
    pub target: PathBuf,
}

/// Content of `volumes/<name>/volume.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Saved {
    pub(super) created_at: Timestamp,
    pub(super) labels: Labels,
    /// `None` for the driver `local`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) plugin: Option<String>,
    /// The key of the replicated device whose files are bound on `_data`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) device: Option<String>,
    pub(super) options: BTreeMap<String, String>,
}
