//! Descriptions of the backup target, of backups, and of backup and restore runs, as clients show them. Times are in
//! RFC 3339, and a missing time is an empty string.

use serde::{Deserialize, Serialize};

use super::states::{BackupState, DataKind, JobRowState, ProtectionLevel, RunRowState};

/// The place of the swarm's backups, without its credentials and its recovery key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TargetRow {
    /// The target as restic writes it. A volume's repository is the folder with its name below this.
    #[serde(rename = "URL")]
    pub url: String,
    /// It changes with the recovery key, and does not give it away.
    pub key_fingerprint: String,
    /// `folder`, `s3` or `sftp`.
    pub kind: String,
    /// Only for S3.
    pub region: String,
    /// Only for S3: true if requests name the bucket in the host.
    pub virtual_host: bool,
    /// Only for SFTP: the server's public key.
    pub host_key: String,
    /// Schedule of the swarm's state, and of the volumes whose labels have none; empty if there is none.
    pub schedule: String,
    /// Retention of the same, such as `last=10,daily=7`.
    pub keep: String,
    /// The backups of the swarm's own state.
    pub swarm_state: BackupRow,
    /// The backup or upkeep of the swarm's state that is under way.
    pub job: Option<JobRow>,
}

/// The backups of one volume, or of the swarm's state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BackupRow {
    /// `ok`, `none` before the first backup, `no-target`, `unscheduled`, `overdue`, `failed`, or `upkeep-failed`.
    pub state: BackupState,
    /// The state in a sentence, with the reason of a problem.
    pub summary: String,
    /// True if the state needs somebody's attention.
    pub failing: bool,
    /// Empty if it is backed up only on request.
    pub schedule: String,
    pub next_due: String,
    /// True if the last good backup is too old for the schedule.
    pub overdue: bool,
    pub last_good: Option<SnapshotRow>,
    /// The last backup, if it failed.
    pub failure: Option<FailedBackup>,
    /// Time of the last test restore that succeeded.
    pub tried_at: String,
    /// The last test restore or removal of old snapshots, if it failed.
    pub upkeep_failure: Option<FailedBackup>,
    /// The database's complaint about the backup that it was last given in a test.
    pub database_failure: Option<FailedBackup>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FailedBackup {
    pub at: String,
    pub reason: String,
    /// Number of attempts in a row that failed.
    pub attempts: u32,
    /// Time of an attempt before the next due time.
    pub retry_at: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SnapshotRow {
    /// Name of the volume that was backed up, or `_swarm` for the swarm's state.
    pub volume: String,
    /// restic's id. Tables show its first eight characters.
    #[serde(rename = "ID")]
    pub id: String,
    /// Time of the data. The volumes of one backup have the same.
    pub moment: String,
    /// Hostname of the node that made it.
    pub host: String,
    /// `paused`, `live` or `hook`; empty if skep did not make it.
    pub consistency: String,
    pub stack: String,
    /// The stack's last good revision at that time; 0 if it had none.
    pub revision: u64,
    /// Other volumes of the same tasks, which a restore in place takes along.
    pub companions: Vec<String>,
    /// Name of the swarm that made it.
    pub swarm: String,
    /// In a listing, the reason why a restore takes it only by its id, such as `another swarm's`.
    pub remark: String,
    pub files: u64,
    pub bytes: u64,
}

/// A backup, restore or upkeep of some volumes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RunRow {
    #[serde(rename = "ID")]
    pub id: String,
    /// `backup`, `restore` or `upkeep`.
    pub kind: String,
    /// `waiting` or `running`; after its end `done`, `failed` if any volume failed, or `cancelled`.
    pub state: RunRowState,
    /// False if the leader began it by a schedule.
    pub requested: bool,
    /// True if it uses the second target.
    pub second: bool,
    pub created_at: String,
    /// Empty until it has ended. The leader removes a run some time after that.
    pub ended_at: String,
    /// The job of each volume, ordered by name.
    pub jobs: Vec<JobRow>,
}

/// A volume's part in a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JobRow {
    #[serde(rename = "RunID")]
    pub run_id: String,
    /// `backup`, `restore` or `upkeep`.
    pub kind: String,
    pub volume: String,
    /// Hostname of the node that does it, while it is under way.
    pub node: String,
    /// `waiting`, `preparing` while a backup uploads ahead of the pause, `frozen`, `working`, `done` or `failed`.
    pub state: JobRowState,
    pub files: u64,
    pub done_bytes: u64,
    /// An estimate; null if there is none.
    pub total_bytes: Option<u64>,
    /// The state and the numbers in words; after the end, the result or the reason of the failure.
    pub progress: String,
    /// The reason of the failure.
    pub error: String,
    /// The snapshot that was saved, or that is restored.
    pub snapshot: Option<SnapshotRow>,
    /// Growth of the repository by a backup.
    pub added_bytes: Option<u64>,
    /// Time for which a backup froze the writers.
    pub pause_seconds: Option<f64>,
}

/// The protection of all data in the swarm.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BackupStatus {
    /// True while the swarm is a restored copy that has not been told that it is production.
    pub rehearsal: bool,
    /// Unprotected data comes first.
    pub data: Vec<DataRow>,
    /// Sentences about the whole swarm.
    pub notes: Vec<String>,
    /// The stacks whose backups are checked, or have been.
    pub checks: Vec<BackupCheckRow>,
}

/// The checks that start a stack from its backup on a sealed copy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BackupCheckRow {
    pub stack: String,
    /// Empty if checks run only on request.
    pub schedule: String,
    /// The time of the last check that succeeded, in RFC 3339; empty if none has.
    pub passed_at: String,
    pub took_seconds: u64,
    /// What the check that is under way is doing; empty if there is none.
    pub progress: String,
    /// Set if the last check has failed.
    pub failure: Option<super::FailureReport>,
    /// Sentences that say all of the above.
    pub summary: String,
    /// Sentences about the ways in which the last check's copy differed from production.
    pub notes: Vec<String>,
    /// The last lines that the last check's command has printed. Only the route of a single stack fills them in.
    pub output: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DataRow {
    pub name: String,
    /// `volume`, `folder`, `claim`, `state` or `image`.
    pub kind: DataKind,
    pub stack: String,
    /// Hostnames of the nodes that have it.
    pub node: String,
    /// `unprotected`, `failing`, `pending` before its first backup or the result of a test, `off` or `protected`.
    pub protection: ProtectionLevel,
    pub schedule: String,
    /// Time of the data in its last good backup.
    pub last_backup: String,
    /// The same in the second target.
    pub second_backup: String,
    /// Time of its last test restore.
    pub tried_at: String,
    /// The result of that test: `restored`, `database started`, `dump loaded` or `stack started`.
    pub proved: String,
    /// The loss if all hosts were lost now, such as `everything` or `the last 3 hours`.
    pub would_lose: String,
    /// The reason, and what to do.
    pub note: String,
}

/// The progress of a swarm that was restored from a backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RecoveryRow {
    pub rehearsal: bool,
    /// True while images or data are on their way.
    pub fetching: bool,
    pub jobs: Vec<JobRow>,
    /// A sentence for each thing that has not come back.
    pub missing: Vec<String>,
    /// A sentence for each service that is still starting.
    pub starting: Vec<String>,
    /// A sentence for each service that will not start by itself.
    pub stuck: Vec<String>,
}

/// An entry of a folder in a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SnapshotFile {
    /// The path from the volume's root.
    pub path: String,
    /// `file`, `folder`, `link` or `special`.
    pub kind: String,
    pub bytes: u64,
    pub modified: String,
}
