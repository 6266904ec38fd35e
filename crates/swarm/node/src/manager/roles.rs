//! Joins, leaves and demotions of managers, which only the leader carries out.
//!
//! The node object in the swarm's state holds the role that a node should have, and Raft holds the list of voters. This
//! module makes the two agree. A node is a voter only while its node object lists it as a manager. So a new manager is
//! recorded in its node object before it becomes a voter, and a departing manager stops being a voter before that
//! record is removed.
//!
//! If a demotion is interrupted, the next leader finishes it. If a promotion is interrupted, the promoted node asks to
//! join again.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use skep_consensus::{Consensus, Error, MemberRole, Peer, ProposeError};
use skep_control::membership::{self, Members, RoleStep};
use skep_model::nodes::node::{ManagerInfo, Reachability, Role};
use skep_model::{NodeId, Timestamp};
use skep_os::locked;
use skep_store::{Batch, Change, View};

use super::formats::Formats;
use super::peers::PeerPool;
use crate::boxed;
use crate::clock::now;
use crate::loops::{LeaderLoop, LoopHandle, LoopSpec, MakeLoop};

/// Retry delay, as in swarmkit's role manager.
const RETRY: Duration = Duration::from_secs(1);
/// Deadline of one attempt to transfer leadership. Two healthy managers need a tenth of it.
const HAND_OVER_DEADLINE: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub(crate) enum RoleError {
    #[error("this manager does not lead")]
    NotLeading,
    #[error("this node is not to be a manager")]
    Unwanted,
    /// swarmkit's `ErrCannotRemoveMember`.
    #[error("can't remove member from the raft: this would result in a loss of quorum")]
    LosesQuorum,
    #[error("leadership could not be handed over")]
    NoSuccessor,
    #[error(transparent)]
    Consensus(#[from] Error),
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// The managers in consensus, and the operations that change them.
pub(crate) struct Roster {
    consensus: Consensus,
    peers: Arc<PeerPool>,
    /// Managers that are joining: members of consensus that do not vote yet.
    joining: Mutex<BTreeSet<u64>>,
}

/// Removes a Raft id from [`Roster::joining`] when dropped.
struct Entering<'a>(&'a Roster, u64);

impl Drop for Entering<'_> {
    fn drop(&mut self) {
        locked(&self.0.joining).remove(&self.1);
    }
}

impl Roster {
    pub(super) fn new(consensus: Consensus, peers: Arc<PeerPool>) -> Self {
        Self { consensus, peers, joining: Mutex::default() }
    }

    pub(super) fn formats(&self) -> Arc<Formats> {
        self.peers.formats.clone()
    }

    /// Adds a manager to consensus, as a learner until it has the log. A repeated call updates its address. A node that
    /// comes with another Raft id has lost its log, so the old id is removed.
    pub(super) async fn join(&self, node_id: &NodeId, peer: ManagerInfo) -> Result<(), RoleError> {
        let leadership = self.consensus.leadership().borrow().clone();
        if !leadership.is_leader {
            return Err(RoleError::NotLeading);
        }
        let view = self.consensus.view();
        let node = view.node(node_id).filter(|n| n.spec.role == Role::Manager).ok_or(RoleError::Unwanted)?;
        locked(&self.joining).insert(peer.raft_id);
        let _entering = Entering(self, peer.raft_id);
        if let Some(old) = node.manager.as_ref().map(|m| m.raft_id).filter(|id| *id != peer.raft_id) {
            self.consensus.remove(old).await?;
        }
        self.consensus.add_learner(Peer { raft_id: peer.raft_id, address: peer.address.to_string() }).await?;
        // A host that the leader cannot reach is never listed as a manager.
        self.consensus.wait_caught_up(peer.raft_id).await?;
        self.seat(leadership.term, node_id, &peer).await?;
        self.consensus.promote(peer.raft_id).await?;
        tracing::info!(node.id = %node_id, "manager joined");
        Ok(())
    }

    /// Tries again at once if the node's object has changed, which its new session often does at this time.
    async fn seat(&self, term: u64, node_id: &NodeId, peer: &ManagerInfo) -> Result<(), RoleError> {
        let version = |view: &View| view.node(node_id).map(|node| node.meta.version);
        loop {
            let view = self.consensus.view();
            let batch = membership::seat(&view, node_id, peer.clone(), now()).ok_or(RoleError::Unwanted)?;
            match self.consensus.propose_as_leader(term, batch).await {
                Err(ProposeError::Refused(_)) if version(&self.consensus.view()) != version(&view) => {}
                written => return Ok(written.map(drop)?),
            }
        }
    }

    /// Removes a manager that leaves from consensus. Its object keeps the role, as in Docker.
    pub(super) async fn leave(&self, node_id: &NodeId) -> Result<(), RoleError> {
        let leadership = self.consensus.leadership().borrow().clone();
        if !leadership.is_leader {
            return Err(RoleError::NotLeading);
        }
        let raft_id = self.consensus.view().node(node_id).and_then(|n| n.manager.as_ref().map(|m| m.raft_id));
        if let Some(raft_id) = raft_id {
            self.consensus.remove(raft_id).await?;
            self.write(leadership.term, vec![Change::SetNodeManager { node_id: node_id.clone(), manager: None }])
                .await?;
        }
        Ok(())
    }

