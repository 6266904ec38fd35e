//! Decides the steps by which a node changes between worker and manager. The node gets a certificate for the new role,
//! starts or stops its manager component, and then changes its Raft membership.
//!
//! The module also decides when a node's certificate is renewed.

use std::time::Duration;

use skep_model::nodes::node::Role;

/// First delay before a failed step is repeated; short, because a user waits for it.
pub const RETRY: Duration = Duration::from_millis(200);

/// State of the manager on this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManagerState {
    Absent,
    /// Consensus stopped after a disk failure.
    Failed,
    /// The other managers do not list it as a voter.
    Outside,
    Voting,
}

#[derive(Clone, Copy, Debug)]
pub struct RoleState {
    /// The role that the leader last asked for.
    pub wanted: Option<Role>,
    /// The role in the node's certificate.
    pub certified: Role,
    pub manager: ManagerState,
    /// The leader named a root certificate that the node has not adopted yet.
    pub root_changed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleAction {
    /// Ask a manager for a certificate. One that lags behind the leader issues it for the old role, and the node asks
    /// again.
    RenewCertificate,
    StartManager,
    StopManager,
    AdoptRoot,
    RestartConsensus,
    JoinConsensus,
}

impl RoleState {
    pub fn next_action(self) -> Option<RoleAction> {
        match (self.certified, self.manager) {
            (role, _) if self.wanted.is_some_and(|wanted| wanted != role) => Some(RoleAction::RenewCertificate),
            (Role::Manager, ManagerState::Absent) => Some(RoleAction::StartManager),
            (Role::Worker, state) if state != ManagerState::Absent => Some(RoleAction::StopManager),
            _ if self.root_changed => Some(RoleAction::AdoptRoot),
            (_, ManagerState::Failed) => Some(RoleAction::RestartConsensus),
            (_, ManagerState::Outside) => Some(RoleAction::JoinConsensus),
            (_, ManagerState::Absent | ManagerState::Voting) => None,
        }
    }
}

/// Time until a certificate is renewed: after 50 to 80 percent of its life, by `random`, so that nodes that joined
/// together do not renew together. Times are in seconds.
pub fn renew_in(issued: i64, expires: i64, now: i64, random: u16) -> Duration {
    let life = expires.saturating_sub(issued).max(0);
    let at = issued.saturating_add(life.saturating_mul(500 + i64::from(random % 301)) / 1000);
    Duration::from_secs(u64::try_from(at.saturating_sub(now)).unwrap_or(0).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_renewed_between_half_and_four_fifths_of_its_life() {
        let seconds = |now, random| renew_in(100, 1100, now, random).as_secs();
        assert_eq!([seconds(100, 0), seconds(100, 300), seconds(100, 301), seconds(5000, 0)], [500, 800, 500, 1]);
    }
}
