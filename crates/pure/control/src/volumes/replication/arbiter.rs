//! Chooses which of a replicated volume's two copies continues after a failure. If one host does not answer, the other
//! host's copy is chosen only if that copy is known to have every write.
//!
//! The *home* is the copy that the tasks use, and the *second* is its mirror. A host's report counts only if the host
//! has obeyed the leader's latest order and disconnected from the other host. From then on the other host cannot change
//! this copy, so the report stays true.
//!
//! A copy is *unbroken* if its disk has been attached ever since the copies were last allowed to connect.
//!
//! - An unbroken home has every write, because each write went through the home.
//! - An unbroken second that was in sync has every write too. The reason is that the home freezes its writes when it
//!   loses a second that is in sync. The writes resume only when the leader orders the home to go on alone (the phase
//!   `Alone`).
//! - A copy whose disk was attached again may have missed writes, even if the copy is consistent. The reason is that
//!   DRBD, on either side, drops a failed disk and continues without asking the leader.
//! - A copy that is behind has begun to catch up from the other copy, so the other copy has every write.
//! - In all other cases both copies must be available, and DRBD compares their data generations.

use skep_model::data::volume::replication::{BlockCopy, DiskState, Pair, PeerLink};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Home,
    Second,
    Compare,
    Wait,
}

/// The disk of a copy that has disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// The host has not answered, or its disk has failed.
    Unknown,
    Behind,
    /// It is whole, and may have missed writes.
    Reattached,
    Unbroken,
}

impl Evidence {
    /// `answer` is a report of the present epoch.
    pub(super) fn of(pair: &Pair, answer: Option<&BlockCopy>) -> Self {
        let Some(BlockCopy { note, device: Some(device), .. }) = answer else { return Self::Unknown };
        match device.disk {
            _ if device.link != PeerLink::Off => Self::Unknown,
            DiskState::Failed => Self::Unknown,
            DiskState::Behind => Self::Behind,
            DiskState::UpToDate if note.attached_in < pair.trusted_before => Self::Unbroken,
            DiskState::UpToDate | DiskState::Consistent => Self::Reattached,
        }
    }
}

/// While `is_home_awaited`, the second does not take over: a home that goes on needs no restart of its tasks.
pub(super) fn choose(home: Evidence, second: Evidence, was_in_sync: bool, is_home_awaited: bool) -> Choice {
    use Evidence::{Behind, Reattached, Unbroken, Unknown};
    match (home, second) {
        (Unbroken, _) | (Reattached, Behind) => Choice::Home,
        (Unknown, _) if is_home_awaited => Choice::Wait,
        (_, Unbroken) if was_in_sync => Choice::Second,
        (Behind, Unbroken | Reattached) => Choice::Second,
        (Reattached, Unbroken | Reattached) => Choice::Compare,
        (Unknown, _) | (_, Unknown) | (Behind, Behind) => Choice::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::Evidence::{Behind, Reattached, Unbroken, Unknown};
    use super::*;

    #[test]
    fn a_second_takes_over_alone_only_if_it_was_in_sync_and_is_unbroken() {
        assert_eq!(choose(Unknown, Unbroken, true, false), Choice::Second);
        assert_eq!(choose(Unknown, Unbroken, false, false), Choice::Wait);
        assert_eq!(choose(Unknown, Reattached, true, false), Choice::Wait);
        assert_eq!(choose(Unknown, Behind, true, false), Choice::Wait);
    }

    #[test]
    fn a_home_that_was_attached_again_needs_its_peer() {
        assert_eq!(choose(Reattached, Unknown, false, false), Choice::Wait);
        assert_eq!(choose(Reattached, Reattached, true, false), Choice::Compare);
        assert_eq!(choose(Reattached, Behind, false, false), Choice::Home);
    }
}
