//! The types for a replicated volume: a block device with two copies on two hosts, which the kernel's DRBD keeps equal
//! (ADR 0054).
//!
//! [`Replication`] is the leader's record of the volume. [`ReplicationOrder`] tells one host what to do with its copy,
//! and [`BlockCopy`] is that host's report. [`labels`] reads the labels by which a user asks for replication.

pub mod labels;
mod order;
mod report;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

pub use self::labels::CopiesRequest;
pub use self::order::{CopyOrder, CopyRole, LinkOrder, ReplicationOrder};
pub use self::report::{BlockCopy, CopyContent, CopyNote, DiskState, DrbdDevice, DrbdSupport, PeerLink};
use crate::containers::secret::SecretBytes;
use crate::{NodeId, Timestamp};

/// TCP ports between the copies. Each volume takes one, on both of its hosts.
pub const PORTS: RangeInclusive<u16> = 7800..=7927;
/// Limit of [`Replication::superseded`]. The oldest keys go first.
const MOST_SUPERSEDED: usize = 32;

/// The leader's record. It is empty for a volume that was never replicated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Replication {
    /// The last labels that asked for two copies. They count until a label asks for one.
    #[serde(rename = "wish")]
    pub requested: Option<CopiesRequest>,
    /// Epoch of the present orders. Each phase has a new one, and only reports with it count as answers.
    pub epoch: u64,
    /// Present while the data is on a block device, and not in a folder.
    pub pair: Option<Box<Pair>>,
    pub conversion: Option<Conversion>,
    /// The last conversion, if it failed.
    pub failure: Option<ConversionFailure>,
    /// The reason why the volume is not as its labels ask, or would not outlive its home, with the way out.
    pub problem: Option<String>,
    /// Keys of copies that are only an older state of another: second copies, and the form before a conversion. An undo
    /// passes them over.
    pub superseded: Vec<String>,
}

/// The two copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pair {
    /// The copy on the volume's home. Only this one is ever mounted.
    pub home: PairSide,
    pub second: Option<PairSide>,
    pub phase: PairPhase,
    /// Start of the phase.
    pub since: Timestamp,
    /// Present in the phases in which the copies are connected.
    pub link: Option<PairLink>,
    /// A copy that was attached in this epoch or later may have missed writes that its peer has.
    pub trusted_before: u64,
    /// Size of the device.
    pub bytes: u64,
    /// Room that each host allocates. The device grows once they have.
    pub wanted_bytes: u64,
    /// Number of attempts in a row to connect and catch up that failed while both nodes were up.
    pub failed_joins: u32,
    /// Earlier second copies. They are deleted when the present one is in sync.
    pub replaced: Vec<PairSide>,
    pub takeover: Option<Takeover>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairSide {
    pub node: NodeId,
    /// The copy's key in its host's report. It keeps that key when it is set aside.
    pub key: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PairPhase {
    /// The home has the only valid copy, and is disconnected. Only now may it thaw its writes or force a promotion.
    Alone,
    /// The copies connect, and the second gets what it lacks. It cannot take over yet.
    CatchingUp,
    /// Every synced write is on both hosts. If the link breaks, the kernel freezes the home's writes.
    InSync,
    /// Both copies grow. DRBD may copy blocks for that, so the second cannot take over.
    Growing,
    /// The copies are in sync, and the home unmounts its own for a move to the second.
    HandingOver,
    /// Something has failed. Both hosts disconnect and then report their disks, so that the leader can choose one.
    Separating { was_in_sync: bool },
    /// Neither copy is known to have all writes. They connect unmounted, and DRBD finds the newer.
    Comparing,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairLink {
    /// Epoch in which it was ordered. A host connects once for each link.
    pub epoch: u64,
    pub addresses: BTreeMap<NodeId, Ipv4Addr>,
    pub port: u16,
    /// Hex digits with which the peers authenticate each other. Each link has its own.
    pub secret: SecretBytes,
}

/// The last time that the second copy took the place of a home that had failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    pub at: Timestamp,
    pub from: NodeId,
}

/// The home copies the files from a folder to a block device, or back if the volume has a [`Pair`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conversion {
    /// Epoch in the key of the new copy.
    pub epoch: u64,
    /// Size of the device.
    pub bytes: u64,
    /// Since this time the tasks are stopped, and the rest is copied.
    pub finishing_since: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConversionFailure {
    pub at: Timestamp,
    pub reason: String,
    /// Number of attempts in a row that failed.
    pub attempts: u32,
}

impl Replication {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Gives the block copies up, since other data takes the volume's place. Their hosts set them aside.
    pub fn end(&mut self) {
        if let Some(pair) = self.pair.take() {
            self.supersede(pair.replaced.into_iter().chain(pair.second).map(|side| side.key));
        }
        let superseded = std::mem::take(&mut self.superseded);
        *self = Self { requested: self.requested, epoch: self.epoch, superseded, ..Self::default() };
    }

    pub fn supersede(&mut self, keys: impl IntoIterator<Item = String>) {
        self.superseded.extend(keys);
        self.superseded.drain(..self.superseded.len().saturating_sub(MOST_SUPERSEDED));
    }

    pub fn is_finishing_conversion(&self) -> bool {
        self.conversion.as_ref().is_some_and(|conversion| conversion.finishing_since.is_some())
    }

    /// Whether a label forbids writes to a single copy, and the second is not in sync.
    pub fn awaits_second_copy(&self) -> bool {
        self.requested.is_some_and(|requested| requested.needs_both)
            && !self.pair.as_ref().is_some_and(|pair| pair.phase.has_both())
    }
}

impl Pair {
    pub fn alone(home: PairSide, bytes: u64, now: Timestamp) -> Self {
        Self {
            home,
            second: None,
            phase: PairPhase::Alone,
            since: now,
            link: None,
            trusted_before: 0,
            bytes,
            wanted_bytes: bytes,
            failed_joins: 0,
            replaced: Vec::new(),
            takeover: None,
        }
    }

    /// The home's copy, and then the second.
    pub fn sides(&self) -> impl Iterator<Item = &PairSide> {
        [&self.home].into_iter().chain(&self.second)
    }

    pub fn second_node(&self) -> Option<&NodeId> {
        self.second.as_ref().map(|second| &second.node)
    }
}

impl PairPhase {
    /// Whether the home may not write without the second copy.
    pub fn has_both(self) -> bool {
        match self {
            Self::InSync | Self::Growing | Self::HandingOver => true,
            Self::Separating { was_in_sync } => was_in_sync,
            Self::Alone | Self::CatchingUp | Self::Comparing => false,
        }
    }

    /// Whether the leader has yet to find the copy that goes on.
    pub fn is_undecided(self) -> bool {
        matches!(self, Self::Separating { .. } | Self::Comparing)
    }
}
