//! The record of a *run*: one backup, restore or repository maintenance of some volumes, from the request to its
//! result.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{BackupCommands, Details, IMAGES, JobResult, Method, Retention, SavedImage, Snapshot, TargetSlot};
use crate::data::volume::Marker;
use crate::services::task::TaskSpec;
use crate::{Labels, NodeId, ServiceId, Timestamp};

/// Limit of volumes in one run. Each has a process on its host while the run lasts.
pub const MAX_VOLUMES_PER_RUN: usize = 100;

/// Label of a [`Loader`]'s service. Its value is the key of the copy that it fills, or the name of its test's run.
pub const LOADER_LABEL: &str = "skep.backup.loader";
const LOADER_PREFIX: &str = "skep-load-";

/// Spec of a resource with a random name. Users and the leader make it; the leader removes it after its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRun {
    pub work: Work,
    /// True if a user or a deploy waits for its result.
    pub is_requested: bool,
    /// True if a user wants it ended.
    pub is_cancelled: bool,
    #[serde(default, skip_serializing_if = "TargetSlot::is_first")]
    pub slot: TargetSlot,
    /// True if the named volumes' dumps count even if they have shrunk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_smaller: bool,
    /// True if the backup is made for a deploy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_extra: bool,
    /// True if it makes or restores local snapshots, and needs no target (ADR 0064).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_local: bool,
    /// True if an operator has asked for it. Its snapshots push out none that the schedule or an admin has made.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_operator: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Work {
    /// Backs these volumes up at one moment, with their group members and their stacks' scheduled volumes; and
    /// [`super::SWARM_STATE`], which may also be named alone. Each succeeds or fails by itself.
    Backup(BTreeSet<String>),
    /// Restores all volumes, or none. The keys are the names that they get.
    Restore {
        volumes: BTreeMap<String, Restoration>,
        /// Their node. Default: the home if it is up, otherwise a node that can run their services.
        node: Option<NodeId>,
    },
    /// Tries a restore if that is due, and removes old snapshots.
    Upkeep(String),
    /// Has a temporary server open the last backup of this volume.
    DatabaseTest(String),
    /// Backs up data of this volume that is set aside, so that its node can delete it.
    SaveSetAside(String),
    /// Puts one file or folder of a snapshot back into the volume, while its tasks run.
    RestorePath { volume: String, snapshot: String, path: String },
    /// Loads images on a manager, from which the other nodes get them.
    RestoreImages(Vec<SavedImage>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restoration {
    /// Name of the volume that was backed up.
    pub from: String,
    pub snapshot: Snapshot,
    /// The path of the host that gets the files, if the volume stands for one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    /// Present if the snapshot is a dump, which becomes the volume's files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loader: Option<Box<Loader>>,
    /// Present for a preview's copy, which gets neither the files at these paths nor any `.env`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub private_files: Option<BTreeSet<String>>,
    /// Present for a local snapshot: the node that has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_on: Option<NodeId>,
}

/// A copy of a database's service that no client can reach. It starts on an empty volume and loads a dump, and its
/// files are then the restored copy. A [`DatabaseTest`] has one, too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loader {
    pub task: TaskSpec,
    pub load: Load,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// The path at which the loader has the volume.
    pub mount_point: String,
    /// The folder of the volume that the service mounts; empty for its root.
    pub subpath: String,
    /// It runs in the loader, with the dump as its input.
    pub command: String,
}

/// The job in which a temporary server without a network opens a database's backup (ADR 0063). It starts on the
/// restored files, or loads the dump.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseTest {
    pub snapshot: String,
    pub is_dump: bool,
    /// For files, its command starts the server, and prints why that cannot read its data.
    pub loader: Loader,
    /// True if the database has further volumes, which the server lacks. Its failure to start then proves nothing.
    pub is_partial: bool,
    /// The room that the host must have, by an estimate.
    pub disk_bytes: u64,
    pub memory_bytes: u64,
}

impl Loader {
    /// `key` is the value of its [`LOADER_LABEL`].
    pub fn service_name(key: &str) -> String {
        format!("{LOADER_PREFIX}{key}")
    }

    pub fn is_service_name(name: &str) -> bool {
        name.starts_with(LOADER_PREFIX)
    }
}

