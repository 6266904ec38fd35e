//! Lets a caller on the leader wait until every connected host has applied the swarm's state up to a given index of the
//! Raft log.

use skep_consensus::Notice;
use skep_control::dispatch::{Confirmation, Sessions};
use skep_model::{NodeId, SessionId};
use skep_store::View;
use tokio::sync::watch;

/// Gets the hosts that have not confirmed yet; `None` until the dispatcher has looked.
pub(crate) type Lagging = watch::Sender<Option<Vec<NodeId>>>;

pub(super) struct Confirmations {
    /// Index of the last change that the sessions know of.
    noted: u64,
    waiting: Vec<(Confirmation<SessionId>, Lagging)>,
}

impl Confirmations {
    /// `noted` is the index from which the sessions begin.
    pub(super) fn new(noted: u64) -> Self {
        Self { noted, waiting: Vec::new() }
    }

    pub(super) fn note(&mut self, notice: &Notice) {
        let (Notice::Applied { index, .. } | Notice::Resync { index }) = notice;
        self.noted = self.noted.max(*index);
    }

    pub(super) fn add(&mut self, index: u64, lagging: Lagging) {
        self.waiting.push((Confirmation::new(index), lagging));
    }

    /// Answers all requests, and drops those that are complete or abandoned.
    pub(super) fn answer(&mut self, sessions: &Sessions<SessionId>, view: &View) {
        self.waiting.retain_mut(|(confirmation, reply)| {
            let lagging = sessions.lagging(view, self.noted, confirmation);
            let is_complete = lagging.is_empty();
            reply.send(Some(lagging)).is_ok() && !is_complete
        });
    }
}
