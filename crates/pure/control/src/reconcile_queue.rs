//! Tracks when the leader's reconciliation, [`tick()`](crate::tick()), has to run next, and for which objects.

use std::time::Duration;

use skep_model::nodes::node::NodeState;
use skep_model::{NodeId, Timestamp};
use skep_store::{Event, Object, View};

use crate::ctx::Decision;
use crate::dirty::Dirty;
use crate::timers::{Subject, Timers};

/// Longest time between two decisions about everything, in case a mark was missed.
pub(crate) const PERIOD: Duration = Duration::from_secs(5);
/// Decisions that are refused repeatedly are retried after longer and longer pauses. The first retry is immediate,
/// because the view is newer by then.
const REFUSED_PAUSE: Duration = Duration::from_millis(20);
const REFUSED_MAX: u32 = 50;

#[derive(Clone, Debug)]
pub(crate) struct ReconcileQueue {
    dirty: Dirty,
    timers: Timers,
    /// Number of decisions in a row that were refused.
    refused: u32,
    /// In a large swarm, nodes that join, reconnect or die cause one decision about everything per [`PERIOD`].
    pub(crate) is_large: bool,
    has_postponed: bool,
    /// Nodes of a large swarm that went down since the last decision.
    lost: Vec<NodeId>,
}

impl Default for ReconcileQueue {
    fn default() -> Self {
        Self::new()
    }
}

impl ReconcileQueue {
    /// For a new leader, which decides about everything.
    pub(crate) fn new() -> Self {
        Self {
            dirty: Dirty::all(),
            timers: Timers::default(),
            refused: 0,
            is_large: false,
            has_postponed: false,
            lost: Vec::new(),
        }
    }

    pub(crate) fn mark(&mut self, events: &[Event]) {
        for event in events {
            if self.is_large && stops_no_task(event) {
                self.dirty.world = true;
                self.has_postponed = true;
            } else if self.is_large
                && let Some(node) = lost_node(event)
            {
                self.lost.push(node.clone());
                self.has_postponed = true;
            } else {
                self.dirty.mark(event);
            }
        }
    }

    /// Marks the services that had tasks on the lost nodes. Call it before [`take`](Self::take).
    pub(crate) fn resolve(&mut self, view: &View) {
        for node in self.lost.drain(..) {
            self.dirty.world = true;
            view.tasks_of_node(&node).for_each(|task| self.dirty.mark_service(&task.service_id));
        }
    }

    pub(crate) fn mark_all(&mut self) {
        self.dirty.mark_all();
    }

    /// Returns what to decide about now; `None` if nothing is due.
    pub(crate) fn take(&mut self, now: Timestamp) -> Option<Dirty> {
        if std::mem::take(&mut self.has_postponed) {
            self.timers.set(Subject::Everything, now.plus(PERIOD));
        }
        self.timers.fire(now, &mut self.dirty);
        (!self.dirty.is_empty()).then(|| self.dirty.take())
    }

    pub(crate) fn decided(&mut self, decision: &Decision, dirty: &Dirty) {
        self.timers.update(&decision.timers, dirty);
    }

    pub(crate) fn accepted(&mut self) {
        self.refused = 0;
    }

    pub(crate) fn was_refused(&self) -> bool {
        self.refused > 0
    }

    /// Records that the log refused a decision, or may have. Everything is due again after the returned pause.
    pub(crate) fn refused(&mut self) -> Duration {
        self.dirty.mark_all();
        self.refused = (self.refused + 1).min(REFUSED_MAX);
        REFUSED_PAUSE * (self.refused - 1)
    }

    /// Time for which nothing is due, at most [`PERIOD`].
    pub(crate) fn rest(&self, now: Timestamp) -> Duration {
        self.timers.next().map_or(PERIOD, |at| at.since(now).min(PERIOD))
    }
}

/// Whether the event is about a node, and its tasks can stay as they are for some seconds.
fn stops_no_task(event: &Event) -> bool {
    match &event.object {
        Object::Node(None, Some(_)) => true,
        Object::Node(Some(old), Some(new)) => {
            old.spec == new.spec && [old, new].iter().all(|node| node.status.state != NodeState::Down)
        }
        _ => false,
    }
}

fn lost_node(event: &Event) -> Option<&NodeId> {
    let Object::Node(Some(old), Some(new)) = &event.object else { return None };
    (old.status.state != NodeState::Down && new.status.state == NodeState::Down).then_some(&new.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_node_of_a_large_swarm_makes_its_services_due_at_once_and_the_rest_later() {
        let mut world = crate::tests::World::new(2);
        let [hit, _] = ["hit", "spared"].map(|name| world.create(name, |_| {}));
        world.settle();
        world.events = Some(Vec::new());
        world.kill(world.tasks(&hit)[0].node_id.clone().unwrap().as_str());
        let mut queue = ReconcileQueue { is_large: true, ..ReconcileQueue::new() };
        queue.take(Timestamp::ZERO);
        queue.mark(&world.events.take().unwrap());
        queue.resolve(world.view());
        assert_eq!(
            queue.take(Timestamp::ZERO),
            Some(Dirty { world: true, services: [hit].into(), ..Dirty::default() })
        );
        assert_eq!(queue.take(Timestamp::ZERO.plus(PERIOD)), Some(Dirty::all()));
    }

    #[test]
    fn what_is_refused_again_and_again_is_decided_less_often() {
        let mut queue = ReconcileQueue::new();
        queue.take(Timestamp::ZERO);
        assert_eq!(queue.refused(), Duration::ZERO);
        assert!(queue.take(Timestamp::ZERO).is_some());
        assert_eq!(queue.refused(), REFUSED_PAUSE);
        assert_eq!((0..100).map(|_| queue.refused()).max(), Some(Duration::from_millis(980)));
        queue.accepted();
        assert_eq!(queue.refused(), Duration::ZERO);
    }
}
