//! Simulates the daemon's work on replicated volumes: takes the steps that `skep_agent::volumes::replication` decides,
//! and reports the state of the copies.
//!
//! A step consists of three events. The daemon updates the copy's metadata on disk, carries out the step, and updates
//! the metadata again. The daemon can die between any two of these events.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::net::IpAddr;
use std::time::Duration;

use skep_agent::volumes::replication::{CopyState, Offer, Step, creation, next_step, step_to_leave};
use skep_model::data::volume::replication::{BlockCopy, CopyNote, DiskState, DrbdDevice, DrbdSupport};
use skep_model::data::volume::{Arrival, HostVolumes, Marker, OrderKind, VolumeOrder};

use crate::HostId;
use crate::trace::Detail;
use crate::world::World;
use crate::world::volumes::disk::Block;
use crate::world::volumes::disk::drbd::{Done, Drbd, Wire};
use crate::world::volumes::link::POLL;
use crate::world::volumes::{Folder, Stage, VolumeDue};

/// Delay before a step that has failed is taken again.
const RETRY: Duration = Duration::from_secs(1);

/// A daemon's memory of its copies, by their keys.
#[derive(Default)]
pub(crate) struct BlockKeeper {
    /// True during a step that does not use the files. The daemon reports only between those.
    pub(crate) is_in_a_step: bool,
    busy: BTreeSet<String>,
    failures: BTreeMap<String, Failure>,
    devices: BTreeMap<String, Option<DrbdDevice>>,
    /// The conversions under way. Each has an arrival after its first round.
    pub(super) conversions: BTreeMap<String, Option<Arrival>>,
}

struct Failure {
    step: Step,
    reason: &'static str,
    at: Duration,
}

pub(crate) enum BlockDue {
    Effect(Step),
    End(Step, Done),
    Round,
}

impl World {
    pub(super) fn block_keeper(&mut self, host: HostId) -> &mut BlockKeeper {
        &mut self.volumes.keepers[host.0].blocks
    }

    /// Wakes the daemon if the kernel's state has changed.
    pub(super) fn watch_devices(&mut self, host: HostId) {
        for key in self.block_keys(host) {
            let device = self.block(host, &key).and_then(|block| block.drbd.state());
            if self.block_keeper(host).devices.insert(key.clone(), device) != Some(device) {
                self.tell(Detail::Step, format!("{host}: copy {key} is {device:?}"));
                self.wake_volumes(host);
            }
        }
    }

    pub(crate) fn report_blocks(&self, host: HostId, report: &mut HostVolumes) {
        let (blocks, keeper) = (&self.volumes.blocks, &self.volumes.keepers[host.0].blocks);
        let (IpAddr::V4(address), true) = (self.hosts[host.0].address(), blocks.equipped.contains(&host)) else {
            return;
        };
        report.drbd = Some(DrbdSupport::Ready { address });
        report.volumes.values_mut().for_each(|volume| volume.bytes = Some(blocks.used_bytes));
        for failure in keeper.failures.values() {
            if let Step::Create(note) = &failure.step {
                report.problems.insert(note.name.clone(), failure.reason.to_owned());
            }
        }
        for (key, block) in &self.volumes.disks[host.0].blocks {
            let mut copy = BlockCopy {
                note: block.note.clone(),
                device: block.drbd.state(),
                used_bytes: block.is_mounted.then_some(blocks.used_bytes),
                plain_container: None,
                problem: keeper.failures.get(key).map(|failure| failure.reason.to_owned()),
            };
            if let Some(device) =
                copy.device.as_mut().filter(|device| blocks.hides_reattachments && device.disk.is_whole())
            {
                (device.disk, copy.note.attached_in) = (DiskState::UpToDate, 0);
            }
            report.block_copies.insert(key.clone(), copy);
            if let Some(Some(arrival)) = keeper.conversions.get(key) {
                report.arriving.insert(block.note.name.clone(), arrival.clone());
            }
        }
    }

    /// Returns a copy's order and its state, if a leader has sent an order.
    pub(super) fn ordered_copy(&self, host: HostId, key: &str) -> Option<(&VolumeOrder, CopyState)> {
        let state = self.copy_state(host, key)?;
        Some((self.volumes.order(host, &state.note.name)?, state))
    }

    fn copy_state(&self, host: HostId, key: &str) -> Option<CopyState> {
        let disk = &self.volumes.disks[host.0];
        let Block { note, drbd, is_mounted, .. } = disk.blocks.get(key)?;

        let is_offered = disk.offered_key(&note.name).is_some_and(|offered| offered == key);
        let offer = match self.volumes.order(host, &note.name) {
            _ if is_offered => disk.marker(&note.name).cloned().map_or(Offer::Closed, Offer::Open),
            Some(order @ VolumeOrder { kind: OrderKind::Keep { epoch, .. }, .. })
                if disk.removed.contains(&order.marker(*epoch)) =>
            {
                Offer::Removed
            }
            _ => Offer::Absent,
        };
        Some(CopyState {
            note: note.clone(),
            device: drbd.state(),
            is_mounted: *is_mounted,
            offer,
            has_users: is_offered && self.is_mounted(host, &note.name),
            is_busy: self.volumes.keepers[host.0].blocks.busy.contains(key),
        })
    }

