//! Jobs, their progress and their results, as they pass between the daemon and its child process.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::key::{RecoveryKey, Secret};
use crate::retention::Retention;
use crate::snapshot::{Details, Snapshot};
use crate::target::Target;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Job {
    pub target: Target,
    pub action: Action,
}

/// A snapshot is named by its id, or by a beginning of it that no other has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Action {
    /// Lists the repositories of the target. It needs no key.
    Repositories,
    Backup {
        repository: Repository,
        backup: Backup,
    },
    Snapshots {
        repository: Repository,
    },
    /// Restores into `folder`, which must not exist. The folder appears when it is whole, checked and synced.
    /// It becomes the folder that was backed up, or holds the hook's file.
    Restore {
        repository: Repository,
        snapshot: String,
        folder: PathBuf,
    },
    /// Restores into `scratch`, which must not exist, and removes it. Without `scratch`, all data is read and checked
    /// but not written, which needs no room.
    Verify {
        repository: Repository,
        snapshot: String,
        scratch: Option<PathBuf>,
    },
    /// Removes the snapshots that the rule does not keep, and then the data that no snapshot uses. The snapshots with
    /// the whole ids in `keep`, such as the last one that was verified, stay whatever the rule says.
    Forget {
        repository: Repository,
        retention: Retention,
        keep: Vec<String>,
    },
}

/// The repository of one volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Repository {
    /// The volume's name. Names that begin with `_` are free for other data, since no volume has one.
    pub name: String,
    pub password: Secret,
}

impl Repository {
    pub fn new(key: &RecoveryKey, name: &str) -> Self {
        Self { name: name.to_owned(), password: key.restic_password(name) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Backup {
    pub source: Source,
    /// True to create a missing repository. Set it only until the first backup has succeeded: a disk that is not
    /// mounted looks like an empty target.
    pub create: bool,
    /// Time of the data, in milliseconds since 1970. The volumes of a stack that were frozen together get the same.
    pub moment_ms: i64,
    /// Name of the node, which restic shows as the host.
    pub host: String,
    pub details: Details,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Source {
    /// A folder that nothing writes to. A file that vanishes or changes while it is read fails the backup.
    Paused { folder: PathBuf },
    /// A folder in use. Each file is stored as it is found.
    Live { folder: PathBuf },
    /// A command's output, stored as one file. It follows the job on the input, in the frames of [`crate::hook`].
    Hook { file_name: String },
}

/// A line of the child process's output. The last line is `Done` or `Failed`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Event {
    Progress(Progress),
    Done(Outcome),
    Failed(Error),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub phase: Phase,
    pub files: u64,
    pub bytes: u64,
    /// An estimate; `None` while it is being counted, and for a hook.
    pub total_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    #[default]
    Opening,
    Saving,
    Restoring,
    Pruning,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    Repositories {
        names: Vec<String>,
    },
    /// `added_bytes` is the growth of the repository, after compression.
    Saved {
        snapshot: Snapshot,
        added_bytes: u64,
    },
    /// The snapshots, oldest first, and the ids of those that cannot be decrypted.
    Snapshots {
        snapshots: Vec<Snapshot>,
        damaged: Vec<String>,
    },
    Restored {
        snapshot: Snapshot,
    },
    Verified {
        snapshot: Snapshot,
    },
    Forgotten {
        removed: Vec<String>,
        kept: Vec<Snapshot>,
    },
}

impl Job {
    /// Returns the words that follow "cannot" in an error.
    pub(crate) fn description(&self) -> String {
        let target = &self.target;
        match &self.action {
            Action::Repositories => format!("list the backups in {target}"),
            Action::Backup { repository, .. } => format!("back up {} to {target}", repository.name),
            Action::Snapshots { repository } => format!("list the snapshots of {} in {target}", repository.name),
            Action::Restore { repository, .. } => format!("restore {} from {target}", repository.name),
            Action::Verify { repository, .. } => format!("verify the backup of {} in {target}", repository.name),
            Action::Forget { repository, .. } => format!("remove old snapshots of {} in {target}", repository.name),
        }
    }
}