impl Restoration {
    /// A restore of the snapshot's files into a volume.
    pub fn new(from: &str, snapshot: Snapshot) -> Self {
        Self { from: from.to_owned(), snapshot, folder: None, loader: None, private_files: None, kept_on: None }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunStatus {
    pub stage: Stage,
    /// Time at which it left [`Stage::Waiting`].
    pub started_at: Timestamp,
    /// Creation time of the [`super::BackupTarget`] with which it began. It fails if that is replaced.
    pub target_since: Timestamp,
    /// The jobs that hosts have yet to finish, by volume. Those of a restore all stay until its end.
    pub parts: BTreeMap<String, Part>,
    /// The results so far, by volume. When the run has ended, every volume has one here or in `failures`.
    pub results: BTreeMap<String, JobResult>,
    pub failures: BTreeMap<String, String>,
}

/// The stages of a backup make all its hosts pause at one instant. Other work stays in `Preparing` until it ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// Another run or a move has one of its volumes.
    #[default]
    Waiting,
    /// Hosts upload what they can while the tasks run.
    Preparing,
    /// Hosts freeze the writers, and keep them frozen. The time is that of the snapshots.
    Freezing(Timestamp),
    /// All hosts have frozen, or there is only one. Each thaws when it has captured its volumes.
    Thawing(Timestamp),
    Ended(Timestamp),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub node: NodeId,
    pub job: Job,
    /// True once its node has reported it. A job is never begun twice.
    pub has_begun: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Job {
    /// Backs up the volume, which must have this marker.
    Save {
        marker: Marker,
        /// True for a volume without a home. It must have no marker, and `marker` means nothing.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_plain: bool,
        method: Method,
        details: Details,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        commands: BTreeMap<ServiceId, BackupCommands>,
        /// Size of the last good dump. A much smaller one fails.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        dump_bytes: Option<u64>,
        /// True for a folder of the host that must not be empty, as it is if its disk is not mounted.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        had_files: bool,
    },
    /// Backs up the copy that is set aside under this key. It was the volume's data until `moment`.
    SaveSetAside {
        key: String,
        moment: Timestamp,
        details: Details,
    },
    /// Backs up the state that this manager has, and the images that only nodes have. It takes no part in the stages.
    SaveState {
        details: Details,
    },
    /// Restores a snapshot of the volume `from`, and sets the copy aside with this marker and these labels.
    Restore {
        from: String,
        snapshot: String,
        marker: Marker,
        labels: Labels,
        /// See [`Restoration::folder`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        folder: Option<String>,
        /// True if the job fails rather than replace files in that folder, which may be production's share.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        spares_folder: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        load: Option<Load>,
        /// See [`Restoration::private_files`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        private_files: Option<BTreeSet<String>>,
    },
    /// Puts a path back into the volume with this marker, or into the folder of the host that it stands for.
    RestorePath {
        marker: Marker,
        folder: Option<String>,
        snapshot: String,
        path: String,
    },
    RestoreImages(Vec<SavedImage>),
    DatabaseTest(Box<DatabaseTest>),
    /// Restores the snapshot `trial` for a test. If that succeeds, removes the snapshots of `owner` that neither
    /// the retention nor `keep` names.
    Upkeep {
        trial: Option<String>,
        retention: Retention,
        keep: Vec<String>,
        owner: String,
        /// True if the snapshots that lack data are removed too.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        gives_up_broken: bool,
    },
}

impl BackupRun {
    pub fn new(work: Work, is_requested: bool) -> Self {
        Self {
            work,
            is_requested,
            is_cancelled: false,
            slot: TargetSlot::First,
            accepts_smaller: false,
            is_extra: false,
            is_local: false,
            is_of_operator: false,
        }
    }
}

impl Work {
    pub fn is_restore(&self) -> bool {
        matches!(self, Self::Restore { .. } | Self::RestorePath { .. } | Self::RestoreImages(_))
    }

    /// Whether it needs only the repository, and leaves the volume alone.
    pub fn is_chore(&self) -> bool {
        matches!(self, Self::Upkeep(_) | Self::DatabaseTest(_) | Self::SaveSetAside(_))
    }

    /// The volumes whose data it replaces.
    pub fn restorations(&self) -> Option<&BTreeMap<String, Restoration>> {
        if let Self::Restore { volumes, .. } = self { Some(volumes) } else { None }
    }

    /// Names of the volumes that it reads or writes, without group members.
    pub fn volumes(&self) -> BTreeSet<&str> {
        match self {
            Self::Backup(names) => names.iter().map(String::as_str).collect(),
            Self::Restore { volumes, .. } => volumes.keys().map(String::as_str).collect(),
            Self::Upkeep(name)
            | Self::DatabaseTest(name)
            | Self::SaveSetAside(name)
            | Self::RestorePath { volume: name, .. } => BTreeSet::from([name.as_str()]),
            Self::RestoreImages(_) => BTreeSet::from([IMAGES]),
        }
    }
}

impl Stage {
    /// Time of the run's snapshots, once it is fixed.
    pub fn moment(self) -> Option<Timestamp> {
        match self {
            Self::Freezing(moment) | Self::Thawing(moment) => Some(moment),
            Self::Waiting | Self::Preparing | Self::Ended(_) => None,
        }
    }

    pub fn has_ended(self) -> bool {
        matches!(self, Self::Ended(_))
    }
}

impl Job {
    /// Name of the repository that the job of the volume `name` opens.
    pub fn repository<'a>(&'a self, name: &'a str) -> &'a str {
        match self {
            Self::Restore { from, .. } => from,
            _ => name,
        }
    }

    pub fn pauses(&self) -> bool {
        matches!(self, Self::Save { method: Method::Paused { .. }, .. })
    }
}
