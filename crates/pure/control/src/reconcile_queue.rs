//! Tracks when [`tick()`](crate::tick()) has to run next, and on what.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_model::node::NodeState;
use skep_model::service::Service;
use skep_model::task::TaskState;
use skep_model::{NodeId, STACK_LABEL, ServiceId, Timestamp};
use skep_store::{Event, Object, View};

use crate::ctx::Decision;
use crate::dirty::Dirty;

/// Longest time between two decisions about everything, in case a mark was missed.
pub(crate) const PERIOD: Duration = Duration::from_secs(5);
/// Decisions that are refused repeatedly are retried after longer and longer pauses. The first retry is immediate,
/// because the view is newer by then.
const REFUSED_PAUSE: Duration = Duration::from_millis(20);
const REFUSED_MAX: u32 = 50;

#[derive(Clone, Debug)]
pub(crate) struct ReconcileQueue {
    dirty: Dirty,
    /// When the last decision wants the next one, even if nothing happens.
    wake_at: Option<Timestamp>,
    /// Whether the last decision was about everything.
    all: bool,
    /// Number of decisions in a row that were refused.
    refused: u32,
    /// In a large swarm, nodes that join, reconnect or die cause one decision about everything per [`PERIOD`].
    pub(crate) is_large: bool,
    has_postponed: bool,
    /// Nodes of a large swarm that went down since the last decision.
    lost: Vec<NodeId>,
    /// Services of a large swarm whose tasks have come closer to running since then.
    advanced: BTreeSet<ServiceId>,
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
            wake_at: None,
            all: true,
            refused: 0,
            is_large: false,
            has_postponed: false,
            lost: Vec::new(),
            advanced: BTreeSet::new(),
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
            } else if self.is_large
                && let Some(service) = advanced_service(event)
            {
                self.advanced.insert(service.clone());
                self.has_postponed = true;
            } else {
                self.dirty.mark(event);
            }
        }
    }

    /// Marks the services that had tasks on the lost nodes, and those that wait for their tasks. Call it before
    /// [`take`](Self::take).
    pub(crate) fn resolve(&mut self, view: &View) {
        for id in std::mem::take(&mut self.advanced) {
            if view.service(&id).is_none_or(|service| may_await_tasks(service)) {
                self.dirty.mark_service(&id);
            }
        }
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
            self.wake_at = Some(now.plus(self.rest(now)));
        }
        if self.wake_at.is_some_and(|at| at <= now) {
            self.dirty.mark_all();
        }
        if self.dirty.is_empty() {
            return None;
        }
        self.all = self.dirty.everything;
        Some(self.dirty.take())
    }

    /// Records a decision. One about a part does not know when the rest is due, so an earlier time is kept.
    pub(crate) fn decided(&mut self, decision: &Decision) {
        self.wake_at = match (self.wake_at, decision.wake_at) {
            (Some(old), Some(new)) if !self.all => Some(old.min(new)),
            (old, None) if !self.all => old,
            (_, new) => new,
        };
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

    /// Time for which nothing is due. Then call [`mark_all`](Self::mark_all).
    pub(crate) fn rest(&self, now: Timestamp) -> Duration {
        self.wake_at.map_or(PERIOD, |at| at.since(now).min(PERIOD))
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

/// Returns the service of a live task that was created with its node, or whose host has reported progress.
fn advanced_service(event: &Event) -> Option<&ServiceId> {
    let Object::Task(old, Some(new)) = &event.object else { return None };
    let has_advanced = old.as_ref().is_none_or(|old| old.status.state < new.status.state);
    let is_underway =
        new.is_live() && new.desired_state == TaskState::Running && new.status.state >= TaskState::Assigned;
    (has_advanced && is_underway).then_some(&new.service_id)
}

/// Whether an update or a deploy may go on once a task runs.
fn may_await_tasks(service: &Service) -> bool {
    service.update_status.is_some() || service.spec.workload.is_some() || service.spec.labels.contains_key(STACK_LABEL)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wants(wake_at: Option<i64>) -> Decision {
        Decision { wake_at: wake_at.map(Timestamp::from_secs), ..Decision::default() }
    }

    #[test]
    fn a_look_at_a_part_forgets_no_alarm_of_the_rest() {
        let mut queue = ReconcileQueue::new();
        assert!(queue.take(Timestamp::ZERO).is_some());
        queue.decided(&wants(Some(3)));
        assert_eq!(queue.take(Timestamp::ZERO), None);
        queue.all = false;
        queue.decided(&wants(None));
        assert_eq!(queue.rest(Timestamp::from_secs(1)), Duration::from_secs(2));
        queue.decided(&wants(Some(4)));
        assert_eq!(queue.rest(Timestamp::from_secs(1)), Duration::from_secs(2));
        assert_eq!(queue.take(Timestamp::from_secs(3)), Some(Dirty::all()));
        queue.decided(&wants(None));
        assert_eq!(queue.rest(Timestamp::from_secs(3)), PERIOD);
    }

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
