//! The state machine with which the leader connects a replicated volume's two copies, keeps them in sync, and
//! disconnects them after a failure.
//!
//! ```text
//!   Alone --> CatchingUp --> InSync <--> Growing, HandingOver
//!     ^           ^            | any failure, in any phase with a DRBD connection
//!     |       Comparing        v
//!     +-----------+------ Separating
//! ```
//!
//! The *home* is the node whose copy the tasks use. The other copy is the *second copy*. The phases are:
//!
//! - `Alone`: The home has the only valid copy, and is disconnected.
//! - `CatchingUp`: The copies connect, and the second copy gets the data that it lacks.
//! - `InSync`: Every synced write is in both copies.
//! - `Growing`: Both copies are being enlarged.
//! - `HandingOver`: The home unmounts its copy, because the volume is moving to the node of the second copy.
//! - `Separating`: Both nodes disconnect and report the state of their disks, so that the leader can choose a copy.
//! - `Comparing`: Neither copy is known to have all writes. The copies connect unmounted, and DRBD finds the newer one.

use std::time::Duration;

use skep_access::block_copies::copy_of;
use skep_model::data::volume::Move;
use skep_model::data::volume::replication::{
    BlockCopy, DiskState, DrbdDevice, Pair, PairPhase, PairSide, PeerLink, Takeover,
};
use skep_store::View;

use super::arbiter::{self, Choice, Evidence};
use super::{links, seconds};
use crate::ctx::IdSource;
use crate::plan::Plan;
use crate::volumes::moves::START_AWAITED;
use crate::volumes::pairs::{all_copies, answer_of};
use crate::volumes::record::{Record, Records, is_ready};
use crate::volumes::uses::{Group, Use};

/// Time for which a home that is up may take to disconnect, before a second that has every write takes over.
const HOME_AWAITED: Duration = Duration::from_secs(15);
/// Time in which two copies must connect.
const CONNECTION_AWAITED: Duration = Duration::from_secs(30);
/// The delay before an attempt to connect grows by this with each that has failed, up to the longest.
const RETRY_STEP: Duration = Duration::from_secs(2);
const LONGEST_RETRY: Duration = Duration::from_secs(30);

struct Scene<'a> {
    plan: &'a mut Plan,
    view: &'a View,
    records: &'a Records,
    group: &'a Group<'a>,
    volume: &'a mut Record,
    pair: &'a mut Pair,
    ids: &'a mut dyn IdSource,
}

pub(super) fn advance(
    plan: &mut Plan,
    records: &Records,
    group: &Group<'_>,
    volume: &mut Record,
    ids: &mut dyn IdSource,
) {
    let Some(mut pair) = volume.status.replication.pair.take() else { return };
    let view = plan.view().clone();
    if let Some(requested) = volume.status.replication.requested {
        let used = copy_of(&view, &pair.home).and_then(|copy| copy.used_bytes);
        pair.wanted_bytes = requested.device_bytes(pair.bytes, used.unwrap_or(0));
    }
    // A disk that is too full to grow the copy must not fail the move away from it.
    if volume.status.moving.is_some() {
        pair.wanted_bytes = pair.bytes;
    }
    Scene { plan, view: &view, records, group, volume, pair: &mut pair, ids }.advance();
    volume.status.replication.pair = Some(pair);
}

impl<'a> Scene<'a> {
    fn advance(&mut self) {
        let phase = self.pair.phase;
        match phase {
            PairPhase::Alone => self.find_company(),
            PairPhase::Separating { was_in_sync } => self.arbitrate(was_in_sync),
            _ if self.has_failed() => {
                let are_both_up = self.pair.sides().all(|side| is_ready(self.view, &side.node));
                if are_both_up && !self.pair.phase.has_both() {
                    self.pair.failed_joins = self.pair.failed_joins.saturating_add(1);
                }
                self.separate();
            }
            PairPhase::Comparing => self.end_comparison(),
            PairPhase::CatchingUp | PairPhase::InSync if self.must_change_second() => self.separate(),
            PairPhase::CatchingUp | PairPhase::Growing => self.await_sync(),
            PairPhase::InSync if self.is_move_finishing() => self.enter(PairPhase::HandingOver),
            PairPhase::InSync if self.must_grow() => {
                self.pair.bytes = self.pair.wanted_bytes;
                self.enter(PairPhase::Growing);
            }
            PairPhase::HandingOver if !self.is_move_finishing() => self.enter(PairPhase::InSync),
            PairPhase::InSync | PairPhase::HandingOver => {}
        }
    }

