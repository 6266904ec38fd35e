//! A model of one of the two hosts of a DRBD 8.4 device. DRBD is the kernel's replication of block devices.
//!
//! The model uses synchronous replication (protocol C) and the fencing policy `resource-and-stonith`. DRBD's fencing
//! script decides nothing in this model.
//!
//! Each host has its own view of the link and of the other host. That view changes only when a message arrives or a
//! timeout expires.

use std::time::Duration;

use skep_model::data::volume::replication::{DiskState, DrbdDevice, LinkOrder, PeerLink};

use super::generations::{Generations, Kinship};
use super::{Folder, Writes};
use crate::dice::Dice;

/// A resync copies this much in each tick of its target.
const RESYNC_BYTES: u64 = 64 << 20;

pub(crate) type Done = Result<(), &'static str>;

/// A copy's files, and the kernel's device on them.
pub(crate) struct Drbd {
    pub(crate) data: Folder,
    pub(crate) file_bytes: u64,
    /// The kernel notices a broken disk only when it next uses it.
    pub(crate) is_disk_broken: bool,
    metadata: Metadata,
    /// The rest is lost with the power.
    device: Device,
    dice: Dice,
}

#[derive(Default)]
struct Metadata {
    generations: Generations,
    bytes: u64,
    /// A resync has yet to bring so much. The copy is whole if this is zero.
    missing_bytes: u64,
    /// True from a promotion until a demotion.
    is_primary: bool,
    has_crashed_as_primary: bool,
    is_peer_outdated: bool,
}

#[derive(Default)]
struct Device {
    /// `None` if the kernel has no such device.
    disk: Option<DiskState>,
    is_primary: bool,
    is_frozen: bool,
    link: Option<LinkOrder>,
    gives_way: bool,
    session: Option<Session>,
}

#[derive(Clone, Copy)]
struct Session {
    number: u64,
    peer_disk: DiskState,
    is_peer_primary: bool,
    /// Time at which this side gives a silent peer up.
    deadline: Duration,
}

/// The other end of a link.
pub(crate) enum Wire<'a> {
    Silent,
    /// The host answers, and has no device with this link.
    Refused,
    Open(&'a mut Drbd),
}

/// The state of a synced write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Written {
    Waiting,
    Failed,
    OnBoth,
    BesideFailedDisk,
    Alone,
}

impl Drbd {
    pub(crate) fn new(data: Folder, bytes: u64, dice: Dice) -> Self {
        let metadata = Metadata { bytes, missing_bytes: bytes, ..Metadata::default() };
        Self { data, file_bytes: bytes, is_disk_broken: false, metadata, device: Device::default(), dice }
    }

    pub(crate) fn state(&self) -> Option<DrbdDevice> {
        let Device { disk, is_primary, is_frozen, session, .. } = self.device;
        let link = match session {
            Some(Session { peer_disk, is_peer_primary, .. }) => {
                PeerLink::Up { peer_disk, is_peer_primary, behind_bytes: 0 }
            }
            None if self.device.link.is_some() => PeerLink::Connecting,
            None => PeerLink::Off,
        };
        Some(DrbdDevice { is_primary, is_frozen, disk: disk?, link, bytes: self.metadata.bytes })
    }

    pub(crate) fn link(&self) -> Option<&LinkOrder> {
        self.device.link.as_ref()
    }

    pub(crate) fn disk(&self) -> DiskState {
        self.device.disk.unwrap_or(DiskState::Failed)
    }

    /// Returns false if the disk has failed, now or earlier.
    fn use_disk(&mut self) -> bool {
        if self.is_disk_broken {
            self.detach();
        }
        self.disk() != DiskState::Failed
    }

    pub(crate) fn attach(&mut self) -> Done {
        if self.is_disk_broken {
            return Err("input/output error");
        }
        let metadata = &mut self.metadata;
        metadata.has_crashed_as_primary |= std::mem::take(&mut metadata.is_primary);
        self.device.disk = Some(match metadata.missing_bytes {
            0 if metadata.is_peer_outdated => DiskState::UpToDate,
            0 => DiskState::Consistent,
            _ => DiskState::Behind,
        });
        Ok(())
    }

    /// A primary freezes when it loses its last valid disk.
    pub(crate) fn detach(&mut self) {
        let is_peer_valid = self.device.session.is_some_and(|session| session.peer_disk == DiskState::UpToDate);
        self.device.is_frozen |= self.device.is_primary && self.disk() == DiskState::UpToDate && !is_peer_valid;
        self.device.disk = self.device.disk.and(Some(DiskState::Failed));
    }

    pub(crate) fn remove_device(&mut self) {
        self.device = Device::default();
    }

    pub(crate) fn connect(&mut self, link: LinkOrder, gives_way: bool) {
        (self.device.link, self.device.gives_way) = (Some(link), gives_way);
    }

