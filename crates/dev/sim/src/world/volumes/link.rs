//! The simulated connection over which a host copies a volume from the node that has the data (modelled on
//! `skep-node`'s `volumes/link.rs`). Volume moves and updates of standby copies both use it.

use std::time::Duration;

use skep_agent::volumes::round::Failure;
use skep_model::data::volume::OrderKind;

use super::Folder;
use crate::HostId;
use crate::world::World;

/// Period at which a call that waits looks whether it can go on.
pub(super) const POLL: Duration = Duration::from_millis(50);
/// Time for which a call waits for a silent home, and a home for its order.
const DEADLINE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
pub(super) struct Link {
    pub(super) home: HostId,
    /// Run of the home's daemon, with which the connection ends.
    life: u64,
}

/// The reason why a call has no answer.
pub(super) enum Obstacle {
    /// It may pass. At the deadline it is this failure.
    Awaited(Failure),
    Failed(Failure),
}

impl Obstacle {
    pub(super) fn not_granted() -> Self {
        Self::Awaited(Failure::Broken("the leader has not told it of this copy".to_owned()))
    }

    pub(super) fn refused(text: impl Into<String>) -> Self {
        Self::Failed(Failure::Final(text.into()))
    }

    /// Returns `None` if the call goes on waiting.
    pub(super) fn failure_after(self, waited: Duration) -> Option<Failure> {
        match self {
            Self::Awaited(_) if waited < DEADLINE => None,
            Self::Awaited(failure) | Self::Failed(failure) => Some(failure),
        }
    }
}

impl World {
    pub(super) fn link_to(&self, home: HostId) -> Link {
        Link { home, life: self.hosts[home.0].life }
    }

    pub(super) fn check_link(&self, host: HostId, Link { home, life }: Link) -> Result<(), Obstacle> {
        if self.hosts[home.0].frozen_until > self.now || !self.net.reaches(host, home) {
            return Err(Obstacle::Awaited(Failure::Broken("it does not answer".to_owned())));
        }
        if !self.lives(home, life) {
            return Err(Obstacle::Failed(Failure::Broken("it closed the connection".to_owned())));
        }
        Ok(())
    }

    /// Checks that a round's data reaches the disk of `host`.
    pub(super) fn check_arrival(&self, host: HostId, link: Link) -> Result<(), Obstacle> {
        self.check_link(host, link)?;
        if self.volumes.disks[host.0].is_full { Err(Obstacle::refused("no space left on device")) } else { Ok(()) }
    }

    /// Returns the folder that a home serves: the one with its order's marker.
    pub(super) fn served_folder(&self, home: HostId, name: &str) -> Result<&Folder, Obstacle> {
        let order = self.volumes.order(home, name).ok_or_else(Obstacle::not_granted)?;
        let OrderKind::Keep { epoch, .. } = order.kind else { return Err(Obstacle::not_granted()) };
        let folder = self.volumes.disks[home.0].volumes.get(name);
        let data = folder.filter(|folder| folder.marker == Some(order.marker(epoch)));
        data.ok_or_else(|| Obstacle::refused(format!("{home} does not have the data")))
    }
}
