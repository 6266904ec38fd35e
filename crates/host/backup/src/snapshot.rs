//! Snapshots, and where restic's format holds what skep records about them.

use std::collections::BTreeMap;
use std::fmt;

use rustic_core::repofile::SnapshotFile;
use serde::{Deserialize, Serialize};

/// Name of the volume's folder in a snapshot. A snapshot's root has no owner or mode, so the folder is an entry of it.
pub(crate) const DATA_FOLDER: &str = "_data";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub id: String,
    pub moment_ms: i64,
    pub host: String,
    /// `None` if skep did not make the snapshot.
    pub consistency: Option<Consistency>,
    pub details: Details,
    /// Entries other than folders. This and `bytes` are 0 if the snapshot has no summary.
    pub files: u64,
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Consistency {
    /// The output of a command such as `pg_dump`.
    Hook,
    /// The files of one instant, as after a power failure.
    Paused,
    /// Files that may be of different instants.
    Live,
}

impl Consistency {
    pub(crate) fn tag(self) -> &'static str {
        match self {
            Self::Hook => "skep.consistency=hook",
            Self::Paused => "skep.consistency=paused",
            Self::Live => "skep.consistency=live",
        }
    }
}

/// The facts needed to make the volume again in another swarm: at most 256 KiB of JSON.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    pub labels: BTreeMap<String, String>,
    /// The driver's options. `Debug` hides their values, which can be passwords.
    pub options: BTreeMap<String, String>,
    pub stack: Option<String>,
    pub revision: Option<u64>,
}

impl fmt::Debug for Details {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = formatter.debug_struct("Details");
        fields.field("labels", &self.labels).field("options", &self.options.keys());
        fields.field("stack", &self.stack).field("revision", &self.revision).finish()
    }
}

impl Snapshot {
    pub(crate) fn of(file: &SnapshotFile) -> Self {
        let kinds = [Consistency::Hook, Consistency::Paused, Consistency::Live];
        Self {
            id: file.id.to_hex().to_string(),
            moment_ms: file.time.timestamp().as_millisecond(),
            host: file.hostname.clone(),
            consistency: kinds.into_iter().find(|kind| file.tags.contains(kind.tag())),
            details: file.description.as_deref().and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default(),
            files: file.summary.as_ref().map_or(0, |summary| summary.total_files_processed),
            bytes: file.summary.as_ref().map_or(0, |summary| summary.total_bytes_processed),
        }
    }
}