    pub(crate) fn disconnect(&mut self) {
        self.device.link = None;
        self.lose_peer();
    }

    pub(crate) fn promote(&mut self, is_forced: bool, wire: Wire<'_>) -> Done {
        if !self.use_disk() {
            return Err("need access to UpToDate data");
        }
        if self.device.session.is_some() {
            self.peer(wire).filter(|peer| !peer.device.is_primary).ok_or("the peer does not agree")?;
        } else if !is_forced && !self.metadata.is_peer_outdated {
            return Err("refusing to be primary while the peer is not outdated");
        } else {
            if self.disk() != DiskState::UpToDate {
                self.metadata.generations.begin(self.dice.number());
            }
            (self.metadata.missing_bytes, self.metadata.is_peer_outdated) = (0, true);
            self.device.disk = Some(DiskState::UpToDate);
            self.track_changes();
        }
        (self.device.is_primary, self.metadata.is_primary, self.device.gives_way) = (true, true, false);
        Ok(())
    }

    pub(crate) fn demote(&mut self) {
        self.device.is_primary = false;
        if self.use_disk() {
            self.metadata.is_primary = false;
        }
    }

    pub(crate) fn resume(&mut self) {
        if std::mem::take(&mut self.device.is_frozen) {
            self.track_changes();
        }
    }

    pub(crate) fn resize(&mut self, is_alone: bool, wire: Wire<'_>) -> Done {
        if !is_alone {
            let peer = self.peer(wire).filter(|peer| peer.file_bytes >= self.file_bytes);
            peer.ok_or("the peer has not grown")?.metadata.bytes = self.file_bytes;
        }
        self.metadata.bytes = self.file_bytes;
        Ok(())
    }

