//! Decides a host's next step for its copy of a replicated volume, which DRBD mirrors between two hosts (ADR 0054).
//!
//! After a failure, the leader chooses which of the two copies stays in use. DRBD may freeze writes until then. The
//! leader sends each host an *order*, which names a phase. In the phase `Alone`, one copy goes on without the other.
//! The leader's choice is safe because every host keeps these rules:
//!
//! 1. The host never carries out an order of the leader that is older than the last order it has carried out.
//! 2. The host resumes frozen writes, or forces its copy to be DRBD's primary, only in the phase `Alone`, and only
//!    while the copy is disconnected from the other copy.
//! 3. The host attaches its disk to DRBD only while the order keeps the copies disconnected. It first records the
//!    order's epoch (sequence number), and reports that epoch to the leader. A disk may have missed writes while it was
//!    detached, and the epoch tells the leader which disk has been attached again.
//! 4. The host never resumes the frozen writes of a copy that the leader has decided against. The host kills the
//!    writing processes, and then fails their writes.

#[cfg(test)]
mod tests;

use skep_model::data::volume::replication::{
    CopyContent, CopyNote, CopyOrder, CopyRole, DiskState, DrbdDevice, LinkOrder, PairPhase, PeerLink,
};
use skep_model::data::volume::{Marker, OrderKind, VolumeOrder};
use skep_model::{Labels, Timestamp};

/// Everything that the host knows of one copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyState {
    pub note: CopyNote,
    pub device: Option<DrbdDevice>,
    /// True if its file system is mounted.
    pub is_mounted: bool,
    pub offer: Offer,
    /// True while a container has its files mounted.
    pub has_users: bool,
    /// True while a step is under way for which [`Step::uses_files`] holds.
    pub is_busy: bool,
}

/// The state of the engine's volume that stands for a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Offer {
    /// The engine has no volume for this copy.
    Absent,
    /// It has one, but containers cannot get the files, as after a boot.
    Closed,
    Open(Marker),
    /// A user has removed the volume under the order's marker, and the leader has yet to hear of it.
    Removed,
}

/// A change of one copy. The caller stores [`Step::note_before`], takes the step, and stores [`Step::note_after`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Allocate the files and DRBD's metadata. The copy exists with this note, or not at all.
    Create(CopyNote),
    /// Only store this note.
    Note(CopyNote),
    /// Give the files to the kernel, as a disconnected secondary.
    Attach,
    /// If both copies have changed, the one with `gives_way` is overwritten.
    Connect {
        link: LinkOrder,
        gives_way: bool,
    },
    /// Break the link by force. An orderly end would tell a primary that it may go on alone.
    Disconnect,
    Promote {
        is_forced: bool,
    },
    Demote,
    /// Let frozen writes complete. With `kills_users`, no program learns that they have.
    Thaw {
        kills_users: bool,
    },
    /// Close the offer, kill every process of its users, detach the disk by force, and only then resume.
    Abort,
    /// Take the device out of the kernel.
    Down,
    /// Allocate room behind the file's end.
    Reserve(u64),
    /// Lengthen the file, and its loop device.
    Extend(u64),
    /// Have DRBD use the whole file.
    Resize {
        is_alone: bool,
    },
    Format(u64),
    Mount,
    GrowFileSystem(u64),
    /// Make the files the engine's volume. A folder that has the name is set aside, once no container uses it.
    Offer {
        marker: Marker,
        labels: Labels,
    },
    /// Remove the engine's volume, unless a container uses it. The files stay on the device.
    Withdraw,
    Unmount,
    Delete,
}

impl Step {
    /// Whether it hangs while the device is frozen. It then runs beside the other steps, one of which ends the freeze.
    pub fn uses_files(&self) -> bool {
        matches!(
            self,
            Self::Format(_)
                | Self::Mount
                | Self::GrowFileSystem(_)
                | Self::Offer { .. }
                | Self::Withdraw
                | Self::Unmount
        )
    }

    /// Changes the note as it must be on the disk before the step begins.
    pub fn note_before(&self, note: &mut CopyNote) {
        match self {
            Self::Note(new) => note.clone_from(new),
            Self::Attach => note.attached_in = note.epoch,
            Self::Connect { link, .. } => note.connected_in = link.epoch,
            _ => {}
        }
    }

