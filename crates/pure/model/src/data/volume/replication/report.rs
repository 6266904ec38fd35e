//! A host's report of its copies of replicated volumes, and of whether it can run DRBD at all.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::{Timestamp, VolumeId};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrbdSupport {
    /// The host has the module and the programs. `address` is its address in the swarm, on one of its own interfaces.
    Ready { address: Ipv4Addr },
    /// The rest of a sentence that begins with the host's name, with the way out.
    Lacking(String),
}

/// The report of one copy. The host reads the kernel's state after it has written the note, so that state is no older
/// than the epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockCopy {
    pub note: CopyNote,
    /// `None` if the kernel does not have it, as after a boot.
    pub device: Option<DrbdDevice>,
    /// Space that its file system cannot give to files any more, while it is mounted.
    pub used_bytes: Option<u64>,
    /// Name of a container that has it mounted and is no task, so that it cannot move.
    pub plain_container: Option<String>,
    /// The reason why the last step failed.
    pub problem: Option<String>,
}

/// The facts that a host stores beside a copy's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyNote {
    /// Name of the volume.
    pub name: String,
    pub id: VolumeId,
    /// Epoch of the last order that it has followed.
    pub epoch: u64,
    /// True if that order was for the home.
    pub was_home: bool,
    /// The value of `epoch` when the data was last given to the kernel.
    pub attached_in: u64,
    /// Epoch of the last link for which it has tried to connect.
    pub connected_in: u64,
    pub content: CopyContent,
    /// Length of the file with the data.
    pub bytes: u64,
    /// Room that is allocated for that file.
    pub reserved_bytes: u64,
    /// Size that this host has last given to the file system.
    pub formatted_bytes: u64,
    pub set_aside_at: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyContent {
    /// It has nothing worth keeping.
    Nothing,
    /// A conversion has made a file system, and has not copied all files yet.
    Unfinished,
    /// It has the volume's data, unless DRBD calls it behind.
    Data,
}

/// The kernel's state of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrbdDevice {
    pub is_primary: bool,
    /// True while all reads and writes wait, because the link has broken.
    pub is_frozen: bool,
    pub disk: DiskState,
    pub link: PeerLink,
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskState {
    /// DRBD's `Diskless` and `Failed`, and any state that is not listed here.
    Failed,
    /// DRBD's `Inconsistent` and `Outdated`: the copy is new, or has begun to catch up.
    Behind,
    /// The copy is whole, and has not met its peer since it was attached.
    Consistent,
    UpToDate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerLink {
    /// DRBD's `StandAlone`: it will not connect by itself.
    Off,
    Connecting,
    /// `behind_bytes` have yet to be copied from one side to the other.
    Up {
        peer_disk: DiskState,
        is_peer_primary: bool,
        behind_bytes: u64,
    },
}

impl DiskState {
    /// Whether the copy is a state that the volume once had.
    pub fn is_whole(self) -> bool {
        matches!(self, Self::Consistent | Self::UpToDate)
    }
}

impl DrbdDevice {
    /// Returns `None` unless the copies are connected.
    pub fn peer_disk(&self) -> Option<DiskState> {
        match self.link {
            PeerLink::Up { peer_disk, .. } => Some(peer_disk),
            PeerLink::Off | PeerLink::Connecting => None,
        }
    }

    pub fn is_in_sync(&self) -> bool {
        self.disk == DiskState::UpToDate && self.peer_disk() == Some(DiskState::UpToDate)
    }

    /// Whether it completes writes, on its own disk.
    pub fn is_writable(&self) -> bool {
        self.is_primary && !self.is_frozen && self.disk == DiskState::UpToDate
    }
}
