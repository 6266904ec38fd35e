//! Snapshots, and where restic's format holds what skep records about them.

use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use rustic_core::repofile::SnapshotFile;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::job::{Backup, Source};

/// Name of the volume's folder in a snapshot. A snapshot's root has no owner or mode, so the folder is an entry of it.
pub(crate) const DATA_FOLDER: &str = "_data";
const MAX_DETAILS_BYTES: usize = 256 << 10;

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
    fn tag(self) -> &'static str {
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

/// Returns the snapshot of a backup, still without its files.
pub(crate) fn draft(backup: &Backup) -> Result<SnapshotFile> {
    let moment = Timestamp::from_millisecond(backup.moment_ms).ok().filter(|moment| *moment > Timestamp::UNIX_EPOCH);
    let moment = moment.ok_or_else(|| Error::invalid("invalid moment: give milliseconds since 1970"))?;
    let description = serde_json::to_string(&backup.details).map_err(Error::internal)?;
    if description.len() > MAX_DETAILS_BYTES {
        return Err(Error::invalid("the volume's labels and options exceed 256 KiB: remove some"));
    }
    let mut file = SnapshotFile {
        time: moment.to_zoned(TimeZone::UTC),
        program_version: concat!("skep ", env!("CARGO_PKG_VERSION")).to_owned(),
        hostname: backup.host.clone(),
        description: Some(description),
        ..SnapshotFile::default()
    };
    let consistency = match backup.source {
        Source::Hook { .. } => Consistency::Hook,
        Source::Paused { .. } => Consistency::Paused,
        Source::Live { .. } => Consistency::Live,
    };
    file.tags.add(consistency.tag().to_owned());
    if let Some(stack) = &backup.details.stack {
        file.tags.add(format!("skep.stack={stack}"));
    }
    Ok(file)
}
