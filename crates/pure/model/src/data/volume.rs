//! Named volumes that have a *home*: the node that has their data (ADR 0027).
//!
//! Three values describe such a volume. [`Volume`] with its [`VolumeStatus`] is the leader's record. [`VolumeOrder`]
//! tells one host what to do about the volume. [`HostVolumes`] is that host's report of its disk. [`mounts`] finds the
//! mounts of a service whose volumes have a home.

pub mod claims;
pub mod database;
pub mod departure;
pub mod history;
mod host;
mod image_pull;
pub mod mounts;
pub mod occupancy;
mod order;
pub mod replication;
pub mod search;
mod standby;
pub mod twins;
pub mod writers;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::host::{
    Arrival, ArrivalState, ComposeFolder, HostVolumes, LocalVolume, MAX_REPORTED, PlainVolume, ReplacedFiles,
    SetAsideCopy,
};
pub use self::image_pull::ImagePull;
pub use self::order::{Grant, OrderKind, VolumeOrder};
use self::replication::Replication;
pub use self::standby::{Failover, Standby, StandbyCopy, StandbyGrant};
use crate::{Labels, NodeId, Timestamp, VolumeId};

/// Time for which a spent copy is kept, so that a user can notice a mistake.
pub const SPENT_KEPT: Duration = Duration::from_hours(24);

/// Spec of the resource that has the volume's name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// Tells this volume's copies from those of other volumes with the same name.
    pub id: VolumeId,
    /// Labels with which its home creates it: those of the mount that used it first.
    pub labels: Labels,
    /// Node to which a user wants it moved. The leader clears this when the move has ended, well or not.
    pub move_to: Option<NodeId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeStatus {
    pub home: Home,
    /// Highest epoch given out so far. Each home and each attempt to move gets the next.
    pub last_epoch: u64,
    pub moving: Option<Move>,
    /// End of the last move that succeeded.
    pub moved_at: Option<Timestamp>,
    /// The last attempt to move, if it failed.
    pub failure: Option<MoveFailure>,
    /// Copies that are no longer needed, and are removed in time.
    pub spent: Vec<SpentCopy>,
    pub standby: Option<Standby>,
    /// The reason why it has no standby, or none where its tasks could start, although a label asks for one.
    pub lacks_standby: Option<String>,
    /// The last automatic promotion, for a day.
    pub failover: Option<Failover>,
    /// A deploy has imported the data, and no service has mounted it since. If that deploy has failed, the next one
    /// imports again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_provisional: bool,
    #[serde(default, skip_serializing_if = "Replication::is_empty")]
    pub replication: Replication,
    /// The cordoned home from which `kubectl drain` has asked for a move. That move is repeated if it fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evicted_from: Option<NodeId>,
    /// Present if `skep volume copy` has given it its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<CopyOf>,
    /// The last home that went down and has not returned as the home.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_home: Option<LostHome>,
    /// True if it got its data from another volume or from a user's files. A database in it has foreign passwords.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_foreign_data: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostHome {
    pub epoch: u64,
    pub down_since: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyOf {
    pub volume: String,
    /// Time of the copy. `None` if a task was writing to the source then.
    pub whole_at: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Home {
    /// No task has used it yet. The first goes to a host's existing copy, if there is one.
    #[default]
    Unused,
    /// A user gave its data up. The next task starts with an empty volume.
    Forgotten,
    /// Its tasks were running on several nodes when the swarm first recorded it. Every host keeps its own copy.
    EveryHost,
    Node {
        node: NodeId,
        epoch: u64,
        /// Where the node is to take the data from. `None` once it has reported the marker of this epoch.
        origin: Option<Origin>,
    },
}

/// Source of the data of a new home.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// A new volume, or one that appeared on the host since its last report.
    FirstUse,
    /// A new volume. The host sets aside whatever has its name.
    Empty,
    /// The volume that the host has. Tasks may be using it already.
    Existing,
    /// The copy with this key in [`HostVolumes::set_aside`], or the volume whose marker has this key: the host may be
    /// about to set it aside.
    SetAside(String),
}

/// Identity of a copy, which its host stores beside the data. A task starts only on the copy with its home's epoch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Marker {
    pub id: VolumeId,
    pub epoch: u64,
}

/// An attempt to move the volume from its home.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub to: NodeId,
    /// Epoch of the copy that is being made. The move succeeds when its node reports a volume with it.
    pub epoch: u64,
    pub cause: MoveCause,
    pub phase: Phase,
    pub started_at: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveCause {
    /// A user asked for it.
    Request,
    Drain,
    /// The home does not meet the constraints of a service that uses the volume.
    Constraint,
    /// Another volume of the same services is on that node.
    Companion,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The data is copied while its tasks run.
    Copying,
    /// Since this time its tasks are stopped, and the rest is copied.
    Finishing(Timestamp),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveFailure {
    pub at: Timestamp,
    pub reason: String,
    /// Number of attempts in a row that failed.
    pub attempts: u32,
    /// Time of the next attempt. `None` if the volume can stay where it is.
    pub retry_at: Option<Timestamp>,
}

/// A copy that its node removes in time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpentCopy {
    pub node: NodeId,
    /// Its key in [`HostVolumes::set_aside`].
    pub key: String,
    /// End of the time for which it is kept. `None` if it is to be removed now.
    pub kept_until: Option<Timestamp>,
    /// True if no other copy has its data. Then it outlasts its time until a backup has it (ADR 0064).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_only_copy: bool,
}