    fn enter(&mut self, phase: PairPhase) {
        self.volume.enter_phase(self.pair, phase, self.plan.now());
    }

    fn has_lasted(&mut self, time: Duration) -> bool {
        self.plan.has_come(self.plan.at_the_latest(self.pair.since).plus(time))
    }

    /// The report of a node that is up, and has followed the present order.
    fn answer(&self, side: &PairSide) -> Option<&'a BlockCopy> {
        if !is_ready(self.view, &side.node) {
            return None;
        }
        answer_of(self.view, side, self.volume.status.replication.epoch)
    }

    fn home_device(&self) -> Option<DrbdDevice> {
        self.answer(&self.pair.home)?.device
    }

    fn second_answer(&self) -> Option<&'a BlockCopy> {
        self.answer(self.pair.second.as_ref()?)
    }

    fn is_move_finishing(&self) -> bool {
        self.volume.status.moving.as_ref().is_some_and(Move::is_finishing)
    }

    fn must_change_second(&mut self) -> bool {
        let is_at_rest = self.home_device().is_some() && !self.is_move_finishing();
        is_at_rest
            && seconds::successor(self.plan, self.records, self.group, self.volume, self.pair).is_some()
            && !self.awaits_moved_tasks()
    }

    /// Whether the tasks have yet to start after a move. A change of the second copy would hold them up.
    fn awaits_moved_tasks(&mut self) -> bool {
        let Some(moved_at) = self.volume.status.moved_at else { return false };
        let is_starting = |used: &Use| used.slot.is_some() && !used.tasks.iter().any(|task| self.view.is_up(task));
        self.group.uses.iter().any(|used| is_starting(used))
            && !self.plan.has_come(self.plan.at_the_latest(moved_at).plus(START_AWAITED))
    }

    fn must_grow(&self) -> bool {
        let wanted = self.pair.wanted_bytes;
        let has_room = |side: &PairSide| self.answer(side).is_some_and(|copy| copy.note.reserved_bytes >= wanted);
        let is_too_small = self.home_device().is_some_and(|device| device.is_writable() && device.bytes < wanted);
        is_too_small && self.volume.status.moving.is_none() && self.pair.sides().all(has_room)
    }

    /// Whether the link or a disk has failed. A node that is down proves nothing: its kernel may go on without skep.
    fn has_failed(&mut self) -> bool {
        let view = self.view;
        let is_home_lost = view.is_node_lost(&self.pair.home.node);
        let witness = if is_home_lost { self.pair.second.as_ref() } else { Some(&self.pair.home) };
        let Some(witness) = witness.filter(|side| is_ready(view, &side.node)) else { return false };
        let Some(BlockCopy { note, device: Some(device), problem, .. }) = copy_of(view, witness) else { return true };
        let has_tried = self.pair.link.as_ref().is_some_and(|link| link.epoch == note.connected_in);
        let is_stuck =
            problem.is_some() && note.epoch != self.volume.status.replication.epoch && self.has_lasted(HOME_AWAITED);
        match device.link {
            // To disconnect would freeze a home that no order reaches.
            PeerLink::Up { .. } if is_home_lost => false,
            PeerLink::Up { peer_disk, .. } => {
                let is_lagging =
                    self.pair.phase.has_both() && self.pair.phase != PairPhase::Growing && !device.is_in_sync();
                is_lagging || is_stuck || device.disk == DiskState::Failed || peer_disk == DiskState::Failed
            }
            PeerLink::Off if has_tried => true,
            PeerLink::Off | PeerLink::Connecting => {
                let is_one_lost = self.pair.sides().any(|side| view.is_node_lost(&side.node));
                self.pair.phase.has_both() || device.is_frozen || is_one_lost || self.has_lasted(CONNECTION_AWAITED)
            }
        }
    }

    fn separate(&mut self) {
        let was_in_sync = matches!(self.pair.phase, PairPhase::InSync | PairPhase::HandingOver);
        self.enter(PairPhase::Separating { was_in_sync });
    }

    fn arbitrate(&mut self, was_in_sync: bool) {
        let view = self.view;
        let home = Evidence::of(self.pair, self.answer(&self.pair.home));
        let second = Evidence::of(self.pair, self.second_answer());
        let has_disk =
            copy_of(view, &self.pair.home).and_then(|copy| copy.device).is_some_and(|device| device.disk.is_whole());
        let is_home_awaited = has_disk && !view.is_node_lost(&self.pair.home.node) && !self.has_lasted(HOME_AWAITED);
        match arbiter::choose(home, second, was_in_sync, is_home_awaited) {
            Choice::Home => self.enter(PairPhase::Alone),
            Choice::Second => {
                self.take_over();
                self.enter(PairPhase::Alone);
            }
            Choice::Compare => _ = self.connect(PairPhase::Comparing),
            Choice::Wait => {}
        }
    }

    fn take_over(&mut self) {
        self.pair.takeover = Some(Takeover { at: self.plan.now(), from: self.pair.home.node.clone() });
        (self.volume.spec.move_to, self.volume.status.moving) = (None, None);
        self.volume.swap_sides(self.pair);
    }

    /// Two connected copies that both have their disks have agreed on the newer one, which is up to date.
    fn end_comparison(&mut self) {
        match self.home_device().map(|device| (device.disk, device.peer_disk())) {
            Some((DiskState::UpToDate, Some(_))) => {}
            Some((DiskState::Behind, Some(DiskState::UpToDate))) => self.take_over(),
            _ => return,
        }
        self.pair.trusted_before = self.volume.status.replication.epoch;
        self.enter(PairPhase::CatchingUp);
    }

    /// Chooses the second copy's node, and connects the two once the home writes alone and the second is attached.
    fn find_company(&mut self) {
        let Some(BlockCopy { note, device: Some(home), .. }) = self.answer(&self.pair.home) else { return };
        if !home.is_writable() {
            return;
        }
        if note.reserved_bytes >= self.pair.wanted_bytes {
            self.pair.bytes = self.pair.wanted_bytes;
        }
        if let Some(node) = seconds::successor(self.plan, self.records, self.group, self.volume, self.pair) {
            seconds::replace(self.volume, self.pair, node, self.plan.now());
            return self.enter(PairPhase::Alone);
        }
        let Some(BlockCopy { note, device: Some(second), .. }) = self.second_answer() else { return };
        let have_one_size = home.bytes >= self.pair.bytes && note.bytes >= self.pair.bytes;
        if have_one_size
            && !second.is_primary
            && second.disk != DiskState::Failed
            && self.connect(PairPhase::CatchingUp)
        {
            self.pair.trusted_before = self.volume.status.replication.epoch;
        }
    }

    /// Begins a phase with a new link. Returns false if that has to wait.
    fn connect(&mut self, phase: PairPhase) -> bool {
        if !self.has_lasted(RETRY_STEP.saturating_mul(self.pair.failed_joins).min(LONGEST_RETRY)) {
            return false;
        }
        let Some(mut link) = links::new(self.view, self.records, self.pair, self.ids) else { return false };
        self.enter(phase);
        link.epoch = self.volume.status.replication.epoch;
        self.pair.link = Some(link);
        true
    }

    /// The home's own word counts, because it is the home that must freeze from now on.
    fn await_sync(&mut self) {
        let Some(home) = self.home_device() else { return };
        let is_growing = self.pair.phase == PairPhase::Growing && home.bytes < self.pair.bytes;
        if !home.is_in_sync() || is_growing {
            return;
        }
        self.pair.failed_joins = 0;
        let mut replaced = std::mem::take(&mut self.pair.replaced);
        // A host that has joined again has its copy under another node's id.
        let copies = all_copies(self.view, &self.volume.name).map(|(side, _)| side);
        replaced.extend(Vec::from_iter(copies.filter(|side| replaced.iter().any(|old| old.key == side.key))));
        for PairSide { node, key } in replaced {
            self.volume.status.discard(node, key);
        }
        self.enter(PairPhase::InSync);
    }
}
