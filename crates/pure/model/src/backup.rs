//! Backups of volumes and of the swarm's state (ADR 0029, 0030).
//!
//! [`BackupTarget`] says where they go, and a [`Policy`] when and how. A [`BackupRun`] is one backup, restore or
//! upkeep, which hosts carry out by their [`RunOrder`]s and report as [`JobState`]s. [`BackupHistory`] has the results.

mod commands;
mod history;
mod key;
mod order;
pub mod policy;
mod retention;
mod run;
mod target;

use serde::{Deserialize, Serialize};

pub use self::commands::{BackupCommand, BackupCommands};
pub use self::history::{BackupFailure, BackupHistory, Trial};
pub use self::key::{Credential, RecoveryKey};
pub use self::order::{JobOrder, RunOrder};
pub use self::policy::{Method, Policy};
pub use self::retention::Retention;
pub use self::run::{BackupRun, Job, MAX_VOLUMES_PER_RUN, Part, Restoration, RunStatus, Stage, Work};
pub use self::target::{S3Target, SftpTarget, Target, check_word};
pub use crate::job_state::{JobProgress, JobResult, JobState};
use crate::schedule::Schedule;
pub use crate::snapshot::{Consistency, Details, Snapshot};

/// Name of the repository and of the history of the swarm's own state. No volume's name begins with `_`.
pub const SWARM_STATE: &str = "_swarm";
/// Name of the file in a snapshot of [`SWARM_STATE`]. It is sealed with the repository's password as its passphrase.
pub const SWARM_STATE_FILE: &str = "swarm.backup";

/// The place of the swarm's backups. A swarm has at most one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTarget {
    pub target: Target,
    pub key: RecoveryKey,
    /// Schedule of the swarm's state, and of the volumes whose labels have none.
    pub schedule: Option<Schedule>,
    /// Retention of the swarm's state, and of the volumes whose labels have none.
    pub retention: Retention,
}
