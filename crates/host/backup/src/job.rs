//! The messages between the daemon and the child process that runs a backup job: the job itself, its progress and its
//! result.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use skep_model::Timestamp;
use skep_model::data::backup::{Credential, Details, RecoveryKey, Retention, Snapshot, Target};
use skep_model::monitoring::overview::SnapshotFile;

use crate::error::{Error, Result};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Job {
    pub target: Target,
    pub action: Action,
}

/// A snapshot is named by its id, or by a beginning of it that no other has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[expect(clippy::large_enum_variant, reason = "a job has only one at a time")]
pub enum Action {
    /// Creates the repository or checks its password, and proves that the target can be written. It fails with
    /// `WrongKey` if the repository is missing from a target that has others: they are those of another key.
    Init { repository: Repository },
    /// Lists the snapshots of the repositories in `names`, or of all in the target if it is empty.
    Catalog { key: RecoveryKey, names: Vec<String> },
    /// Lets `new` open all repositories of the target. It refuses a key that they have had before.
    AddKey { old: RecoveryKey, new: RecoveryKey },
    /// Lets no other key of the swarm open them any more.
    RemoveOtherKeys { key: RecoveryKey },
    /// Lists the keys that this one has replaced.
    FormerKeys { key: RecoveryKey },
    /// A missing repository is created only if the target has the swarm's own: a disk that is not mounted looks like
    /// an empty target.
    Backup { repository: Repository, backup: Backup },
    /// Restores into `folder`, which must not exist, if its disk has the room. The folder appears when it is whole,
    /// checked and synced. It becomes the folder that was backed up, or holds the hook's file.
    Restore { repository: Repository, snapshot: String, folder: PathBuf },
    /// Like `Restore`, for one file or folder and the folders above it.
    Extract { repository: Repository, snapshot: String, path: String, folder: PathBuf },
    /// Lists a folder of a snapshot, or describes another entry. `path` is relative, and empty for the root.
    Browse { repository: Repository, snapshot: String, path: String },
    /// Restores into `scratch`, which must not exist, and removes it. Without `scratch`, or if its disk has less than
    /// twice the room, all data is read and checked but not written.
    Verify { repository: Repository, snapshot: String, scratch: Option<PathBuf> },
    /// Removes snapshots, and then the data that no snapshot uses.
    Forget { repository: Repository, expiry: Expiry },
}

/// Decides which snapshots of a repository are removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// It applies to the snapshots of `owner` only.
    pub retention: Retention,
    pub owner: String,
    /// Whole ids of the snapshots that stay whatever the retention says.
    pub keep: Vec<String>,
    /// True if every snapshot that lacks data goes too.
    pub gives_up_broken: bool,
}

/// The repositories of one volume. It has several after a change of the key (ADR 0056).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Repository {
    /// The volume's name. Names that begin with `_` are free for other data, since no volume has one.
    pub name: String,
    pub password: Credential,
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
    /// Name of the node, which restic shows as the host.
    pub host: String,
    pub details: Details,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Source {
    /// A folder whose writers are frozen for a moment: [`Event::Prepared`], [`Signal::Frozen`], [`Event::Captured`],
    /// [`Signal::Thawed`].
    ///
    /// The job creates the folder `scratch`, or empties it, and removes it at its end. It belongs outside `folder` on
    /// the same mount, where files can be cloned. Its parent must exist.
    Paused { folder: PathBuf, scratch: PathBuf },
    /// A folder in use. Each file is stored as it is found.
    Live { folder: PathBuf, moment: Timestamp },
    /// A command's output, stored as one file. It follows the job on the input, in the frames of [`crate::hook`].
    Hook { file_name: String, moment: Timestamp },
}

/// A line of the child process's input, after a job with [`Source::Paused`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Signal {
    /// All writers are frozen. `moment` becomes the snapshot's time.
    Frozen { moment: Timestamp },
    /// The writers stayed frozen until after [`Event::Captured`]. Without this signal no snapshot is written.
    Thawed,
}

/// A line of the child process's output. The last line is `Done` or `Failed`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(clippy::large_enum_variant, reason = "a job has only one at a time")]
pub enum Event {
    Progress(Progress),
    /// A paused backup has uploaded what it can while the writers run, and waits for [`Signal::Frozen`].
    Prepared,
    /// A paused backup no longer needs the writers frozen, and waits for [`Signal::Thawed`].
    Captured,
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
    /// True while a request to the target is being repeated.
    #[serde(default)]
    pub awaits_target: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    #[default]
    Opening,
    /// A paused backup uploads while the writers run.
    Preparing,
    /// A paused backup copies the changed files while the writers are frozen.
    Capturing,
    Saving,
    Restoring,
    Pruning,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    Initialized {
        was_created: bool,
    },
    /// The listing of each repository by its name, or the reason why it has none, such as `NoRepository`.
    Catalog {
        repositories: BTreeMap<String, Result<Listing>>,
    },
    /// Sentences on the repositories that other keys still open.
    KeyChanged {
        problems: Vec<String>,
    },
    FormerKeys(Vec<RecoveryKey>),
    /// `added_bytes` is the growth of the repository, after compression.
    Saved {
        snapshot: Snapshot,
        added_bytes: u64,
    },
    Restored {
        snapshot: Snapshot,
    },
    /// `was_written` is false if the data was only read and checked.
    Verified {
        snapshot: Snapshot,
        was_written: bool,
    },
    Forgotten {
        removed: Vec<String>,
        kept: Vec<Snapshot>,
    },
    /// The target's credentials may not delete, so nothing was forgotten.
    AppendOnly,
    Entries(Vec<SnapshotFile>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// The oldest comes first.
    pub snapshots: Vec<Snapshot>,
    /// Ids of the snapshots that cannot be decrypted.
    pub damaged: Vec<String>,
}

impl Listing {
    pub(crate) fn sort(&mut self) {
        self.snapshots.sort_by(|a, b| (a.moment, &a.id).cmp(&(b.moment, &b.id)));
        self.damaged.sort();
    }
}

impl Job {
    /// Returns the words that follow "cannot" in an error.
    pub(crate) fn description(&self) -> String {
        let target = &self.target;
        match &self.action {
            Action::Init { .. } => format!("use {target} for backups"),
            Action::Catalog { .. } => format!("list the backups in {target}"),
            Action::AddKey { .. } => format!("add the key to {target}"),
            Action::RemoveOtherKeys { .. } => format!("remove the other keys from {target}"),
            Action::FormerKeys { .. } => format!("read the former keys of {target}"),
            Action::Backup { repository, .. } => format!("back up {} to {target}", repository.name),
            Action::Browse { repository, .. } => format!("list the files of {} in {target}", repository.name),
            Action::Restore { repository, .. } | Action::Extract { repository, .. } => {
                format!("restore {} from {target}", repository.name)
            }
            Action::Verify { repository, .. } => format!("verify the backup of {} in {target}", repository.name),
            Action::Forget { repository, .. } => format!("remove old snapshots of {} in {target}", repository.name),
        }
    }
}
