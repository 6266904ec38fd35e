//! The types for a volume's warm standby: a copy on a second host that is updated periodically. The copy always shows
//! the volume as it was at one moment (ADR 0031).

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Marker;
use crate::{NodeId, Timestamp};

/// The leader's record of a standby. The volumes of a group have theirs on one node, and are copied at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standby {
    pub node: NodeId,
    /// Epoch in the copy's marker.
    pub epoch: u64,
    /// Names of the group's volumes, with this one.
    pub group: BTreeSet<String>,
    /// Time between rounds.
    pub every: Duration,
    pub max_pause: Duration,
    /// Time at which the node was chosen.
    pub since: Timestamp,
}

/// Permission for the standby's node to read the volume, and to have its writers frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyGrant {
    pub node: NodeId,
    /// Epoch of the standby.
    pub epoch: u64,
    pub max_pause: Duration,
}

/// A host's report of its standby of a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyCopy {
    pub marker: Marker,
    /// A time, by this host's clock, at or before the instant that the copy shows. `None` until a round is whole.
    pub moment: Option<Timestamp>,
    pub bytes: Option<u64>,
    /// Bytes that the first round has copied so far. Later rounds report no progress.
    pub done_bytes: Option<u64>,
    /// Time for which the last round froze the writers.
    pub pause: Option<Duration>,
    /// The reason why the last round failed.
    pub problem: Option<String>,
}

/// A promotion that the leader made by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    pub at: Timestamp,
    /// The old home, which has the writes after `moment`.
    pub from: NodeId,
    pub moment: Timestamp,
}

impl Standby {
    /// Age from which the copy counts as stale: three rounds, and a minute for a slow one.
    pub fn stale_after(&self) -> Duration {
        self.every.saturating_mul(3).saturating_add(Duration::from_mins(1))
    }
}
