//! Commits a batch of changes to the swarm's state through the current leader, even if the leader changes in the
//! meantime.

use std::time::Duration;

use serde_bytes::ByteBuf;
use skep_access::AuditLine;
use skep_cluster::message::{Propose, Proposed};
use skep_cluster::transport::{pack, unpack};
use skep_cluster::{NodeError, Result};
use skep_consensus::{Leadership, Peer, ProposeError};
use skep_model::ErrorKind;
use skep_model::nodes::node::Reachability;
use skep_store::{Batch, Change, Refused};
use tokio::time::Instant;
use tonic::Request;

use super::{Manager, internal};
use crate::clock::now;
use crate::failed_call::cause;

/// Deadline of a write. (In swarmkit the client sets it, by `defaultRequestTimeout`; ours is fixed.)
pub(super) const WRITE_DEADLINE: Duration = Duration::from_secs(8);
/// Time that a write waits while there is no leader. An election takes about a second.
pub(super) const LEADER_PATIENCE: Duration = Duration::from_secs(3);
/// Interval for checking who leads and whether the leader is reached.
pub(super) const LOOK_AGAIN: Duration = Duration::from_millis(20);

impl Manager {
    /// Commits a change of membership through the leader, waits until this manager's view has it, and writes it to the
    /// audit log.
    pub(crate) async fn propose(&self, batch: Batch) -> Result<u64> {
        let view = self.view();
        let audited = batch.changes.iter().filter(|change| **change != Change::Migrate);
        let lines = Vec::from_iter(audited.map(|change| AuditLine::of_change(change, &view)));
        let named = batch.named(skep_store::Request { id: rand::random(), since: view.index() });
        // Boxed, because the future of every operation contains it.
        let index = Box::pin(self.settle(named)).await?;
        self.config.audit.record(index, &lines);
        Ok(index)
    }

    /// Commits a batch in the form that the swarm stores. That of a leader's loop names its term.
    pub(crate) async fn settle(&self, mut batch: Batch) -> Result<u64> {
        batch.guard.term = batch.guard.term.or_else(crate::loops::term_of_caller);
        let view = self.view();
        let writes_resources =
            batch.changes.iter().any(|change| matches!(change, Change::Put(_) | Change::Delete { .. }));
        let original = (writes_resources && !view.is_converted()).then(|| batch.clone());
        let outcome = self.commit(view.in_stored_form(batch).map_err(NodeError::Store)?).await;
        let (Some(original), Err(NodeError::Store(refused))) = (original, &outcome) else { return outcome };
        // The old form was refused, because another write or the conversion came first. An empty batch catches up.
        let is_about_old_form = refused.kind() != ErrorKind::Invalid;
        self.commit(Batch::new(now(), Vec::new())).await?;
        match self.view().is_converted() {
            true => self.commit(original).await,
            false if is_about_old_form => Err(NodeError::Store(Refused::OutOfSequence)),
            false => outcome,
        }
    }

