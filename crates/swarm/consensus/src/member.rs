//! The types that describe the members of the Raft cluster, which are the swarm's managers, and the current leader.

use serde::{Deserialize, Serialize};

/// A manager's Raft id and address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub raft_id: u64,
    pub address: String,
}

/// Role of a member in consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberRole {
    /// Counts for the quorum and may lead.
    Voter,
    /// Receives the log, but does not count yet.
    Learner,
}

/// A member in the latest known membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub peer: Peer,
    pub role: MemberRole,
    pub is_leader: bool,
    /// Index of the last log entry that the member is known to have. `None` on a follower, or before the first answer.
    pub matched_index: Option<u64>,
    /// Milliseconds since the member's last answer to the leader. `None` on a follower, or before the first answer.
    pub heard_ms_ago: Option<u64>,
}

/// The current leader, as far as this manager knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    pub leader: Option<Peer>,
    /// True if this manager may decide: it leads `term`, a quorum has confirmed it, and every entry in its log is
    /// applied to its view. Becomes false as soon as it loses leadership, or no quorum has answered within the lease.
    pub is_leader: bool,
    /// True while `is_leader` is false but the tenure goes on; see [`crate::Consensus::set_quorum_grace`].
    pub awaits_quorum: bool,
    /// Number of times that this manager began to decide, which may happen repeatedly within a term.
    pub tenure: u64,
}

impl Leadership {
    /// Returns the term and the number of this manager's tenure, while that lasts.
    pub fn current_tenure(&self) -> Option<(u64, u64)> {
        (self.is_leader || self.awaits_quorum).then_some((self.term, self.tenure))
    }
}
