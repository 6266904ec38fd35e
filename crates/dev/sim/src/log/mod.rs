//! The simulator's interface to the managers' replicated log. [`model`] implements it with a few rules in memory, and
//! [`raft`] with the real consensus code on a simulated disk and network.

pub(crate) mod model;
pub(crate) mod raft;

use std::sync::Arc;
use std::time::Duration;

use skep_store::{Batch, Event, Refused, View};

use crate::HostId;
use crate::net::Net;

/// Identifies a proposal.
pub(crate) type Ticket = u64;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Failure {
    Refused(Refused),
    NotLeader(Option<HostId>),
    NoLeader,
    /// It may have taken effect, or may do so later.
    Unknown(&'static str),
    /// The term that it was proposed in is over.
    TermOver,
}

#[derive(Clone, Debug)]
pub(crate) enum LogEvent {
    /// Entries come in order on each manager, without those that changed nothing.
    Applied {
        host: HostId,
        index: u64,
        events: Arc<[Event]>,
    },
    /// The manager received the entries up to `index` by other means.
    Resync {
        host: HostId,
        index: u64,
    },
    Leads {
        host: HostId,
        term: u64,
        leads: bool,
    },
    Proposed {
        host: HostId,
        ticket: Ticket,
        outcome: Result<u64, Failure>,
    },
    /// Outcome of [`Log::change`].
    Changed {
        host: HostId,
        ticket: Ticket,
        outcome: Result<(), String>,
    },
    /// The manager's disk failed. It takes no part in consensus until it is restarted.
    Stopped {
        host: HostId,
        why: String,
    },
}

/// Kind of a manager's crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Crash {
    /// The process dies; the kernel still writes what it was given.
    Process,
    /// The power fails; writes that were not flushed may be lost or torn.
    Power,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disk {
    Fine,
    /// Every flush takes this long.
    Slow(Duration),
    Full,
}

/// A change of the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Move {
    /// Adds a learner, and waits until it has the log.
    Join(HostId, u64),
    /// Makes a learner a voter.
    Promote(HostId, u64),
    Remove(u64),
    HandOver(u64),
}

/// Distance between the Raft ids of a host's successive logs, so that no id is used twice.
const GENERATION: u64 = 64;

fn raft_id(host: HostId, generation: u64) -> u64 {
    host.0 as u64 + 1 + generation * GENERATION
}

fn host_of(raft_id: u64) -> HostId {
    HostId(usize::try_from(raft_id.saturating_sub(1) % GENERATION).unwrap_or(usize::MAX))
}

pub(crate) trait Log {
    /// Returns the latest state applied on this manager; empty while it is down.
    fn view(&self, host: HostId) -> View;
    /// Returns the leader as this manager knows it.
    fn leader(&self, host: HostId) -> Option<HostId>;
    /// Sets the time for which this manager's tenure outlasts its quorum. The model ends every tenure at once.
    fn set_quorum_grace(&mut self, _: HostId, _: Duration) {}
    /// Returns true while its tenure goes on without a quorum.
    fn awaits_quorum(&self, _: HostId) -> bool {
        false
    }
    /// Proposes a batch; with a term, as its leader. [`LogEvent::Proposed`] follows, unless the manager crashes before.
    fn propose(&mut self, host: HostId, term: Option<u64>, batch: Batch) -> Ticket;
    /// Advances the time to `until`, or to the next event. Returns the new time.
    fn advance(&mut self, until: Duration, net: &Net, out: &mut Vec<LogEvent>) -> Duration;
    /// Asks a leader to change the members. [`LogEvent::Changed`] follows, unless the manager crashes before.
    fn change(&mut self, host: HostId, change: Move) -> Ticket;
    /// Returns the members' Raft ids as this manager knows them, and whether they vote.
    fn members(&self, host: HostId) -> Vec<(u64, bool)>;
    /// Returns true if this manager is a voter according to its own log.
    fn votes(&self, host: HostId) -> bool {
        self.members(host).contains(&(self.raft_id(host), true))
    }
    /// Returns true if it votes, and its log also shows that its promotion is complete.
    fn is_promoted(&self, host: HostId) -> bool {
        self.votes(host)
    }
    /// Returns the Raft id of the host's current or last log.
    fn raft_id(&self, host: HostId) -> u64;
    /// Starts a manager with an empty log and a new Raft id.
    fn begin(&mut self, host: HostId);
    /// Stops the manager and deletes its log.
    fn end(&mut self, host: HostId);
    fn start(&mut self, host: HostId);
    fn crash(&mut self, host: HostId, how: Crash);
    fn disk(&mut self, host: HostId, disk: Disk);
    /// Suspends the host's process until then.
    fn freeze(&mut self, host: HostId, until: Duration);
}
