//! A host's report of its named volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::replication::{BlockCopy, DrbdSupport};
use super::search::SearchAnswer;
use super::writers::PlainWriter;
use super::{Marker, StandbyCopy};
use crate::data::job_state::JobState;
use crate::{Labels, Timestamp};

/// Limit of entries in each table of a report. A host with more volumes leaves out those without a marker first.
pub const MAX_REPORTED: usize = 2_000;

/// The resource that has the node's id as its name. A node of an older release has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostVolumes {
    /// The engine's volumes by name, without anonymous ones.
    pub volumes: BTreeMap<String, LocalVolume>,
    /// Copies that containers can no longer mount, by key: [`Marker::key`], or a random one without a marker.
    pub set_aside: BTreeMap<String, SetAsideCopy>,
    /// Markers of volumes that a user removed with `docker volume rm`. Such a volume may start empty, unlike one whose
    /// folder has vanished.
    pub removed: BTreeSet<Marker>,
    /// Plain containers that run, can write to a volume or a folder, and may be servers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<PlainWriter>,
    /// Folders to which containers of `docker compose up` could write here, the newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub compose_folders: Vec<ComposeFolder>,
    /// False for a host of release 0.4.0, which can neither test a database nor back up a copy that is set aside.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub knows_new_jobs: bool,
    /// Bytes that the volumes' disk can take before a clean-up begins, to a tenth. A host of 0.4.0 does not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub room_bytes: Option<u64>,
    /// Files that release 0.2.0 renamed in a volume, by the volume's name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub replaced: BTreeMap<String, ReplacedFiles>,
    /// Volumes that are being copied to this host or converted on it, by name.
    pub arriving: BTreeMap<String, Arrival>,
    /// The reason why the host cannot carry out its order, by the volume's name.
    pub problems: BTreeMap<String, String>,
    /// Answers to the leader's searches, by subject.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub found: BTreeMap<String, SearchAnswer>,
    /// Standbys of other hosts' volumes, by name.
    pub standbys: BTreeMap<String, StandbyCopy>,
    /// Jobs of backups and restores, by the run's name and then by the volume's.
    pub jobs: BTreeMap<String, BTreeMap<String, JobState>>,
    /// Copies of replicated volumes, by key. The leader also lists those that are set aside in `set_aside`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub block_copies: BTreeMap<String, BlockCopy>,
    /// A host of an older release does not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drbd: Option<DrbdSupport>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ComposeFolder {
    pub project: String,
    /// The project's directory, from which its relative paths lead.
    pub directory: String,
    /// The absolute path of the mount's source.
    pub path: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LocalVolume {
    pub marker: Option<Marker>,
    /// True if it has a plugin, options or the label `skep.volume.scope=node`: see [`super::mounts::is_homeless`].
    pub is_homeless: bool,
    /// True if its folder is only the mount point of a block copy. It has no marker while that is not mounted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_replicated: bool,
    /// True if it has no file and no running container mounts it.
    pub is_empty: bool,
    /// Value of its stack label, or empty.
    pub stack: String,
    /// Space that it takes, or the host's folder for which it stands. It is measured only now and then.
    pub bytes: Option<u64>,
    /// Present if it has no marker, and its files are on the host's own disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plain: Option<PlainVolume>,
}

/// The facts that the backup of a volume without a home needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlainVolume {
    /// The Compose project that made it, or empty.
    pub project: String,
    /// Its labels on the schedule and the retention of backups.
    pub labels: Labels,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SetAsideCopy {
    /// Name that the volume had.
    pub name: String,
    pub marker: Option<Marker>,
    pub since: Timestamp,
    pub bytes: Option<u64>,
}

/// Files that a task wrote, and that release 0.2.0 renamed to `.NAME.skep-replaced-…` to make way for a deploy's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplacedFiles {
    pub count: u64,
    /// The first [`Self::MAX_NAMED`] paths, from the volume's root.
    pub paths: BTreeSet<String>,
}

impl ReplacedFiles {
    pub const MAX_NAMED: usize = 10;

    /// Returns the name that a file had before, if it is such a file.
    pub fn original_name(name: &str) -> Option<&str> {
        let (original, suffix) = name.strip_prefix('.')?.rsplit_once(".skep-replaced-")?;
        (suffix.len() == 8 && suffix.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(original)
    }

    pub fn add(&mut self, path: String) {
        self.count += 1;
        self.paths.insert(path);
        if self.paths.len() > Self::MAX_NAMED {
            self.paths.pop_last();
        }
    }
}

/// Progress of a move, at its target. When it is complete, the copy is in [`HostVolumes::volumes`] instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    pub epoch: u64,
    pub state: ArrivalState,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArrivalState {
    /// `round` counts from 1. `expected_pause` is the length of the round before.
    Copying {
        round: u32,
        done_bytes: u64,
        total_bytes: u64,
        expected_pause: Option<Duration>,
    },
    /// More rounds would not shorten the last one, so the tasks can be stopped.
    CaughtUp {
        total_bytes: u64,
        expected_pause: Duration,
    },
    Failed(String),
}

impl HostVolumes {
    /// Marker of the volume with this name, if the host has both.
    pub fn marker(&self, name: &str) -> Option<&Marker> {
        self.volumes.get(name)?.marker.as_ref()
    }

    pub fn has(&self, name: &str, marker: &Marker) -> bool {
        self.marker(name) == Some(marker)
    }

    /// State of the move with this epoch, if the host has begun it.
    pub fn arrival(&self, name: &str, epoch: u64) -> Option<&ArrivalState> {
        self.arriving.get(name).filter(|arrival| arrival.epoch == epoch).map(|arrival| &arrival.state)
    }

    /// The standby of a volume, if it has this marker.
    pub fn standby(&self, name: &str, marker: &Marker) -> Option<&StandbyCopy> {
        self.standbys.get(name).filter(|copy| copy.marker == *marker)
    }

    pub fn job(&self, run: &str, volume: &str) -> Option<&JobState> {
        self.jobs.get(run)?.get(volume)
    }

    /// The copies of a volume that are set aside, with their keys.
    pub fn set_aside_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a String, &'a SetAsideCopy)> {
        self.set_aside.iter().filter(move |(_, copy)| copy.name == name)
    }

    /// The block copies of a volume, with their keys.
    pub fn block_copies_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a String, &'a BlockCopy)> {
        self.block_copies.iter().filter(move |(_, copy)| copy.note.name == name)
    }

    /// Adds the block copies that are set aside to the other such copies, so that the same commands apply to them.
    pub fn list_block_copies_set_aside(&mut self) {
        for (key, BlockCopy { note, .. }) in &self.block_copies {
            let Some(since) = note.set_aside_at else { continue };
            let marker = Some(Marker { id: note.id.clone(), epoch: note.epoch });
            self.set_aside
                .insert(key.clone(), SetAsideCopy { name: note.name.clone(), marker, since, bytes: Some(note.bytes) });
        }
    }
}