    /// Returns the peer if it is still in this side's session.
    fn peer<'a>(&self, wire: Wire<'a>) -> Option<&'a mut Self> {
        let Wire::Open(peer) = wire else { return None };
        (peer.device.session?.number == self.device.session?.number).then_some(peer)
    }

    fn track_changes(&mut self) {
        if self.disk() == DiskState::UpToDate && !self.metadata.generations.is_tracking() && self.use_disk() {
            self.metadata.generations.begin(self.dice.number());
        }
    }

    /// A primary goes on without a peer that it knows to be behind.
    fn lose_peer(&mut self) {
        let Some(session) = self.device.session.take() else { return };

        self.device.is_frozen |= self.device.is_primary && session.peer_disk != DiskState::Behind;
    }

    /// Lets a moment pass.
    pub(crate) fn tick(&mut self, wire: Wire<'_>, now: Duration) {
        match (self.device.session, wire) {
            (None, Wire::Open(peer)) if peer.device.session.is_none() && self.dice.percent(20) => self.meet(peer, now),
            (None, _) => {}
            (Some(session), Wire::Silent) if now < session.deadline => {}
            (Some(session), wire) => {
                let Some(peer) = self.peer(wire) else { return self.lose_peer() };
                self.begin_to_wait(session, now);
                self.hear(peer);
                self.resync_from(peer);
            }
        }
    }

    fn begin_to_wait(&mut self, session: Session, now: Duration) {
        self.device.session = Some(Session { deadline: now + self.dice.millis(3_000, 5_000), ..session });
    }

    fn hear(&mut self, peer: &Self) {
        let Some(session) = &mut self.device.session else { return };
        let is_news = session.peer_disk != peer.disk();
        (session.peer_disk, session.is_peer_primary) = (peer.disk(), peer.device.is_primary);
        if is_news && self.use_disk() {
            self.metadata.is_peer_outdated = false;
        }
        match peer.disk() {
            DiskState::Failed if self.device.is_primary || peer.device.is_primary => self.track_changes(),
            DiskState::UpToDate if is_news && self.use_disk() => self.end_resync(),
            _ => {}
        }
    }

    /// Two sides that cannot agree on a source stop connecting.
    fn meet(&mut self, peer: &mut Self, now: Duration) {
        let have_disks = [self.use_disk(), peer.use_disk()] == [true; 2];
        let lacks_data = |own: &Self, other: &Self| {
            let is_same = own.metadata.generations.compare(&other.metadata.generations) == Kinship::Same;
            own.device.is_primary && own.disk() == DiskState::Failed && !is_same
        };
        match have_disks.then(|| self.kinship(peer)) {
            None if !lacks_data(self, peer) && !lacks_data(peer, self) => {}
            Some(Kinship::Same) => {}
            Some(Kinship::Newer) if self.disk().is_whole() && !peer.device.is_primary => self.begin_resync(peer),
            Some(Kinship::Older) if peer.disk().is_whole() && !self.device.is_primary => peer.begin_resync(self),
            _ => return [self, peer].into_iter().for_each(Self::disconnect),
        }
        for side in [&mut *self, &mut *peer].into_iter().filter(|side| side.disk().is_whole()) {
            side.device.disk = Some(DiskState::UpToDate);
        }
        let number = self.dice.number();
        self.begin_session(peer, number, now);
        peer.begin_session(self, number, now);
    }

    fn kinship(&self, peer: &Self) -> Kinship {
        let prefer = |has: fn(&Self) -> bool| match (has(self), has(peer)) {
            (true, false) => Some(Kinship::Newer),
            (false, true) => Some(Kinship::Older),
            (_, _) => None,
        };
        let has_crashed = |side: &Self| side.metadata.has_crashed_as_primary;
        match self.metadata.generations.compare(&peer.metadata.generations) {
            Kinship::Unrelated => Kinship::Unrelated,
            _ if self.device.is_primary && peer.device.is_primary => Kinship::Split,
            _ if let Some(by_disks) = prefer(|side| side.disk().is_whole()) => by_disks,
            Kinship::Same if has_crashed(self) || has_crashed(peer) => {
                prefer(|side| side.device.is_primary).or(prefer(has_crashed)).unwrap_or(Kinship::Newer)
            }
            Kinship::Split => prefer(|side| !side.device.gives_way).unwrap_or(Kinship::Split),
            kinship => kinship,
        }
    }

    fn begin_session(&mut self, peer: &Self, number: u64, now: Duration) {
        let session =
            Session { number, peer_disk: peer.disk(), is_peer_primary: peer.device.is_primary, deadline: now };
        self.begin_to_wait(session, now);
        (self.device.is_frozen, self.device.gives_way) = (false, false);
        if self.use_disk() {
            self.metadata.bytes = self.file_bytes.min(peer.file_bytes);
            self.metadata.is_peer_outdated = peer.disk() == DiskState::Behind;
        }
        self.hear(peer);
    }

    /// The target is no state of the volume until the resync ends.
    fn begin_resync(&mut self, target: &mut Self) {
        self.metadata.generations.begin_resync(&mut target.metadata.generations, self.dice.number());
        target.metadata.missing_bytes += RESYNC_BYTES * (1 + self.dice.below(10) as u64);
        target.device.disk = Some(DiskState::Behind);
        target.data.writes.clear();
    }

    /// The target ends the resync, and the source hears of that later.
    fn resync_from(&mut self, source: &mut Self) {
        let is_target = self.disk() == DiskState::Behind && source.disk() == DiskState::UpToDate;
        if !is_target || !source.use_disk() || !self.use_disk() {
            return;
        }
        self.metadata.missing_bytes = self.metadata.missing_bytes.saturating_sub(RESYNC_BYTES);
        if self.metadata.missing_bytes == 0 {
            self.data.writes.clone_from(&source.data.writes);
            self.metadata.generations = source.metadata.generations;
            self.device.disk = Some(DiskState::UpToDate);
            self.end_resync();
        }
    }

    fn end_resync(&mut self) {
        self.metadata.generations.stop_tracking();
        (self.metadata.has_crashed_as_primary, self.metadata.is_peer_outdated) = (false, false);
    }

    /// Whether the file system's calls hang.
    pub(crate) fn is_stalled(&self, wire: Wire<'_>) -> bool {
        self.device.is_frozen || (self.device.session.is_some() && self.peer(wire).is_none())
    }

    /// A primary without a disk reads from its peer.
    pub(crate) fn read(&mut self, wire: Wire<'_>) -> Result<Writes, &'static str> {
        if !self.device.is_primary {
            return Err("wrong medium type");
        }
        let mut sides = self.peer(wire).into_iter().chain([self]).rev();
        let content = |side: &mut Self| (side.use_disk() && side.disk().is_whole()).then(|| side.data.writes.clone());
        sides.find_map(content).ok_or("input/output error")
    }

    /// Takes a write as far as it can go. One that has reached the local disk completes even after a detach.
    pub(crate) fn write(&mut self, write: u64, wire: Wire<'_>) -> Written {
        if self.device.is_frozen {
            return Written::Waiting;
        }
        let is_local = self.data.writes.contains(&write) || self.store(write);
        // The write has found the disk broken.
        if self.device.is_frozen {
            return Written::Waiting;
        }
        let Some(session) = self.device.session else {
            return if is_local { Written::Alone } else { Written::Failed };
        };
        let mut is_remote = false;
        if session.peer_disk != DiskState::Failed {
            let Some(peer) = self.peer(wire) else { return Written::Waiting };
            peer.hear(self);
            is_remote = peer.store(write);
            self.hear(peer);
            if is_local && peer.disk() == DiskState::Behind {
                return Written::Alone;
            }
        }
        match (is_local, is_remote) {
            (true, true) => Written::OnBoth,
            (false, false) => Written::Failed,
            (_, _) => Written::BesideFailedDisk,
        }
    }

    fn store(&mut self, write: u64) -> bool {
        let is_stored = self.use_disk() && self.disk().is_whole();
        self.data.writes.extend(is_stored.then_some(write));
        is_stored
    }
}
