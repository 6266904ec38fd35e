//! The message in which the leader tells one host what to do with one volume, such as to keep it or to fetch it from
//! another node. The leader sends these messages together with the host's tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::image_pull::ImagePull;
use super::replication::ReplicationOrder;
use super::{Marker, Origin, StandbyGrant};

use crate::{Labels, NodeId, ServiceId, VolumeId};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct VolumeOrder {
    pub id: VolumeId,
    #[serde(rename = "duty")]
    pub kind: OrderKind,
    /// Keys of copies that are set aside, and are to be removed.
    pub discard: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "ReplicationOrder::is_empty")]
    pub replication: ReplicationOrder,
}

/// The thing that a [`VolumeOrder`] tells the host to do with the volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Duty")]
pub enum OrderKind {
    /// The host is the volume's home.
    Keep {
        epoch: u64,
        /// Present until the host has reported the marker. Without it the host never creates or marks the volume.
        origin: Option<Origin>,
        /// Labels of the volume, if the host creates it.
        labels: Labels,
        grant: Option<Grant>,
        /// Absent while the volume moves.
        standby: Option<StandbyGrant>,
    },
    /// The host is the target of a move. After the last round it makes the copy a volume with this epoch.
    Fetch {
        from: NodeId,
        epoch: u64,
        /// True if the tasks are being stopped, and the last round is due.
        is_last: bool,
        /// Images of the volume's services. They are pulled beforehand, so that they do not lengthen the pause.
        images: Vec<ImagePull>,
    },
    /// The host keeps the volume's standby, whose marker has this epoch. Any other order sets a standby aside.
    Standby {
        /// The home. `None` while no round is to be made, because the volume moves or its group is not on one node.
        from: Option<NodeId>,
        epoch: u64,
        /// Names of the volumes that are copied at one moment, with this one.
        group: BTreeSet<String>,
        every: Duration,
        /// Labels of the volume.
        labels: Labels,
        /// Images of the volume's services. They are pulled beforehand, so that a promotion needs no registry.
        images: Vec<ImagePull>,
        /// The limit of [`OrderKind::Release`], for a volume of this name that the host has beside the standby.
        up_to: u64,
    },
    /// The host's copy is not the volume's data, and is set aside. A copy with an epoch above `up_to` stays, because
    /// the leader's record is older than that copy.
    Release { up_to: u64 },
}

/// Permission for one node to read the volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub node: NodeId,
    /// Epoch of the move.
    pub epoch: u64,
    /// Services whose tasks the leader stops for the last round. Any other container that writes fails the move.
    pub services: BTreeSet<ServiceId>,
    /// Present in the last round: the time that those tasks may take to stop. Meanwhile no container may begin to write
    /// to the volume.
    pub stop_within: Option<Duration>,
}

impl VolumeOrder {
    pub fn new(id: VolumeId, kind: OrderKind) -> Self {
        Self { id, kind, discard: BTreeSet::new(), replication: ReplicationOrder::default() }
    }

    pub fn marker(&self, epoch: u64) -> Marker {
        Marker { id: self.id.clone(), epoch }
    }

    /// The grant of a home whose volume is being moved.
    pub fn grant(&self) -> Option<&Grant> {
        match &self.kind {
            OrderKind::Keep { grant, .. } => grant.as_ref(),
            OrderKind::Fetch { .. } | OrderKind::Standby { .. } | OrderKind::Release { .. } => None,
        }
    }

    /// The grant of a home whose volume has a standby.
    pub fn standby_grant(&self) -> Option<&StandbyGrant> {
        match &self.kind {
            OrderKind::Keep { standby, .. } => standby.as_ref(),
            OrderKind::Fetch { .. } | OrderKind::Standby { .. } | OrderKind::Release { .. } => None,
        }
    }

    /// Whether no container may begin to write: the last round of a move or a conversion is being read, the converted
    /// copy is not in place yet, or the volume waits for its second copy.
    pub fn is_sealed(&self) -> bool {
        let is_swapped = matches!(self.kind, OrderKind::Keep { origin: Some(Origin::SetAside(_)), .. });
        self.grant().is_some_and(|grant| grant.stop_within.is_some())
            || (is_swapped && !self.replication.is_empty())
            || self.replication.copy.as_ref().is_some_and(|copy| copy.bars_writes)
    }
}
