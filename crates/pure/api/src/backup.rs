//! JSON bodies of the requests that set the backup target and start backups and restores. The types of most responses
//! are in [`skep_model::monitoring::overview`].

use serde::{Deserialize, Serialize};
use skep_model::monitoring::overview::SnapshotRow;

/// The credentials and options of a target. Each kind of target refuses the members of the others.
///
/// It has no `Debug`, which would show keys.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct TargetAccess {
    /// For S3.
    pub access_key: String,
    /// For S3.
    pub secret_key: String,
    /// For S3. The default is `us-east-1`.
    pub region: String,
    /// For S3: true to name the bucket in the host of requests. The default is to name it in their path.
    pub virtual_host: Option<bool>,
    /// For SFTP: the text of a private key without a passphrase.
    #[serde(rename = "SSHKey")]
    pub ssh_key: String,
    /// For SFTP: the server's public key, as `ssh-ed25519 AAAA…`.
    pub host_key: String,
}

/// With the URL of the present target, every member that is empty keeps its value.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct SetTargetRequest {
    /// `/FOLDER`, `s3:https://HOST[:PORT]/BUCKET[/PREFIX]` or `sftp://USER@HOST[:PORT]/PATH`.
    #[serde(rename = "URL")]
    pub url: String,
    pub access: TargetAccess,
    /// Sets the second target, which gets backups of its own by the same policy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub second: bool,
    /// Schedule of the swarm's state, and of the volumes whose labels have none. `off` removes it.
    pub schedule: String,
    /// Retention of the same. The default is `last=10,daily=7,weekly=4,monthly=6`.
    pub keep: String,
    /// The key of a target that has backups already.
    pub recovery_key: String,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TargetSet {
    /// The new recovery key, which no request returns again. It is empty if the key was given or is unchanged.
    pub recovery_key: String,
    /// Sentences for the user, on the key and on the schedule.
    pub warnings: Vec<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct KeyChange {
    /// The new recovery key. If it is empty, the swarm makes one.
    pub recovery_key: String,
}

/// Exactly one of its members chooses the volumes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct BackupRequest {
    /// Names of volumes, or `_swarm` alone for the swarm's state.
    pub volumes: Vec<String>,
    /// The volumes of this stack that have a home.
    pub stack: String,
    /// All volumes that have a home; for an operator, those of the role's stacks.
    pub all: bool,
    /// Dumps count even if they have shrunk to less than half.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_smaller: bool,
}

/// Exactly one of `Volume`, `Stack` and `All` chooses the volumes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct RestoreRequest {
    pub volume: String,
    pub stack: String,
    /// All volumes in the target.
    pub all: bool,
    /// The beginning of a snapshot's id. With `Stack` or `All` it chooses the moment. The default is the newest.
    pub snapshot: String,
    /// A new name for `Volume`, whose present data is then left alone.
    #[serde(rename = "As")]
    pub new_name: String,
    /// The node that gets the data. The default is the home if it is up, or else a node that can run the services.
    pub node: String,
    /// Reads the second target.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub second: bool,
    /// The beginning of the name of the swarm whose snapshots count. The default is this swarm.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub from_swarm: String,
    /// Restores only this file or folder of `Volume`, while its tasks run.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// The command that loads a dump of `Volume`. The default is the label `skep.backup.hook.load`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub load: String,
    /// Checks the request and describes its effect, but changes nothing.
    pub dry_run: bool,
    /// The `Plan` of a dry run. The request is refused if it would now restore other snapshots than that one described.
    pub plan: String,
}

/// The answer to a request for a backup or a restore.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RunStarted {
    /// Id for `GET /skep/backup-runs/{id}`; empty after a dry run.
    #[serde(rename = "RunID")]
    pub run_id: String,
    /// Id of the same backup to the second target, if the swarm has one.
    #[serde(rename = "SecondRunID")]
    pub second_run_id: String,
    /// Sentences on the volumes that are left out, and on the data that a restore replaces.
    pub consequences: Vec<String>,
    /// Identifies the snapshots that a restore has chosen.
    pub plan: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SnapshotList {
    /// Ordered by volume, and then oldest first.
    pub snapshots: Vec<SnapshotRow>,
    /// A sentence for each repository that could not be read.
    pub problems: Vec<String>,
}

/// A request to restore the swarm's state from a backup target.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct RestoreSwarmRequest {
    /// The target, in the form that sets one.
    #[serde(rename = "URL")]
    pub url: String,
    pub access: TargetAccess,
    pub recovery_key: String,
    /// The beginning of the id of a snapshot of `_swarm`. The default is the newest.
    pub snapshot: String,
    /// The same as in `docker swarm init`.
    pub listen_addr: String,
    /// The same as in `docker swarm init`.
    pub advertise_addr: String,
    /// The same as in `docker swarm init`.
    pub data_path_addr: String,
    /// Replaces a swarm whose only manager is this host.
    pub force: bool,
    /// The beginning of a swarm's name, if several back up to the target.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub from_swarm: String,
    /// The original swarm is off. Without this the restored one is a rehearsal.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub production: bool,
    /// Lets an older snapshot bring back the keys that were removed or replaced after it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub old_keys: bool,
}

/// The answer to a request for a recovery.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RecoveryPlan {
    /// Sentences on what comes back, and on what the target lacks.
    pub plan: Vec<String>,
}

/// A change of one volume's policy. A member that is empty keeps its value.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct PolicyRequest {
    /// A schedule, `off`, or `default` for the target's.
    pub schedule: String,
    /// Counts such as `daily=7`, or `default` for the target's.
    pub keep: String,
    /// The time between the updates of a standby, or `off`.
    pub standby: String,
}