    /// Changes the note for a step that has succeeded.
    pub fn note_after(&self, note: &mut CopyNote) {
        match *self {
            Self::Reserve(bytes) => note.reserved_bytes = bytes,
            Self::Extend(bytes) => (note.bytes, note.reserved_bytes) = (bytes, note.reserved_bytes.max(bytes)),
            Self::Format(bytes) => (note.content, note.formatted_bytes) = (CopyContent::Unfinished, bytes),
            Self::GrowFileSystem(bytes) => note.formatted_bytes = bytes,
            _ => {}
        }
    }
}

/// Returns the step that makes the ordered copy of the volume `name`, which the host does not have.
///
/// A second copy is made only while the home has all writes. Otherwise a disk that is not mounted yet would pass for
/// one that was behind.
pub fn creation(name: &str, order: &VolumeOrder) -> Option<Step> {
    let copy = order.replication.copy.as_ref()?;
    let content = match (copy.role, copy.phase) {
        (CopyRole::Filling, _) => CopyContent::Nothing,
        (CopyRole::Second, PairPhase::Alone) => CopyContent::Data,
        (_, _) => return None,
    };
    let epoch = order.replication.epoch;
    Some(Step::Create(CopyNote {
        name: name.to_owned(),
        id: order.id.clone(),
        epoch,
        was_home: copy.role != CopyRole::Second,
        attached_in: epoch,
        connected_in: 0,
        content,
        bytes: copy.bytes,
        reserved_bytes: copy.bytes,
        formatted_bytes: 0,
        set_aside_at: None,
    }))
}

/// Returns the next step for the copy `key`, under the order about its volume. Without an order it stays as it is.
pub fn next_step(key: &str, order: &VolumeOrder, state: &CopyState, now: Timestamp) -> Option<Step> {
    let note = &state.note;
    let step = match order.replication.copy.as_ref().filter(|copy| copy.key == key) {
        None if note.set_aside_at.is_some() => order.discard.contains(key).then_some(Step::Delete),
        _ if note.id == order.id && note.epoch > order.replication.epoch => None,
        None => set_aside(state, now),
        Some(copy) => follow(order, copy, state),
    };
    step.filter(|step| can_begin(step, state))
}

/// Returns the next step of a host that leaves its swarm. The copy's data stays.
pub fn step_to_leave(state: &CopyState) -> Option<Step> {
    take_down(state).filter(|step| can_begin(step, state))
}

/// Whether the files of a conversion are to be copied now. Those of `Emptying` are done when their folder is set aside.
pub fn must_convert(key: &str, order: &VolumeOrder, state: &CopyState) -> bool {
    match order.replication.copy.as_ref().filter(|copy| copy.key == key).map(|copy| copy.role) {
        Some(CopyRole::Filling) => state.is_mounted && state.note.content == CopyContent::Unfinished,
        Some(CopyRole::Emptying) => matches!(state.offer, Offer::Open(_)),
        Some(CopyRole::Home | CopyRole::Second) | None => false,
    }
}

fn can_begin(step: &Step, state: &CopyState) -> bool {
    let needs_rest = step.uses_files() || matches!(step, Step::Demote | Step::Down | Step::Delete);
    let waits_for_users = *step == Step::Withdraw && state.has_users;
    !(waits_for_users || (state.is_busy && needs_rest))
}

fn follow(order: &VolumeOrder, copy: &CopyOrder, state: &CopyState) -> Option<Step> {
    let note = &state.note;
    let new_link = copy.link.as_ref().filter(|link| link.epoch != note.connected_in);
    if let Some(device) = state.device {
        if device.link != PeerLink::Off && (copy.link.is_none() || new_link.is_some()) {
            return Some(Step::Disconnect);
        }
        let has_lost = copy.role == CopyRole::Second && device.is_primary;
        if has_lost && device.link == PeerLink::Off && device.disk != DiskState::Failed {
            return Some(Step::Abort);
        }
        if has_lost || (device.disk == DiskState::Failed && copy.link.is_none()) {
            return take_down(state);
        }
    }
    let followed = CopyNote {
        id: order.id.clone(),
        epoch: order.replication.epoch,
        was_home: copy.role != CopyRole::Second,
        set_aside_at: None,
        ..note.clone()
    };
    if followed != *note {
        return Some(Step::Note(followed));
    }
    let Some(device) = state.device else { return copy.link.is_none().then_some(Step::Attach) };
    if let Some(link) = new_link {
        return Some(Step::Connect { link: link.clone(), gives_way: copy.role == CopyRole::Second });
    }
    let for_role = match (copy.role, copy.phase) {
        (CopyRole::Second, _) => close(state),
        (_, PairPhase::Separating { .. } | PairPhase::Comparing) => None,
        (_, PairPhase::HandingOver) => close(state).or(device.is_primary.then_some(Step::Demote)),
        (_, _) if device.is_writable() => serve(order, copy, state, device),
        (_, _) => become_writable(copy, note, device),
    };
    for_role.or_else(|| grow(copy, state, device))
}

