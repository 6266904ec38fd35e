//! An *order* is a message from the leader. It tells one host what to do with its copy of a replicated volume.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use super::PairPhase;
use crate::containers::secret::SecretBytes;
use crate::data::volume::ImagePull;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicationOrder {
    /// A copy that has followed a later epoch ignores this order.
    pub epoch: u64,
    /// The copy that the host keeps. It sets any other aside.
    pub copy: Option<Box<CopyOrder>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CopyOrder {
    pub key: String,
    pub role: CopyRole,
    pub phase: PairPhase,
    /// Without it the copy must be disconnected.
    pub link: Option<LinkOrder>,
    /// Size of the device.
    pub bytes: u64,
    /// Room to allocate, so that the device can grow.
    pub wanted_bytes: u64,
    /// True while no container may write, because a label asks for both copies.
    pub bars_writes: bool,
    /// Images of the volume's services. The second host pulls them beforehand, so that a takeover needs no registry.
    pub images: Vec<ImagePull>,
}

/// In a conversion, the order's grant names the host itself. It has the conversion's epoch, and orders the last round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyRole {
    Home,
    Second,
    /// The volume is still a folder, whose files the host copies onto this new device.
    Filling,
    /// The host is the home, and also copies the files to a folder, which it sets aside under the grant's epoch.
    Emptying,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkOrder {
    pub epoch: u64,
    pub own: Ipv4Addr,
    pub peer: Ipv4Addr,
    pub port: u16,
    pub secret: SecretBytes,
}

impl ReplicationOrder {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