    /// Commits a batch. While leaders change it is sent again, always under the same name: it takes effect once, and
    /// the result is its outcome.
    async fn commit(&self, batch: Batch) -> Result<u64> {
        let begun = Instant::now();
        let deadline = begun + WRITE_DEADLINE;
        let (mut unknown, mut led) = (false, begun);
        loop {
            let leadership = self.consensus.leadership().borrow().clone();
            let outcome = match leadership.leader {
                Some(leader) if leader.raft_id != self.consensus.raft_id() => {
                    self.while_it_leads(&leader, deadline, self.forward(&leader, &batch)).await?
                }
                Some(leader) => {
                    let here = async { Ok(self.propose_here(batch.clone()).await) };
                    self.while_it_leads(&leader, deadline, here).await?
                }
                None => Proposed::NotLeader,
            };
            match outcome {
                Proposed::Applied { index } => {
                    self.wait_applied(index, deadline).await;
                    return Ok(index);
                }
                Proposed::Refused(refused) => return Err(NodeError::Store(refused)),
                Proposed::TooLarge { bytes, limit } => return Err(too_large(bytes, limit)),
                Proposed::NotLeader => {}
                Proposed::Unknown(reason) => {
                    (unknown, led) = (true, Instant::now());
                    tracing::debug!(reason, "a write goes unanswered");
                }
            }
            if Instant::now() >= deadline || led.elapsed() >= LEADER_PATIENCE {
                return Err(self.no_leader(unknown));
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    /// Commits a batch if this manager leads and a quorum answers it.
    pub(super) async fn propose_here(&self, batch: Batch) -> Proposed {
        if !self.consensus.leadership().borrow().is_leader {
            return Proposed::NotLeader;
        }
        match self.consensus.propose(batch).await {
            Ok(applied) => Proposed::Applied { index: applied.index },
            Err(ProposeError::Refused(Refused::Repeated { index })) => Proposed::Applied { index },
            Err(ProposeError::Refused(refused)) => Proposed::Refused(refused),
            Err(ProposeError::TooLarge { bytes, limit }) => Proposed::TooLarge { bytes, limit },
            Err(ProposeError::NotLeader { .. } | ProposeError::NoLeader | ProposeError::TermOver { .. }) => {
                Proposed::NotLeader
            }
            Err(error) => Proposed::Unknown(error.to_string()),
        }
    }

    async fn forward(&self, leader: &Peer, batch: &Batch) -> Result<Proposed> {
        // An older leader could not even report the reason for its refusal.
        if let Err(refused) = self.peers.formats.known().reads(&self.view(), leader.raft_id, batch.needs().managers) {
            return Ok(Proposed::Refused(refused));
        }
        let Ok(connection) = self.peers.connection(&leader.address) else { return Ok(Proposed::NotLeader) };
        let encoded = batch.encode().map_err(internal)?;
        let mut request = Request::new(pack(&Propose { batch: ByteBuf::from(encoded) }));
        request.set_timeout(WRITE_DEADLINE);
        match connection.control().propose(request).await {
            Ok(reply) => unpack(reply.get_ref()).map_err(|status| NodeError::Internal(cause(&status))),
            Err(status) => {
                if status.code() == tonic::Code::Unavailable {
                    self.peers.forget(&leader.address);
                }
                // The call may have failed before or after the leader received the batch.
                Ok(Proposed::Unknown(cause(&status)))
            }
        }
    }

    /// Waits for an answer for as long as it can come: not once another manager leads, the leader is gone, or time is
    /// up.
    async fn while_it_leads(
        &self,
        leader: &Peer,
        deadline: Instant,
        answer: impl Future<Output = Result<Proposed>>,
    ) -> Result<Proposed> {
        let own = leader.raft_id == self.consensus.raft_id();
        let leads = |now: &Leadership| {
            now.leader.as_ref().is_some_and(|l| l.raft_id == leader.raft_id)
                && (!own || now.is_leader)
                && self.roster.reachability(leader.raft_id) != Reachability::Unreachable
        };
        let mut leadership = self.consensus.leadership();
        if !leads(&leadership.borrow_and_update()) {
            return Ok(Proposed::NotLeader);
        }
        let over = async {
            while leads(&leadership.borrow_and_update()) {
                let _ = tokio::time::timeout(LOOK_AGAIN * 5, leadership.changed()).await;
            }
        };
        tokio::select! {
            biased;
            answer = answer => answer,
            () = over => Ok(Proposed::Unknown("its leader is gone".into())),
            () = tokio::time::sleep_until(deadline) => Ok(Proposed::Unknown("no answer in time".into())),
        }
    }

    /// Returns Docker's error text, with the managers that are missing.
    pub(crate) fn no_leader(&self, may_take_effect: bool) -> NodeError {
        let view = self.view();
        let missing: Vec<String> = view
            .nodes()
            .filter_map(|node| Some((node, node.manager.as_ref()?)))
            .filter(|(_, manager)| self.roster.reachability(manager.raft_id) == Reachability::Unreachable)
            .map(|(node, manager)| format!("{} ({})", node.description.hostname, manager.address))
            .collect();
        let mut more = String::new();
        if !missing.is_empty() {
            more = format!(
                " Not reached from {}: {}. Start them again or mend the network; if they are lost for good, run \"docker swarm init --force-new-cluster\" on one manager that is left.",
                view.node(&self.config.node_id).map_or("here", |node| &node.description.hostname),
                missing.join(", ")
            );
        }
        if may_take_effect {
            more.push_str(" The change was on its way and may still take effect.");
        }
        NodeError::NoLeader(more)
    }

    /// Waits until this manager has applied `index`. It learns of a forwarded write a heartbeat later than the leader,
    /// but a client that reads after writing must see the write.
    async fn wait_applied(&self, index: u64, deadline: Instant) {
        let mut events = self.consensus.events();
        while self.consensus.applied_index() < index && Instant::now() < deadline {
            let _ = tokio::time::timeout(Duration::from_millis(20), events.next()).await;
        }
    }
}

fn too_large(bytes: usize, limit: usize) -> NodeError {
    NodeError::Invalid(format!("the change is too large: {bytes} bytes, {limit} allowed"))
}