    /// Takes the copies of a host that leaves its swarm out of the kernel.
    pub(crate) fn take_blocks_down(&mut self, host: HostId) {
        for key in self.block_keys(host) {
            while let Some(step) = self.copy_state(host, &key).as_ref().and_then(step_to_leave) {
                if let Err(reason) = self.take_block_step(host, &key, &step) {
                    return self.violated(format!("{host} cannot leave, because {step:?} fails: {reason}"));
                }
            }
        }
    }

    fn next_block_steps(&self, host: HostId) -> BTreeMap<String, Step> {
        let (blocks, clock) = (&self.volumes.disks[host.0].blocks, self.hosts[host.0].clock(self.now));
        let of_present = blocks.keys().filter_map(|key| {
            let (order, state) = self.ordered_copy(host, key)?;
            Some((key.clone(), next_step(key, order, &state, clock)?))
        });
        let of_missing = self.volumes.keepers[host.0].orders.iter().flatten().filter_map(|(name, order)| {
            let copy = order.replication.copy.as_ref().filter(|copy| !blocks.contains_key(&copy.key))?;
            Some((copy.key.clone(), creation(name, order)?))
        });
        of_present.chain(of_missing).collect()
    }

    /// Begins the next step of one copy.
    pub(crate) fn keep_blocks(&mut self, host: HostId) {
        self.begin_conversions(host);
        let (mut steps, now) = (self.next_block_steps(host), self.now);
        let keeper = self.block_keeper(host);
        let is_over = |key: &String, _: &mut Failure| !steps.contains_key(key) && !keeper.busy.contains(key);
        if keeper.failures.extract_if(.., is_over).count() > 0 {
            return self.wake_volumes(host);
        }
        steps.retain(|key, step| {
            keeper.failures.get(key).is_none_or(|last| last.step != *step || last.at + RETRY <= now)
        });
        let Some((key, step)) = steps.pop_first() else { return };
        if step.uses_files() {
            keeper.busy.insert(key.clone());
            self.wake_volumes(host);
        } else {
            keeper.is_in_a_step = true;
        }
        let due = match self.store_note(host, &key, |note| step.note_before(note)) {
            Ok(()) => BlockDue::Effect(step),
            failed => BlockDue::End(step, failed),
        };
        self.go_on_with_step(host, key, due);
    }

    /// The note is on the same disk as the data.
    fn store_note(&mut self, host: HostId, key: &str, change: impl FnOnce(&mut CopyNote)) -> Done {
        let Some(block) = self.block(host, key) else { return Ok(()) };
        let mut note = block.note.clone();
        change(&mut note);
        if note != block.note && block.drbd.is_disk_broken {
            return Err("input/output error");
        }
        block.note = note;
        Ok(())
    }

    fn go_on_with_step(&mut self, host: HostId, key: String, due: BlockDue) {
        if self.volumes.dice.percent(10) {
            self.copy_reaches(Stage::WithinStep, host, &key);
        }
        let delay = self.volumes.dice.millis(1, 40);
        self.plan_volumes(host, delay, VolumeDue::Block(key, Box::new(due)));
    }

    pub(crate) fn block_due(&mut self, host: HostId, key: String, due: BlockDue) {
        match due {
            BlockDue::Effect(ref step) if step.uses_files() && self.is_stalled(host, &key) => {
                self.plan_volumes(host, POLL, VolumeDue::Block(key, Box::new(due)));
            }
            BlockDue::Effect(step) => {
                let done = self.take_block_step(host, &key, &step);
                self.tell(Detail::Step, format!("{host}: copy {key}: {step:?}: {done:?}"));
                self.go_on_with_step(host, key, BlockDue::End(step, done));
            }
            BlockDue::End(step, done) => self.end_block_step(host, key, step, done),
            BlockDue::Round => self.conversion_due(host, key),
        }
    }

    fn end_block_step(&mut self, host: HostId, key: String, step: Step, done: Done) {
        let done = done.and_then(|()| self.store_note(host, &key, |note| step.note_after(note)));
        let at = self.now;
        let keeper = self.block_keeper(host);
        if step.uses_files() {
            keeper.busy.remove(&key);
        } else {
            keeper.is_in_a_step = false;
        }
        if keeper.failures.get(&key).is_some_and(|last| discriminant(&last.step) == discriminant(&step)) {
            keeper.failures.remove(&key);
        }
        keeper.devices.remove(&key);
        if let Err(reason) = done {
            keeper.failures.insert(key, Failure { step, reason, at });
            self.plan_volumes(host, RETRY, VolumeDue::Keep);
        }
        self.wake_volumes(host);
    }

