//! Reads and writes the metadata that skep adds to restic's snapshot file, such as its tags and description. Every
//! later release must be able to read this metadata.

use std::collections::{BTreeMap, BTreeSet};

use jiff::tz::TimeZone;
use rustic_core::repofile::SnapshotFile;
use serde::{Deserialize, Serialize};
use skep_model::data::backup::{Consistency, Details, SavedImage, Snapshot};
use skep_model::{Labels, Timestamp};

use crate::error::{Error, Result};
use crate::job::Backup;

/// Name of the volume's folder in a snapshot. A snapshot's root has no owner or mode, so the folder is an entry of it.
pub(crate) const DATA_FOLDER: &str = "_data";
const MAX_DETAILS_BYTES: usize = 256 << 10;

/// The result of a pass. Its added bytes include those of the passes that it builds on.
pub(crate) struct Archived {
    pub(crate) file: SnapshotFile,
    pub(crate) room: u64,
}

/// The JSON in a snapshot's `description`. It is a type of its own, so that a change of the model cannot change it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Description {
    swarm: String,
    labels: Labels,
    stack: Option<String>,
    revision: u64,
    companions: Vec<String>,
    stack_volumes: Vec<String>,
    /// Disk space that the files took. The summary's size also counts holes, and each name of a file.
    disk_bytes: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    supersedes: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_extra: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    folder: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_file: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ancestors: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    began_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    images: Vec<SavedImage>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    unsaved_images: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    excluded: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_set_aside: bool,
}

impl Description {
    fn of(file: &SnapshotFile) -> Self {
        file.description.as_deref().and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }
}

fn describe(details: &Details, disk_bytes: Option<u64>) -> Result<String> {
    let Details {
        swarm,
        labels,
        stack,
        revision,
        companions,
        stack_volumes,
        supersedes,
        is_extra,
        folder,
        is_file,
        ancestors,
        began_at,
        images,
        unsaved_images,
        excluded,
        is_set_aside,
        release: _,
        is_on_own_disk: _,
    } = details.clone();
    serde_json::to_string(&Description {
        swarm,
        labels,
        stack,
        revision,
        companions,
        stack_volumes,
        supersedes,
        is_extra,
        folder,
        is_file,
        ancestors,
        began_at,
        images,
        unsaved_images,
        excluded,
        is_set_aside,
        disk_bytes,
    })
    .map_err(Error::internal)
}

fn tag(consistency: Consistency) -> &'static str {
    match consistency {
        Consistency::Hook => "skep.consistency=hook",
        Consistency::Paused => "skep.consistency=paused",
        Consistency::Live => "skep.consistency=live",
    }
}

pub(crate) fn check_details(details: &Details) -> Result<()> {
    match describe(details, None)?.len() {
        0..=MAX_DETAILS_BYTES => Ok(()),
        _ => Err(Error::invalid("the volume's labels exceed 256 KiB: remove some")),
    }
}

/// Checks the time of a snapshot, and returns it as rustic_core takes it.
pub(crate) fn check_moment(moment: Timestamp) -> Result<jiff::Timestamp> {
    let converted = jiff::Timestamp::from_nanosecond(moment.0.into()).ok().filter(|_| moment > Timestamp::ZERO);
    converted.ok_or_else(|| Error::invalid("the snapshot's time is not after 1970: set the clock"))
}

/// Returns the snapshot file of the data that a backup has stored.
pub(crate) fn complete(
    archived: Archived,
    backup: &Backup,
    consistency: Consistency,
    moment: Timestamp,
) -> Result<SnapshotFile> {
    let mut file = SnapshotFile {
        time: check_moment(moment)?.to_zoned(TimeZone::UTC),
        program_version: concat!("skep ", env!("CARGO_PKG_VERSION")).to_owned(),
        hostname: backup.host.clone(),
        description: Some(describe(&backup.details, Some(archived.room))?),
        ..archived.file
    };
    file.tags.add(tag(consistency).to_owned());
    if let Some(stack) = &backup.details.stack {
        file.tags.add(format!("skep.stack={stack}"));
    }
    Ok(file)
}

pub(crate) fn read(file: &SnapshotFile) -> Snapshot {
    let kinds = [Consistency::Hook, Consistency::Paused, Consistency::Live];
    let Description {
        swarm,
        labels,
        stack,
        revision,
        companions,
        stack_volumes,
        supersedes,
        is_extra,
        folder,
        is_file,
        ancestors,
        began_at,
        images,
        unsaved_images,
        excluded,
        is_set_aside,
        disk_bytes: _,
    } = Description::of(file);
    let nanoseconds = file.time.timestamp().as_nanosecond().clamp(i64::MIN.into(), i64::MAX.into());
    Snapshot {
        id: file.id.to_hex().to_string(),
        moment: Timestamp(nanoseconds as i64),
        host: file.hostname.clone(),
        consistency: kinds.into_iter().find(|kind| file.tags.contains(tag(*kind))),
        details: Details {
            swarm,
            labels,
            stack,
            revision,
            companions,
            stack_volumes,
            supersedes,
            is_extra,
            folder,
            is_file,
            ancestors,
            began_at,
            images,
            unsaved_images,
            excluded,
            is_set_aside,
            release: String::new(),
            is_on_own_disk: false,
        },
        files: file.summary.as_ref().map_or(0, |summary| summary.total_files_processed),
        bytes: file.summary.as_ref().map_or(0, |summary| summary.total_bytes_processed),
    }
}

/// Returns the disk space that a restore needs. Older versions of restic record nothing that gives it.
pub(crate) fn disk_bytes(file: &SnapshotFile) -> Option<u64> {
    Description::of(file).disk_bytes.or(file.summary.as_ref().map(|summary| summary.total_bytes_processed))
}
