//! Batches the leader's answers to heartbeats: all nodes are answered together, once per period.
//!
//! A node sends its next heartbeat when it gets the answer (`skep_agent::session::Beat`). So an idle leader wakes once
//! for all nodes, and not once for each node.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::{NodeId, Timestamp};

/// `T` is the content of a heartbeat, which the answer repeats.
#[derive(Clone, Debug)]
pub struct Answers<T> {
    period: Duration,
    /// Time of the last answers.
    last: Timestamp,
    /// Time of the next answers, if [`align`](Self::align) chose one.
    moved: Option<Timestamp>,
    owed: BTreeMap<NodeId, T>,
}

impl<T> Answers<T> {
    pub fn new(period: Duration, now: Timestamp) -> Self {
        Self { period, last: now, moved: None, owed: BTreeMap::new() }
    }

    /// Records a heartbeat. Of several in one period only the last is answered.
    pub fn owe(&mut self, node: NodeId, said: T) {
        self.owed.insert(node, said);
    }

    /// Forgets a node's heartbeat because its session was replaced. It must not be answered on the new session: the
    /// host may have restarted, and its clock with it.
    pub fn forget(&mut self, node: &NodeId) {
        self.owed.remove(node);
    }

    /// When the next answers are due; `None` if no node waits for one.
    pub fn due(&self) -> Option<Timestamp> {
        (!self.owed.is_empty()).then(|| self.moved.unwrap_or(self.last.plus(self.period)))
    }

    /// Returns the answers that are due now.
    pub fn take(&mut self, now: Timestamp) -> BTreeMap<NodeId, T> {
        if self.due().is_none_or(|due| now < due) {
            return BTreeMap::new();
        }
        self.last = now;
        self.moved = None;
        std::mem::take(&mut self.owed)
    }

    /// Moves the next answers to the time that `to` returns for the regular one, once per period.
    pub fn align(&mut self, to: impl FnOnce(Timestamp) -> Timestamp) {
        if self.moved.is_none() {
            self.moved = self.due().map(to);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::node_id;

    #[test]
    fn all_heartbeats_of_a_period_are_answered_together() {
        let period = Duration::from_millis(300);
        let at = |ms| Timestamp::ZERO.plus(Duration::from_millis(ms));
        let mut answers = Answers::new(period, at(0));
        assert_eq!(answers.due(), None);
        for (node, said) in [("n1", 1), ("n2", 2), ("n1", 3)] {
            answers.owe(node_id(node), said);
        }
        assert_eq!(answers.take(at(299)), BTreeMap::new());
        assert_eq!(answers.due(), Some(at(300)));
        assert_eq!(answers.take(at(310)), BTreeMap::from([(node_id("n1"), 3), (node_id("n2"), 2)]));
        assert_eq!(answers.due(), None);
        answers.owe(node_id("n1"), 4);
        answers.forget(&node_id("n1"));
        assert_eq!(answers.take(at(900)), BTreeMap::new());
    }
}