    fn take_block_step(&mut self, host: HostId, key: &str, step: &Step) -> Done {
        if matches!(step, Step::Create(_) | Step::Reserve(_)) && self.volumes.disks[host.0].is_full {
            return Err("no space left on device");
        }
        if let Step::Create(note) = step {
            self.create_block(host, key, note.clone());
        }
        let is_thawed = *step == Step::Abort && self.volumes.blocks.thaws_losers;
        let step = if is_thawed { &Step::Thaw { kills_users: false } } else { step };
        let block = self.block(host, key).ok_or("no such copy")?;
        let name = &block.note.name.clone();
        match step {
            Step::Demote | Step::Down if block.is_mounted => return Err("the device is held open"),
            Step::Unmount => (block.is_mounted, block.in_flight) = (false, None),
            Step::Withdraw if self.is_mounted(host, name) => return Err("a container uses the volume"),
            Step::Withdraw => _ = self.volumes.disks[host.0].volumes.remove(name),
            Step::Offer { marker, .. } => return self.offer(host, key, name, marker),
            Step::Thaw { kills_users: true } => self.kill_users(host, key, name),
            Step::Abort => {
                self.volumes.disks[host.0].close_offer(key);
                self.kill_users(host, key, name);
            }
            Step::Delete => {
                let block = self.volumes.disks[host.0].blocks.remove(key).ok_or("no such copy")?;
                self.show_discarded(host, name, &block.drbd.data);
            }
            _ => {}
        }
        self.on_wire(host, key, |drbd, wire| change_device(drbd, wire, step)).transpose()?;
        if let (Step::Mount, Some(block)) = (step, self.block(host, key)) {
            block.is_mounted = true;
        }
        Ok(())
    }

    fn create_block(&mut self, host: HostId, key: &str, note: CopyNote) {
        let data = Folder { id: self.volumes.next_serial(), block_key: Some(key.to_owned()), ..Folder::default() };
        let drbd = Drbd::new(data, note.bytes, self.volumes.dice.fork());
        self.volumes.disks[host.0]
            .blocks
            .insert(key.to_owned(), Block { note, drbd, is_mounted: false, in_flight: None });
    }

    fn kill_users(&mut self, host: HostId, key: &str, name: &str) {
        if self.volumes.disks[host.0].offered_key(name).is_some_and(|offered| offered == key) {
            let users = Vec::from_iter(self.writers(host, name).map(|writer| writer.id.clone()));
            users.iter().for_each(|task| self.container_ends(host, task, 137));
        }
    }

    fn offer(&mut self, host: HostId, key: &str, name: &str, marker: &Marker) -> Done {
        let writes = self.on_wire(host, key, Drbd::read).ok_or("no such copy")??;
        let (is_used, clock) = (self.is_mounted(host, name), self.hosts[host.0].clock(self.now));
        let disk = &mut self.volumes.disks[host.0];
        match disk.offered_key(name) {
            Some(offered) if offered == key => {}
            Some(_) => return Err("another copy has the name"),
            None if is_used => return Err("a container uses the volume"),
            None => disk.set_aside(name, clock),
        }
        let mount_point = Folder { marker: Some(marker.clone()), writes, ..disk.blocks[key].drbd.data.clone() };
        disk.volumes.insert(name.to_owned(), mount_point);
        Ok(())
    }
}

/// Does the kernel's part of a step.
fn change_device(drbd: &mut Drbd, wire: Wire<'_>, step: &Step) -> Done {
    match step {
        Step::Attach => drbd.attach()?,
        Step::Connect { link, gives_way } => drbd.connect(link.clone(), *gives_way),
        Step::Disconnect => drbd.disconnect(),
        Step::Promote { is_forced } => drbd.promote(*is_forced, wire)?,
        Step::Demote => drbd.demote(),
        Step::Thaw { .. } => drbd.resume(),
        Step::Abort => {
            drbd.detach();
            drbd.resume();
        }
        Step::Down => {
            drbd.demote();
            drbd.remove_device();
        }
        Step::Extend(bytes) => drbd.file_bytes = *bytes,
        Step::Resize { is_alone } => drbd.resize(*is_alone, wire)?,
        Step::Format(_) => drbd.data.writes.clear(),
        Step::Mount | Step::GrowFileSystem(_) => _ = drbd.read(wire)?,
        Step::Create(_)
        | Step::Note(_)
        | Step::Reserve(_)
        | Step::Offer { .. }
        | Step::Withdraw
        | Step::Unmount
        | Step::Delete => {}
    }
    Ok(())
}
