//! Simulates the DRBD copies of replicated volumes (ADR 0054), and the hosts' kernels, which keep replicating without a
//! daemon.
//!
//! `disk::drbd` models the kernel module. `steps` takes the steps that `skep_agent` decides, and `conversions` copies
//! files when a volume becomes replicated or stops being replicated.
//!
//! Containers can mount a DRBD copy once its host *offers* the copy. To offer a copy, the simulated host adds an
//! ordinary volume that has the copy's data.

mod conversions;

mod steps;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use skep_model::data::volume::replication::DiskState;

pub(super) use self::steps::{BlockDue, BlockKeeper};
use super::disk::drbd::{Drbd, Wire, Written};
use super::disk::{Block, InFlight};
use super::{CopyEvent, Mounter, Stage};
use crate::HostId;
use crate::trace::Detail;
use crate::world::{Event, World};

/// The circumstances of all copies in a world.
#[derive(Default)]
pub(crate) struct Blocks {
    /// Hosts that have DRBD.
    equipped: BTreeSet<HostId>,
    /// Hosts whose copies reach no peer, although their daemons do.
    pub(crate) firewalled: BTreeSet<HostId>,
    /// Space that the files of each volume take.
    pub(crate) used_bytes: u64,
    /// Longest time for which a write has waited.
    pub(crate) longest_stall: Duration,
    pub(crate) acknowledged: u64,
    /// With these two flaws, tests show that the invariants find a loss.
    pub(crate) thaws_losers: bool,
    pub(crate) hides_reattachments: bool,
}

impl World {
    pub(crate) fn install_drbd(&mut self, host: HostId) {
        self.volumes.blocks.equipped.insert(host);
        self.kernel_due(host);
        self.wake_volumes(host);
    }

    fn block_keys(&self, host: HostId) -> Vec<String> {
        self.volumes.disks[host.0].blocks.keys().cloned().collect()
    }

    fn block(&mut self, host: HostId, key: &str) -> Option<&mut Block> {
        self.volumes.disks[host.0].blocks.get_mut(key)
    }

    /// Returns the host at the other end of a copy's link.
    fn peer_host(&self, drbd: &Drbd) -> Option<HostId> {
        let address = IpAddr::V4(drbd.link()?.peer);
        self.hosts.iter().find(|host| host.address() == address).map(|host| host.id)
    }