fn become_writable(copy: &CopyOrder, note: &CopyNote, device: DrbdDevice) -> Option<Step> {
    if copy.phase != PairPhase::Alone {
        let may_promote = !device.is_primary && device.disk == DiskState::UpToDate && device.peer_disk().is_some();
        return may_promote.then_some(Step::Promote { is_forced: false });
    }
    if device.is_frozen {
        return Some(Step::Thaw { kills_users: copy.bars_writes });
    }
    (device.disk.is_whole() || is_blank(copy, note)).then_some(Step::Promote { is_forced: true })
}

fn is_blank(copy: &CopyOrder, note: &CopyNote) -> bool {
    copy.role == CopyRole::Filling && note.content == CopyContent::Nothing
}

/// Returns the next step from a writable device to a volume that containers can mount.
fn serve(order: &VolumeOrder, copy: &CopyOrder, state: &CopyState, device: DrbdDevice) -> Option<Step> {
    let OrderKind::Keep { epoch, labels, .. } = &order.kind else { return None };
    if is_blank(copy, &state.note) {
        return Some(Step::Format(device.bytes));
    }
    if !state.is_mounted {
        return Some(Step::Mount);
    }
    let marker = order.marker(*epoch);
    let is_done =
        copy.role == CopyRole::Filling || state.offer == Offer::Removed || state.offer == Offer::Open(marker.clone());
    (!is_done).then(|| Step::Offer { marker, labels: labels.clone() })
}

/// Growth comes last, so that a full disk holds up nothing else.
fn grow(copy: &CopyOrder, state: &CopyState, device: DrbdDevice) -> Option<Step> {
    let note = &state.note;
    if note.bytes < copy.bytes {
        return Some(Step::Extend(copy.bytes));
    }
    let is_alone = copy.phase == PairPhase::Alone;
    let may_resize = is_alone || (copy.phase == PairPhase::Growing && device.is_in_sync());
    if device.is_writable() && may_resize && device.bytes < copy.bytes {
        return Some(Step::Resize { is_alone });
    }
    if device.is_writable() && state.is_mounted && note.formatted_bytes < device.bytes {
        return Some(Step::GrowFileSystem(device.bytes));
    }
    (note.reserved_bytes < copy.wanted_bytes).then_some(Step::Reserve(copy.wanted_bytes))
}

/// Returns the next step for a copy that the leader no longer counts.
fn set_aside(state: &CopyState, now: Timestamp) -> Option<Step> {
    let note = &state.note;
    if let Some(device) = state.device {
        // The peer's tasks are stopping, and would freeze without this copy.
        if matches!(device.link, PeerLink::Up { is_peer_primary: true, .. }) {
            return None;
        }
        if device.disk == DiskState::Behind && note.content == CopyContent::Data {
            return Some(Step::Note(CopyNote { content: CopyContent::Nothing, ..note.clone() }));
        }
    }
    Some(take_down(state).unwrap_or_else(|| match note.content {
        CopyContent::Data => Step::Note(CopyNote { set_aside_at: Some(now), ..note.clone() }),
        CopyContent::Nothing | CopyContent::Unfinished => Step::Delete,
    }))
}

/// Returns the next step towards a copy that is only files. Users of a device that works may end in their own time.
fn take_down(state: &CopyState) -> Option<Step> {
    let Some(device) = state.device else { return close(state) };
    let is_connected = device.link != PeerLink::Off;
    if device.is_frozen || (device.disk == DiskState::Failed && state.has_users) {
        return Some(if is_connected { Step::Disconnect } else { Step::Abort });
    }
    Some(match close(state) {
        Some(step) => step,
        None if is_connected && device.is_primary => Step::Demote,
        None if is_connected => Step::Disconnect,
        None => Step::Down,
    })
}

fn close(state: &CopyState) -> Option<Step> {
    match state.offer {
        Offer::Closed | Offer::Open(_) => Some(Step::Withdraw),
        Offer::Absent | Offer::Removed => state.is_mounted.then_some(Step::Unmount),
    }
}
