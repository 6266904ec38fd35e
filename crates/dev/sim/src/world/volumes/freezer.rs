//! Simulates freezing (pausing) the containers that write to a set of volumes, so that the volumes can be copied
//! consistently.
//!
//! Each freeze has a time limit. The host's container supervisor ends the freeze at that limit, even if the daemon is
//! dead.
//!
//! The simulated containers write right before and right after each freeze, to expose copies that were taken at
//! different moments. The copies of two volumes then match only if the writers of both were frozen at the same time.

use std::time::Duration;

use skep_model::TaskId;

use super::{CopyEvent, Mounter};
use crate::HostId;
use crate::trace::Detail;
use crate::world::{Event, World};

/// Time after a freeze's limit by which a working daemon has given it up.
const SLACK: Duration = Duration::from_millis(200);

pub(super) struct Freeze {
    host: HostId,
    /// Run of the daemon that is to end it. `None` if it simply lasts until its limit.
    owner: Option<u64>,
    volumes: Vec<String>,
    since: Duration,
    /// False once the supervisor has ended it.
    is_on: bool,
}

impl Freeze {
    fn holds(&self, mounter: &Mounter) -> bool {
        self.is_on && self.host == mounter.host && self.volumes.iter().any(|name| mounter.mounts(name))
    }
}

impl World {
    /// Whether the task's container is frozen, or has to wait with its start.
    pub(crate) fn is_held(&self, task: &TaskId) -> bool {
        let mounter = self.volumes.mounters.get(task);
        mounter.is_some_and(|mounter| self.volumes.freezes.values().any(|freeze| freeze.holds(mounter)))
    }

    /// Lets the containers of these volumes write, unless they are frozen.
    pub(super) fn let_write(&mut self, host: HostId, volumes: &[String]) {
        let writers = volumes.iter().flat_map(|name| self.writers(host, name));
        for task in writers.map(|writer| writer.id.clone()).collect::<Vec<_>>() {
            self.write_volumes(&task);
        }
    }

    /// Returns the number of the freeze.
    pub(super) fn freeze(&mut self, host: HostId, owner: Option<u64>, volumes: Vec<String>, limit: Duration) -> u64 {
        self.let_write(host, &volumes);
        let number = self.volumes.next_serial();
        self.volumes.freezes.insert(number, Freeze { host, owner, volumes, since: self.now, is_on: true });
        self.after(limit, Event::FreezeEnds { number });
        number
    }

    /// Returns the length of the pause, or the reason why the freeze did not hold.
    pub(super) fn thaw(&mut self, number: u64) -> Result<Duration, String> {
        let freeze = self.volumes.freezes.remove(&number).filter(|freeze| freeze.is_on);
        let freeze = freeze.ok_or("the tasks were resumed before the end of the pause")?;
        self.let_write(freeze.host, &freeze.volumes);
        Ok(self.now - freeze.since)
    }

    /// Thaws at the limit. A little later it looks whether the daemon still believes in the freeze.
    pub(crate) fn freeze_ends(&mut self, number: u64) {
        let Some(freeze) = self.volumes.freezes.remove(&number) else { return };
        let (host, volumes) = (freeze.host, freeze.volumes.clone());
        if !freeze.is_on {
            let was_never_stopped = self.hosts[host.0].frozen_until <= freeze.since;
            if was_never_stopped && freeze.owner.is_some_and(|life| self.lives(host, life)) {
                self.show(&CopyEvent::Overstayed { host, volumes: &volumes });
            }
            return;
        }
        if freeze.owner.is_some() {
            self.tell(Detail::Story, format!("{host}: the supervisor thaws the tasks of {}", volumes.join(", ")));
            self.volumes.freezes.insert(number, Freeze { is_on: false, ..freeze });
            self.after(SLACK, Event::FreezeEnds { number });
        }
        self.let_write(host, &volumes);
    }

    /// Ends the freezes that hold a container which is being stopped, as the engine does.
    pub(crate) fn break_freezes(&mut self, task: &TaskId) {
        let Some(mounter) = self.volumes.mounters.get(task) else { return };
        let holding = self.volumes.freezes.extract_if(.., |_, freeze| freeze.holds(mounter));
        for (_, freeze) in holding.collect::<Vec<_>>() {
            self.let_write(freeze.host, &freeze.volumes);
        }
    }

    /// Forgets the freezes of a host that has lost its power.
    pub(crate) fn lose_freezes(&mut self, host: HostId) {
        self.volumes.freezes.retain(|_, freeze| freeze.host != host);
    }
}
