//! The API types that describe volumes and the nodes that hold them, for `GET /skep/volumes`, the dashboard and
//! `skep top`. Times are in RFC 3339, and a missing time is an empty string.

use serde::{Deserialize, Serialize};

use super::backups::{BackupRow, JobRow};
use super::states::{BlockCopyState, CopyState, EarlierStateKind, ReplicationState, VolumeState};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeRow {
    pub name: String,
    pub stack: String,
    /// `ready`, `moving`, `preparing`, `unused`, `forgotten`, `every-host`, `ambiguous`, `unreachable`, `missing`,
    /// `lost`, `failed` or `removed`.
    pub state: VolumeState,
    /// The state in a sentence, with what to do about it.
    pub summary: String,
    /// True if the state needs somebody's attention.
    pub failing: bool,
    /// Hostname of the node that has the data; empty if there is none.
    pub home: String,
    #[serde(rename = "HomeID")]
    pub home_id: String,
    /// Size at the home's last measurement.
    pub bytes: Option<u64>,
    pub users: Vec<VolumeUser>,
    /// Tasks that wait for the data, such as `db.1`.
    pub waiting: Vec<String>,
    /// The reason why the first of these tasks waits.
    pub obstacle: String,
    /// Copies other than the home's.
    pub copies: Vec<CopyRow>,
    /// The states to which it can return, the newest first. Of its snapshots, only each target's last is here.
    pub earlier_states: Vec<StateRow>,
    /// Its names before a rename, under which the target has its earlier snapshots.
    pub former_names: Vec<String>,
    /// The move that is requested or under way.
    pub moving: Option<MoveRow>,
    /// End of the last move that succeeded.
    pub moved_at: String,
    /// The last attempt to move, if it failed.
    pub failure: Option<FailedMove>,
    /// Null if the volume has no schedule and was never backed up.
    pub backup: Option<BackupRow>,
    /// The same for the second target.
    pub second_backup: Option<BackupRow>,
    /// Its part in the backup, restore or upkeep that is under way, or else in the next that waits.
    pub job: Option<JobRow>,
    /// Null if no label asks for a standby.
    pub standby: Option<StandbyRow>,
    /// The last automatic promotion, for a day.
    pub failover: Option<FailoverRow>,
    /// Null unless it has two copies, or a label asks for them.
    pub replication: Option<ReplicationRow>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ReplicationRow {
    /// `pending`, `converting`, `alone`, `catching-up`, `in-sync`, `growing`, `deciding`, `waiting`, or `unknown` while
    /// the managers have no present report on the copies.
    pub state: ReplicationState,
    /// The state in sentences, with the reason of a problem and what to do about it.
    pub summary: String,
    /// True if the state needs somebody's attention.
    pub failing: bool,
    /// Number of copies that a host which is up knows to have every write.
    pub valid_copies: u32,
    /// Size of the device.
    pub bytes: Option<u64>,
    pub used_bytes: Option<u64>,
    /// A sentence if the device is nearly full; otherwise empty.
    pub filling: String,
    /// The home's copy, and then the second.
    pub copies: Vec<BlockCopyRow>,
    /// The last time that the second copy took over, for a day.
    pub takeover: Option<TakeoverRow>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BlockCopyRow {
    pub node: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub key: String,
    /// `home` or `second`.
    pub role: String,
    /// `up-to-date`, `frozen`, `converting`, `catching-up`, `behind`, `unconfirmed`, `failed`, `absent` or
    /// `unreachable`.
    pub state: BlockCopyState,
    /// Percentage that is copied, while it converts or catches up.
    pub percent: Option<u8>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TakeoverRow {
    pub at: String,
    /// Hostname of the old home.
    pub from: String,
    /// The event in a sentence.
    pub summary: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StandbyRow {
    /// `ready`, `copying` until the first round is whole, `stale`, `failing`, `unreachable`, or `absent` if no node
    /// can keep it.
    pub state: String,
    /// The state in a sentence, with the reason of a problem.
    pub summary: String,
    /// True if the state needs somebody's attention.
    pub failing: bool,
    /// True if it is whole and its node is up, so that it can be promoted when the home is lost.
    pub usable: bool,
    /// Hostname of the node that keeps it; empty if it is absent.
    pub node: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Time of the data in the copy; empty until the first round is whole.
    pub moment: String,
    /// Time between rounds.
    pub every_seconds: u64,
    pub bytes: Option<u64>,
    /// Bytes that the first round has copied so far.
    pub done_bytes: Option<u64>,
    /// Time for which the last round froze the writers.
    pub pause_seconds: Option<f64>,
    /// Names of the volumes that are copied and promoted together, with this one.
    pub group: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FailoverRow {
    pub at: String,
    /// Hostname of the old home, which has the writes after `Moment`.
    pub from: String,
    /// Time of the data in the standby that was promoted.
    pub moment: String,
    /// The event in sentences, with what it lost.
    pub summary: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeUser {
    /// The service's name, with the slot if the service has several: `db`, `etcd.2`.
    pub name: String,
    #[serde(rename = "ServiceID")]
    pub service_id: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CopyRow {
    pub node: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Key of a copy that is set aside. It is empty for a volume that `docker volume ls` lists on its host.
    pub key: String,
    /// `volume`, `empty volume`, `set aside`, `being removed` or `not removed: REASON`.
    pub state: CopyState,
    pub bytes: Option<u64>,
    pub set_aside_at: String,
    /// Time at which its host removes it; empty if it is kept.
    pub remove_at: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StateRow {
    /// The name that `skep volume undo` takes.
    #[serde(rename = "ID")]
    pub id: String,
    /// `copy`, `standby` or `snapshot`.
    pub kind: EarlierStateKind,
    /// It has no later write.
    pub moment: String,
    /// A node's hostname, or the name of a target.
    pub place: String,
    /// Null if it was not measured.
    pub bytes: Option<u64>,
}

impl CopyRow {
    /// Whether `skep volume undo` can bring it back.
    pub fn is_set_aside(&self) -> bool {
        self.state == CopyState::SetAside
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MoveRow {
    /// Hostname of the target.
    pub to: String,
    /// `request`, `drain`, `constraint`, or `companion` if it follows another volume of the same services.
    pub cause: String,
    /// `requested`, `copying` while its tasks run, `caught-up`, or `finishing` while they are stopped.
    pub phase: String,
    pub started_at: String,
    /// Number of the round of copying, from 1. It is zero while no round is reported.
    pub round: u32,
    pub done_bytes: u64,
    pub total_bytes: u64,
    /// Estimated time of the last round, for which the tasks are stopped.
    pub expected_pause_seconds: Option<f64>,
    /// The phase and these numbers in words.
    pub progress: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FailedMove {
    pub at: String,
    pub reason: String,
    /// Number of attempts in a row that failed.
    pub attempts: u32,
    /// Time of the next attempt; empty if the volume can stay where it is.
    pub retry_at: String,
}

/// The effect that draining a node would have on its volumes now.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DrainPreview {
    pub volumes: Vec<DrainedVolume>,
    /// Sentences about the drain as a whole.
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DrainedVolume {
    pub name: String,
    pub bytes: Option<u64>,
    /// Hostname of the node that it would move to; empty if it stays.
    pub to: String,
    /// `moves to NODE`, or `stays: REASON`.
    pub outcome: String,
}