    /// Returns true if the others keep their quorum without this manager.
    pub(crate) fn can_remove(&self, raft_id: u64) -> bool {
        // A manager that has only just joined is unknown, and counts as reached.
        membership::can_remove(&self.voters(), raft_id, |id| self.reachability(id) != Reachability::Unreachable)
    }

    fn voters(&self) -> Vec<u64> {
        let voters = self.consensus.members().into_iter().filter(|m| m.role == MemberRole::Voter);
        voters.map(|m| m.peer.raft_id).collect()
    }

    /// Reachability as seen from this manager.
    pub(crate) fn reachability(&self, raft_id: u64) -> Reachability {
        if raft_id == self.consensus.raft_id() { Reachability::Reachable } else { self.peers.reachability(raft_id) }
    }

    /// Reachability as users see it. They take "reachable" to mean that another manager may fail, so a manager that
    /// does not vote yet is unknown.
    pub(crate) fn listed_reachability(&self, raft_id: u64) -> Reachability {
        match self.reachability(raft_id) {
            Reachability::Reachable if !self.consensus.is_promoted(raft_id) => Reachability::Unknown,
            reachability => reachability,
        }
    }

    /// Transfers leadership to the voter with the newest log. Does nothing if this manager does not lead.
    pub(crate) async fn hand_over(&self) -> Result<(), RoleError> {
        if !self.consensus.leadership().borrow().is_leader {
            return Ok(());
        }
        let own = self.consensus.raft_id();
        let mut heirs = self.consensus.members();
        heirs.retain(|m| {
            m.role == MemberRole::Voter
                && m.peer.raft_id != own
                && self.peers.reachability(m.peer.raft_id) != Reachability::Unreachable
        });
        heirs.sort_by_key(|m| (std::cmp::Reverse(m.matched_index), m.heard_ms_ago));
        for heir in heirs {
            let handed = self.consensus.transfer_leader(heir.peer.raft_id);
            match tokio::time::timeout(HAND_OVER_DEADLINE, handed).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => tracing::debug!(%error, "leadership was not handed over"),
                Err(_) => {}
            }
            if !self.consensus.leadership().borrow().is_leader {
                return Ok(());
            }
        }
        Err(RoleError::NoSuccessor)
    }

    /// Reads the members before the view; [`Members`] has the reason.
    fn steps(&self) -> Vec<RoleStep> {
        let all = self.consensus.members().into_iter().map(|m| m.peer.raft_id).collect();
        let joining = locked(&self.joining).clone();
        let members = Members { own: self.consensus.raft_id(), all, joining };
        membership::role_steps(&self.consensus.view(), &members, |raft_id| self.can_remove(raft_id))
    }

    async fn perform(&self, term: u64, step: RoleStep) -> Result<(), RoleError> {
        match step {
            RoleStep::HandOver(_) => self.hand_over().await,
            RoleStep::Keep(_) => Err(RoleError::LosesQuorum),
            RoleStep::Remove(raft_id, changes) => {
                self.consensus.remove(raft_id).await?;
                tracing::info!(raft_id, "removed a manager from consensus");
                if !changes.is_empty() {
                    self.write(term, changes).await?;
                }
                Ok(())
            }
            RoleStep::Unseat { node_id, version } => {
                let batch = membership::unseat(node_id, version, now());
                Ok(self.consensus.propose_as_leader(term, batch).await.map(drop)?)
            }
        }
    }

    async fn write(&self, term: u64, changes: Vec<Change>) -> Result<(), ProposeError> {
        self.consensus.propose_as_leader(term, Batch::new(now(), changes)).await.map(drop)
    }
}

pub(super) const LOOP: LoopSpec = LoopSpec {
    name: "managers",
    is_outward: false,
    debounce: Duration::ZERO,
    is_concerned: |event| membership::changes_roles(std::slice::from_ref(event)),
};

pub(super) fn make(roster: &Arc<Roster>, term: u64) -> MakeLoop {
    let roster = roster.clone();
    Box::new(move || Box::new(Roles { roster: roster.clone(), term }))
}

struct Roles {
    roster: Arc<Roster>,
    term: u64,
}

#[boxed]
impl LeaderLoop for Roles {
    /// The members of consensus change without an event, so a step is always due.
    async fn step(&mut self, _: View, _: &LoopHandle) -> skep_cluster::Result<Option<Timestamp>> {
        let (mut tried, mut failure) = (Vec::new(), None);
        while let Some(step) = self.roster.steps().into_iter().find(|step| !tried.contains(step)) {
            if let Err(error) = self.roster.perform(self.term, step.clone()).await {
                tracing::warn!(?step, %error, "cannot change the managers yet");
                // A demotion may wait for as long as another manager is away.
                if !matches!(error, RoleError::LosesQuorum) {
                    failure = Some(super::internal(error));
                }
            }
            tried.push(step);
        }
        failure.map_or(Ok(Some(now().plus(RETRY))), Err)
    }
}
