//! Raft membership changes. They go through the leader one at a time, and a new member joins as a non-voting learner
//! first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers, Instant as _};
use tokio::time::Instant;

use crate::boxed;
use crate::error::Error;
use crate::handle::{Consensus, peer_of};
use crate::member::{Member, MemberRole, Peer};
use crate::types::Types;

/// Retry delay of a membership change that was refused for a passing reason, such as an election or another change.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

impl Consensus {
    /// Adds a manager as a learner, which receives the log but does not count for the quorum. Returns once that is
    /// committed. A repeated call is allowed, and can change the address.
    #[boxed]
    pub async fn add_learner(&self, peer: Peer) -> Result<(), Error> {
        let node = BTreeMap::from([(peer.raft_id, BasicNode::new(&peer.address))]);
        let known = self.members().into_iter().any(|member| member.peer.raft_id == peer.raft_id);
        let change = if known { ChangeMembers::SetNodes(node) } else { ChangeMembers::AddNodes(node) };
        self.change(change).await
    }

    /// Makes a learner a voter, after it has received (nearly) the whole log, because a voter that lags would delay
    /// commits.
    #[boxed]
    pub async fn promote(&self, raft_id: u64) -> Result<(), Error> {
        self.wait_caught_up(raft_id).await?;
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([raft_id]))).await
    }

    /// Removes a voter or learner for good; no error if it is gone already. The removed manager is not told. Its Raft
    /// id must never be used again.
    #[boxed]
    pub async fn remove(&self, raft_id: u64) -> Result<(), Error> {
        let members = self.members();
        let Some(member) = members.iter().find(|member| member.peer.raft_id == raft_id) else { return Ok(()) };
        let voters = members.iter().filter(|member| member.role == MemberRole::Voter).count();
        match member.role {
            MemberRole::Voter if voters == 1 => Err(Error::Refused("the last manager cannot be removed".to_owned())),
            MemberRole::Voter => self.change(ChangeMembers::RemoveVoters(BTreeSet::from([raft_id]))).await,
            MemberRole::Learner => self.change(ChangeMembers::RemoveNodes(BTreeSet::from([raft_id]))).await,
        }
    }

    /// Returns the members in the newest known membership, by Raft id.
    pub fn members(&self) -> Vec<Member> {
        let metrics = self.inner.raft.metrics();
        let now = metrics.borrow_watched();
        let membership = now.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let matched = |id: &u64| {
            if *id == now.id {
                return now.last_log_index;
            }
            now.replication.as_ref()?.get(id)?.as_ref().map(|log_id| log_id.index)
        };
        let heard = |id: &u64| {
            let heard = now.heartbeat.as_ref()?.get(id)?.as_ref()?;
            u64::try_from(heard.elapsed().as_millis()).ok()
        };
        let member = |(id, node): (&u64, &BasicNode)| Member {
            peer: Peer { raft_id: *id, address: node.addr.clone() },
            role: if voters.contains(id) { MemberRole::Voter } else { MemberRole::Learner },
            is_leader: now.current_leader == Some(*id),
            matched_index: matched(id),
            heard_ms_ago: heard(id),
        };
        membership.nodes().map(member).collect()
    }

    /// Waits until the other members or their addresses differ from `known`.
    #[boxed]
    pub async fn members_beside(&self, known: &[Peer]) {
        let mut metrics = self.inner.raft.server_metrics();
        loop {
            let same = {
                let now = metrics.borrow_watched();
                let others = now.membership_config.membership().nodes().filter(|(id, _)| **id != now.id);
                others
                    .map(|(id, node)| (*id, node.addr.as_str()))
                    .eq(known.iter().map(|peer| (peer.raft_id, peer.address.as_str())))
            };
            if !same {
                return;
            }
            if metrics.changed().await.is_err() {
                // Consensus has stopped, so no member will be added any more.
                return std::future::pending().await;
            }
        }
    }

    /// Transfers leadership to another voter and waits until that one leads. A leader should call this before it shuts
    /// down.
    #[boxed]
    pub async fn transfer_leader(&self, to: u64) -> Result<(), Error> {
        match self.members().iter().find(|member| member.peer.raft_id == to) {
            None => return Err(Error::NoSuchMember { raft_id: to }),
            Some(member) if member.role == MemberRole::Learner => {
                return Err(Error::Refused(format!("raft member {to} is a learner and cannot lead")));
            }
            Some(_) => {}
        }
        if !self.leadership().borrow().is_leader {
            return Err(self.not_leader());
        }
        self.inner.raft.trigger().transfer_leader(to).await.map_err(|fatal| self.stopped(&fatal))?;
        let mut leadership = self.leadership();
        let handed_over = leadership.wait_for(|now| now.leader.as_ref().is_some_and(|leader| leader.raft_id == to));
        match tokio::time::timeout(self.inner.config.timing.leader_wait, handed_over).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::Stopped("it is shut down".to_owned())),
            Err(_) => Err(Error::Timeout("handing over leadership")),
        }
    }

    /// Calls `signal` at once, and after every change of the members, their roles or the leader, until consensus stops.
    pub async fn follow_roles(&self, signal: impl Fn()) {
        let mut metrics = self.inner.raft.server_metrics();
        signal();
        while metrics.changed().await.is_ok() {
            signal();
        }
    }

    /// Returns true if a manager votes in the newest known membership.
    pub fn is_voter(&self, raft_id: u64) -> bool {
        let metrics = self.inner.raft.server_metrics();
        let now = metrics.borrow_watched();
        now.membership_config.membership().voter_ids().any(|voter| voter == raft_id)
    }

    /// Returns true if a manager's promotion is complete and committed.
    pub fn is_promoted(&self, raft_id: u64) -> bool {
        let metrics = self.inner.raft.server_metrics();
        let now = metrics.borrow_watched();
        // During a change there are two sets of voters, and the first is the old one.
        let voters = now.committed_membership_config.membership().get_joint_config();
        voters.first().is_some_and(|voters| voters.contains(&raft_id))
    }

    /// Waits until a learner has the entries that the leader has now.
    #[boxed]
    pub async fn wait_caught_up(&self, raft_id: u64) -> Result<(), Error> {
        // End of the leader's log at the time of the call. Normal replication covers later entries.
        let goal = self.inner.raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
        let deadline = Instant::now() + self.inner.config.timing.propose_timeout;
        let mut metrics = self.inner.raft.data_metrics();
        loop {
            match self.members().into_iter().find(|member| member.peer.raft_id == raft_id) {
                None => return Err(Error::NoSuchMember { raft_id }),
                Some(member) if member.role == MemberRole::Voter => return Ok(()),
                Some(member) if member.matched_index.is_some_and(|index| index >= goal) => return Ok(()),
                Some(_) if !self.inner.raft.is_leader() => return Err(self.not_leader()),
                Some(_) => {}
            }
            match tokio::time::timeout_at(deadline, metrics.changed()).await {
                Err(_) => return Err(Error::Timeout("waiting for the new manager to receive the log")),
                Ok(Err(_)) => return Err(Error::Stopped("it is shut down".to_owned())),
                Ok(Ok(())) => {}
            }
        }
    }

    async fn change(&self, change: ChangeMembers<u64, BasicNode>) -> Result<(), Error> {
        let timing = &self.inner.config.timing;
        let deadline = Instant::now() + timing.propose_timeout;
        let patience = Instant::now() + timing.leader_wait;
        loop {
            let attempt = tokio::time::timeout_at(deadline, self.inner.raft.change_membership(change.clone(), false));
            let error = match attempt.await {
                Err(_) => return Err(Error::Timeout("waiting for a quorum of managers to agree on the membership")),
                Ok(Ok(changed)) => return self.wait_shown(changed.log_id.index, deadline).await,
                Ok(Err(RaftError::Fatal(fatal))) => return Err(self.stopped(&fatal)),
                Ok(Err(RaftError::APIError(error))) => self.explain_change(error),
            };
            let passing = matches!(error, Error::NoLeader | Error::MembershipChangeInProgress);
            if !passing || Instant::now() >= patience {
                return Err(error);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Waits until [`members`](Self::members) has the membership of entry `index`.
    async fn wait_shown(&self, index: u64, deadline: Instant) -> Result<(), Error> {
        let mut metrics = self.inner.raft.metrics();
        loop {
            let shown = metrics.borrow_and_update().membership_config.log_id().is_some_and(|id| id.index >= index);
            if shown {
                return Ok(());
            }
            match tokio::time::timeout_at(deadline, metrics.changed()).await {
                Err(_) => return Err(Error::Timeout("waiting for the new membership")),
                Ok(Err(_)) => return Err(Error::Stopped("it is shut down".to_owned())),
                Ok(Ok(())) => {}
            }
        }
    }

    fn explain_change(&self, error: ClientWriteError<Types>) -> Error {
        match error {
            ClientWriteError::ForwardToLeader(forward) => match peer_of(&forward) {
                Some(leader) => Error::NotLeader { leader: Some(leader) },
                None => Error::NoLeader,
            },
            ClientWriteError::LogEntryDiscarded(_) => Error::NoLeader,
            ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
            ) => Error::MembershipChangeInProgress,
            ClientWriteError::ChangeMembershipError(ChangeMembershipError::LearnerNotFound(missing)) => {
                Error::NoSuchMember { raft_id: missing.node_id }
            }
            other => Error::Refused(other.to_string()),
        }
    }

    fn not_leader(&self) -> Error {
        let leader = self.leadership().borrow().leader.clone();
        match leader {
            Some(leader) if leader.raft_id != self.raft_id() => Error::NotLeader { leader: Some(leader) },
            _ => Error::NoLeader,
        }
    }
}
