//! Backups of volumes and of the swarm's state (ADR 0029, 0030).
//!
//! [`BackupTarget`] says where backups are stored, and a [`Policy`] says when and how they are made. A [`BackupRun`] is
//! one backup, restore or repository maintenance. Each host gets its part of a run as a [`RunOrder`], and reports its
//! progress as [`JobState`]s. [`BackupHistory`] has the results.

mod commands;
mod dump;
mod exclusions;
mod history;
mod key;
mod key_change;
mod lineage;
mod order;
pub mod policy;
mod protection;
mod recovery;
mod release;
mod retention;
mod run;
mod slot;
mod target;

use serde::{Deserialize, Serialize};

pub use self::commands::{BackupCommand, BackupCommands};
pub use self::dump::{DumpMeter, FILES_PER_DUMP, hook_words};
pub use self::exclusions::EXCLUDE_LABEL;
pub use self::history::{BackupFailure, BackupHistory, DatabaseTests, TEST_PERIOD, Trial};
pub use self::key::{Credential, LATER_PREFIX, RecoveryKey, later_folder};
pub use self::key_change::{KeyChangeFailure, KeyChangeStatus, KeyChangeStep, RecoveryKeyChange};
pub use self::lineage::{Lineage, dependable};
pub use self::order::{JobOrder, KeptSnapshots, RunOrder};
pub use self::policy::{Method, Policy};
pub use self::protection::{Off, Protection};
pub use self::recovery::{Recovery, RecoveryStep, StepState};
pub use self::release::ReleaseBackup;
pub use self::retention::Retention;
pub use self::run::{
    BackupRun, DatabaseTest, Job, LOADER_LABEL, Load, Loader, MAX_VOLUMES_PER_RUN, Part, Restoration, RunStatus, Stage,
    Work,
};
pub use self::slot::TargetSlot;
pub use self::target::{S3Target, SftpTarget, Target, check_word};
pub use crate::data::job_state::{JobProgress, JobResult, JobState};
pub use crate::data::snapshot::{Consistency, Details, SavedImage, Snapshot};
use crate::schedule::Schedule;

/// Name of the repository and of the history of the swarm's own state. No volume's name begins with `_`.
pub const SWARM_STATE: &str = "_swarm";
/// Name of the repository of the images that only the nodes have. Each snapshot is one image.
pub const IMAGES: &str = "_images";
/// Beginning of the names under which the restored and the replaced files of a host's folder wait.
pub const ASIDE_PREFIX: &str = ".skep-aside-";
/// Name of the file in a snapshot of [`SWARM_STATE`]. It is sealed with the repository's password as its passphrase.
pub const SWARM_STATE_FILE: &str = "swarm.backup";
/// The schedule of a swarm's first target, unless its owner names one.
pub const USUAL_SCHEDULE: &str = "@daily";
/// Password of the repositories of local snapshots. They lie beside the volumes, and only a folder's mode guards both.
pub const LOCAL_PASSWORD: &str = "local snapshots of skep have no secret password";
/// Stands between a volume's name and a host's, in the name of the repository of that host's own copy.
const ON_HOST: char = '@';

/// A place of the swarm's backups. [`TargetSlot`] names the resource. The first one's schedule and retention count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTarget {
    pub target: Target,
    pub key: RecoveryKey,
    /// Schedule of the swarm's state, and of the volumes whose labels have none.
    pub schedule: Option<Schedule>,
    /// Retention of the swarm's state, and of the volumes whose labels have none.
    pub retention: Retention,
    /// True if the place had no backups when it was set. In any other, the owner may first want to restore, so the
    /// swarm's own first backup waits for its due time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_empty: bool,
    /// True if the owner has switched the schedule off. A target of release 0.4.0 may lack one by oversight.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_schedule_off: bool,
}

/// Names a repository's content in a sentence.
pub fn subject(name: &str) -> &str {
    match name {
        SWARM_STATE => "the swarm's state",
        IMAGES => "the images",
        volume => volume,
    }
}

/// Names the repository of one host's own copy of a volume, as `cache@web1`.
pub fn name_on_host(volume: &str, hostname: &str) -> String {
    let host = hostname.replace(|it: char| !it.is_ascii_alphanumeric() && !"._-".contains(it), "-");
    format!("{volume}{ON_HOST}{host}")
}

/// Returns the name of the volume whose backups a repository has.
pub fn volume_of(repository: &str) -> &str {
    repository.split_once(ON_HOST).map_or(repository, |(volume, _)| volume)
}

/// Whether the name is that of a volume, or of a host's own copy of one.
pub fn is_backup_name(name: &str) -> bool {
    crate::names::is_volume_name(&name.replacen(ON_HOST, "-", 1))
}