impl SpentCopy {
    /// The `kept_until` of a copy that is of no use. It goes as soon as the home has the data.
    pub const AT_ONCE: Timestamp = Timestamp::ZERO;

    /// A copy whose data is elsewhere, too.
    pub fn new(node: NodeId, key: String, kept_until: Option<Timestamp>) -> Self {
        Self { node, key, kept_until, is_only_copy: false }
    }

    pub fn for_a_day(node: NodeId, marker: &Marker, now: Timestamp) -> Self {
        Self::new(node, marker.key(), Some(now.plus(SPENT_KEPT)))
    }

    /// Keeps it for a day from `now`, unless it is being removed.
    pub fn keep_a_day_longer(&mut self, now: Timestamp) {
        self.kept_until = self.kept_until.map(|until| until.max(now.plus(SPENT_KEPT)));
    }
}

impl Marker {
    /// The marker of files that a transfer brings. No home has its epoch; they get another as the data.
    pub fn staged(id: VolumeId) -> Self {
        Self { id, epoch: 0 }
    }

    pub fn is_staged(&self) -> bool {
        self.epoch == 0
    }

    /// Key that a copy with this marker has once it is set aside.
    pub fn key(&self) -> String {
        format!("{}-{}", self.id, self.epoch)
    }
}

impl Volume {
    pub fn marker(&self, epoch: u64) -> Marker {
        Marker { id: self.id.clone(), epoch }
    }
}

impl Home {
    pub fn node(&self) -> Option<&NodeId> {
        match self {
            Self::Node { node, .. } => Some(node),
            Self::Unused | Self::Forgotten | Self::EveryHost => None,
        }
    }
}

impl Move {
    pub fn is_finishing(&self) -> bool {
        matches!(self.phase, Phase::Finishing(_))
    }
}

impl VolumeStatus {
    pub fn next_epoch(&mut self) -> u64 {
        self.last_epoch = self.last_epoch.saturating_add(1);
        self.last_epoch
    }

    /// Makes `node` the home, in a new epoch. A standby of the earlier data is set aside, not overwritten.
    pub fn settle(&mut self, node: NodeId, origin: Origin) {
        self.standby = None;
        self.is_provisional = false;
        self.replication.end();
        if let Origin::SetAside(chosen) = &origin {
            self.replication.superseded.retain(|key| key != chosen);
        }
        self.home = Home::Node { node, epoch: self.next_epoch(), origin: Some(origin) };
    }

    /// Takes a copy on `node` as the data, in place of the home's. No other copy is removed by itself afterwards,
    /// because one of them may turn out to be the better one.
    pub fn promote(&mut self, node: NodeId, origin: Origin) {
        self.forget();
        self.settle(node, origin);
    }

    /// Gives the data up. Its hosts set their copies aside, and keep them.
    pub fn forget(&mut self) {
        self.replication.end();
        let replication = std::mem::take(&mut self.replication);
        let (last_epoch, lost_home) = (self.last_epoch, self.lost_home);
        *self = Self { home: Home::Forgotten, last_epoch, lost_home, replication, ..Self::default() };
    }

    /// Returns the time until which a copy was the data. A host that was down sets its copy aside only when it returns.
    pub fn in_use_until(&self, copy: &SetAsideCopy) -> Timestamp {
        let lost = self.lost_home.filter(|lost| copy.marker.as_ref().is_some_and(|marker| marker.epoch == lost.epoch));
        lost.map_or(copy.since, |lost| lost.down_since.min(copy.since))
    }

    /// Returns the home's copy and the standby's, to be kept for a day.
    pub fn data_as_spent(&self, spec: &Volume, now: Timestamp) -> Vec<SpentCopy> {
        let Home::Node { node, epoch, .. } = &self.home else { return Vec::new() };
        let standby = self.standby.iter().map(|standby| (&standby.node, standby.epoch));
        let copies = standby.chain([(node, *epoch)]);
        let folders = copies.map(|(node, epoch)| SpentCopy::for_a_day(node.clone(), &spec.marker(epoch), now));
        folders.chain(self.block_copies_as_spent(now)).collect()
    }

    /// Returns both block copies, to be kept for a day.
    pub fn block_copies_as_spent(&self, now: Timestamp) -> Vec<SpentCopy> {
        let kept_until = Some(now.plus(SPENT_KEPT));
        let sides = self.replication.pair.iter().flat_map(|pair| pair.sides());
        sides.map(|side| SpentCopy::new(side.node.clone(), side.key.clone(), kept_until)).collect()
    }

    /// Whether its tasks are stopped for the last round of a move or a conversion.
    pub fn is_pausing(&self) -> bool {
        self.moving.as_ref().is_some_and(Move::is_finishing) || self.replication.is_finishing_conversion()
    }

    /// Has `node` remove a copy that it has set aside.
    pub fn discard(&mut self, node: NodeId, key: String) {
        self.spent.retain(|copy| copy.node != node || copy.key != key);
        self.spent.push(SpentCopy::new(node, key, None));
    }
}
