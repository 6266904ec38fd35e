//! Chooses which copy of a replicated volume continues after a failure. Timeouts decide only between copies that both
//! have every write.
//!
//! A report counts if the host has disconnected in this epoch. From then on nothing reaches its disk but through
//! itself, so the report stays true.
//!
//! A copy is *unbroken* if its disk has been attached ever since the copies were last allowed to connect.
//!
//! - An unbroken home has every write, because each went through it.
//! - An unbroken second that was in sync has every write too. The home freezes when it loses such a peer, and only the
//!   phase `Alone` thaws it. But DRBD drops a failed disk and goes on without asking anybody, on either side. So a
//!   copy that was attached again proves nothing, even if it is whole.
//! - A copy that is behind has begun to catch up from the other, so the other has every write.
//! - Otherwise both must be there, and DRBD compares their generations.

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
