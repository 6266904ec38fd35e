//! Measures how long nodes have been down or removed, on a monotonic clock.
//!
//! The timestamps in the store cannot tell this, because they may come from another leader's clock, or from before this
//! leader's clock jumped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skep_model::NodeId;
use skep_model::nodes::node::{Node, NodeState};
use skep_model::shared_map::{SharedMap, differences};
use skep_store::View;

/// Time after which a node counts as absent since this leader began.
const REMEMBERED: Duration = Duration::from_hours(24);

#[derive(Debug, Default)]
pub(super) struct Absences {
    nodes: SharedMap<NodeId, Arc<Node>>,
    since: BTreeMap<NodeId, Duration>,
    first_look: Option<Duration>,
    last_look: Duration,
}

impl Absences {
    pub(super) fn follow(&mut self, view: &View, at: Duration) {
        self.first_look.get_or_insert(at);
        self.last_look = at;
        self.since.retain(|_, since| at.saturating_sub(*since) < REMEMBERED);
        let before = std::mem::replace(&mut self.nodes, view.checkpoint().nodes);
        for (id, _, node) in differences(&before, &self.nodes) {
            // Any change counts as a new absence: the node may have been back between two looks.
            if node.is_none_or(|node| node.status.state == NodeState::Down) {
                self.since.insert(id.clone(), at);
            }
        }
    }

    /// Time for which a node that is down or removed has surely been so.
    pub(super) fn of(&self, node: &NodeId) -> Duration {
        let since = self.since.get(node).copied().or(self.first_look);
        since.map_or(Duration::ZERO, |since| self.last_look.saturating_sub(since))
    }
}