    /// Calls `act` with a copy and the other end of its link.
    fn on_wire<T>(&mut self, host: HostId, key: &str, act: impl FnOnce(&mut Drbd, Wire<'_>) -> T) -> Option<T> {
        let (key, mut block) = self.volumes.disks[host.0].blocks.remove_entry(key)?;
        let answers = |peer: &HostId| {
            let is_firewalled = [host, *peer].iter().any(|end| self.volumes.blocks.firewalled.contains(end));
            self.hosts[peer.0].has_power && self.net.reaches(host, *peer) && !is_firewalled
        };
        let wire = match self.peer_host(&block.drbd).filter(answers) {
            Some(peer) => {
                let secret = block.drbd.link().map(|link| &link.secret);
                let mut devices = self.volumes.disks[peer.0].blocks.values_mut().map(|other| &mut other.drbd);
                devices.find(|other| other.link().map(|link| &link.secret) == secret).map_or(Wire::Refused, Wire::Open)
            }
            None => Wire::Silent,
        };
        let result = act(&mut block.drbd, wire);
        self.volumes.disks[host.0].blocks.insert(key, block);
        Some(result)
    }

    /// Lets a moment pass in a host's kernel, in which its containers may write.
    pub(crate) fn kernel_due(&mut self, host: HostId) {
        let (now, delay) = (self.now, self.volumes.dice.millis(50, 150));
        self.after(delay, Event::Kernel { host });
        for key in self.block_keys(host) {
            let has_caught_up = self.on_wire(host, &key, |drbd, wire| {
                let was_behind = drbd.disk() == DiskState::Behind;
                drbd.tick(wire, now);
                was_behind && drbd.disk() == DiskState::UpToDate
            });
            if has_caught_up == Some(true) {
                self.copy_reaches(Stage::Resynced, host, &key);
            }
            self.advance_write(host, &key);
        }
        if self.volumes.dice.percent(25) {
            let running = Vec::from_iter(self.hosts[host.0].engine.running().cloned());
            running.iter().for_each(|task| self.write_volumes(task));
        }
        self.watch_devices(host);
    }

    fn copy_reaches(&mut self, stage: Stage, host: HostId, key: &str) {
        let peer = self.volumes.disks[host.0].blocks.get(key).and_then(|block| self.peer_host(&block.drbd));
        self.spring_ambush(stage, peer.unwrap_or(host), host);
    }

    fn is_stalled(&mut self, host: HostId, key: &str) -> bool {
        self.on_wire(host, key, |drbd, wire| drbd.is_stalled(wire)) == Some(true)
    }

    /// Whether a container on this host could complete a write to the volume now.
    pub(super) fn completes_writes(&mut self, host: HostId, name: &str) -> bool {
        let Some(key) = self.volumes.disks[host.0].offered_key(name).cloned() else { return true };
        !self.is_stalled(host, &key) && self.block(host, &key).is_some_and(|block| block.drbd.disk().is_whole())
    }

    /// Begins a synced write, unless the last one has not returned.
    pub(super) fn write_block(&mut self, writer: &Mounter, key: &str, write: u64) {
        let since = self.now;
        let Some(block) = self.block(writer.host, key) else { return };
        if !block.is_mounted {
            return self.violated(format!("{} writes to a mount point without its file system", writer.name));
        }
        block.in_flight.get_or_insert_with(|| InFlight { write, task: writer.id.clone(), since });
        self.advance_write(writer.host, key);
    }

    fn advance_write(&mut self, host: HostId, key: &str) {
        let Some(block) = self.block(host, key) else { return };
        let Some(InFlight { write, task, since }) = block.in_flight.clone() else { return };
        let name = &block.note.name.clone();
        self.volumes.blocks.longest_stall = self.volumes.blocks.longest_stall.max(self.now - since);
        let written = self.on_wire(host, key, |drbd, wire| drbd.write(write, wire));
        let Some(block) = self.block(host, key).filter(|_| written != Some(Written::Waiting)) else { return };
        block.in_flight = None;
        let writer = self.writers(host, name).find(|running| running.id == task).cloned();
        let Some(writer) = writer.filter(|_| written != Some(Written::Failed)) else { return };
        self.volumes.blocks.acknowledged += 1;
        self.acknowledge(name, &writer, write);
        if let (Some(Written::Alone), Some(view)) = (written, &self.volumes.newest_view()) {
            self.show(&CopyEvent::OnOneDisk { name, host, key, view });
        }
    }

    /// Breaks the disk under a host's copies of the volumes that `is_hit` names.
    pub(crate) fn break_block_disk(&mut self, host: HostId, is_hit: impl Fn(&str) -> bool) {
        self.tell(Detail::Story, format!("{host}: the disk of its block copies fails"));
        for block in self.volumes.disks[host.0].blocks.values_mut() {
            block.drbd.is_disk_broken |= is_hit(&block.note.name);
        }
    }

    pub(super) fn mend_blocks(&mut self, host: HostId) {
        self.volumes.blocks.firewalled.remove(&host);
        self.volumes.disks[host.0].blocks.values_mut().for_each(|block| block.drbd.is_disk_broken = false);
    }

    /// Leaves only the files of a host that has lost its power.
    pub(crate) fn lose_devices(&mut self, host: HostId) {
        for key in self.block_keys(host) {
            self.volumes.disks[host.0].close_offer(&key);
        }
        for block in self.volumes.disks[host.0].blocks.values_mut() {
            block.drbd.remove_device();
            (block.is_mounted, block.in_flight) = (false, None);
        }
    }
}
