//! Limits how often nodes are told of new task endpoints on other nodes. A few endpoints are sent at once, and many are
//! sent in batches.
//!
//! Every node gets every endpoint. Without batching, a rollout of many tasks would cost each host as much work as if
//! that host ran all of the tasks itself.

use std::time::Duration;

use skep_model::Timestamp;

/// Shortest time between two such messages.
const SHORTEST: Duration = Duration::from_millis(50);
const LONGEST: Duration = Duration::from_millis(250);
/// The pause after a message to all nodes is this many times as long as the leader needed to send it.
const SHARE: u32 = 4;
/// The pause also grows with the number of nodes, so that all together do the same work in swarms of any size.
const PER_NODE: Duration = Duration::from_millis(10);
const MOST_COUNTED_NODES: usize = 50;

#[derive(Clone, Debug, Default)]
pub struct Pace {
    next: Timestamp,
}

impl Pace {
    /// Records that all nodes were told, which took the leader `took`.
    pub fn told(&mut self, now: Timestamp, took: Duration, nodes: usize) {
        let for_nodes = PER_NODE * nodes.min(MOST_COUNTED_NODES) as u32;
        self.next = now.plus((took * SHARE).clamp(SHORTEST, LONGEST).max(for_nodes));
    }

    /// When nodes that can wait are told next.
    pub fn next(&self) -> Timestamp {
        self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Number of messages in ten seconds if an endpoint is added every `period` milliseconds.
    fn messages(period: u64, took: u64, nodes: usize) -> usize {
        let (mut pace, mut count, mut news) = (Pace::default(), 0, false);
        for ms in 0..10_000 {
            let now = Timestamp::from_secs(100).plus(Duration::from_millis(ms));
            news |= ms.is_multiple_of(period);
            if news && pace.next() <= now {
                pace.told(now, Duration::from_millis(took), nodes);
                (news, count) = (false, count + 1);
            }
        }
        count
    }

    #[test]
    fn few_endpoints_are_told_at_once_and_many_together() {
        assert_eq!(messages(100, 1, 3), 100);
        assert_eq!(messages(1, 1, 3), 200);
        assert_eq!(messages(1, 30, 3), 84, "by a leader that is busy");
        assert_eq!(messages(1, 500, 3), 40);
        assert_eq!([20, 50, 200].map(|nodes| messages(1, 1, nodes)), [50, 20, 20]);
    }
}
