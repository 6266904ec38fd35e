//! Tests of when a drain is complete or stuck, and of the order and preconditions of an upgrade.

use skep_control::{Ctx, Dirty, SeededIds, membership, tick};
use skep_model::nodes::cluster::Cluster;
use skep_model::nodes::node::{Availability, LEFT_THE_SWARM, Node, NodeDescription, NodeSpec, Reachability, Role};
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_model::services::task::{TaskState, TaskStatus};
use skep_model::{ClusterId, NodeId, ServiceId, Timestamp};
use skep_store::{Batch, Change, Store, View};

use super::{drain, upgrade};

const NOW: Timestamp = Timestamp::from_secs(1000);

struct Swarm {
    store: Store,
    ids: SeededIds,
}

fn id(node: &str) -> NodeId {
    node.parse().unwrap()
}

impl Swarm {
    fn of(nodes: &[&str]) -> Self {
        let mut swarm = Self { store: Store::new(), ids: SeededIds(1) };
        let founding = membership::found(Cluster::new(ClusterId::from_bits(1)), &mut swarm.ids);
        swarm.apply(founding.into_iter().chain([Change::Migrate]));
        nodes.iter().for_each(|node| swarm.join(node));
        swarm
    }

    /// The only node, `w1`, is starting a task of `web`.
    fn with_service(mode: Mode) -> Self {
        let mut swarm = Self::of(&["w1"]);
        let spec = ServiceSpec { name: "web".into(), mode, ..ServiceSpec::default() };
        swarm.apply([Change::CreateService(Box::new(Service::new(ServiceId::from_bits(1), spec)))]);
        swarm
    }

    /// A name that begins with `m` is a manager's.
    fn join(&mut self, node: &str) {
        let role = if node.starts_with('m') { Role::Manager } else { Role::Worker };
        self.apply(membership::admit(self.view(), &id(node), role, Availability::Active, node, NOW));
        self.apply(membership::carries_role(self.view(), &id(node), role));
        let description = NodeDescription { hostname: node.into(), ..NodeDescription::default() };
        self.apply(membership::ready(self.view(), &id(node), &description, None, NOW));
    }

    fn view(&self) -> &View {
        self.store.read()
    }

    /// Applies the changes, and then the leader's decisions.
    fn apply(&mut self, changes: impl IntoIterator<Item = Change>) {
        let mut changes = Vec::from_iter(changes);
        while !changes.is_empty() {
            self.store.apply(self.view().index() + 1, 1, &Batch::new(NOW, changes)).unwrap();
            let mut ctx = Ctx { now: NOW, steady_since: Timestamp::ZERO, ids: &mut self.ids };
            changes = tick(self.store.read(), &Dirty::all(), &mut ctx).changes;
        }
    }

    fn report(&mut self, node: &str, state: TaskState) {
        let task_id = self.view().tasks_of_node(&id(node)).next().unwrap().id.clone();
        self.apply([Change::SetTaskState { task_id, status: TaskStatus { state, at: NOW, ..TaskStatus::default() } }]);
    }

    fn drain(&mut self) {
        let spec = NodeSpec { availability: Availability::Drain, ..NodeSpec::default() };
        self.apply([Change::SetNodeSpec { node_id: id("w1"), spec }]);
    }

    fn remaining(&self, followed: &[ServiceId]) -> String {
        let remaining = drain::remaining(self.view(), self.view().node(&id("w1")).unwrap(), followed, NOW);
        let mark = |is_stuck| if is_stuck { "stuck: " } else { "" };
        remaining.iter().map(|item| format!("{}{} {}", mark(item.is_stuck), item.name, item.state)).collect()
    }
}

#[test]
fn a_drain_is_stuck_without_another_node_and_ends_when_the_replacement_runs() {
    let mut swarm = Swarm::with_service(Mode::Replicated { replicas: 1 });
    swarm.report("w1", TaskState::Running);
    assert_eq!(swarm.remaining(&[]), "task web.1 still runs on the node");
    swarm.drain();
    swarm.report("w1", TaskState::Shutdown);
    assert!(swarm.remaining(&[]).starts_with("stuck: task web.1 waits: no suitable node"), "{}", swarm.remaining(&[]));
    swarm.join("w2");
    assert_eq!(swarm.remaining(&[]), "task web.1 is starting on w2");

    let task_id = swarm.view().tasks_of_node(&id("w1")).next().unwrap().id.clone();
    swarm.apply([Change::RemoveTask { task_id }]);
    let followed = [ServiceId::from_bits(1)];
    assert_eq!(swarm.remaining(&followed), "task web.1 is starting on w2", "without a task history");
    swarm.report("w2", TaskState::Running);
    assert_eq!(swarm.remaining(&followed), "");
}

#[test]
fn a_global_task_only_has_to_stop_and_a_dead_node_is_not_waited_for() {
    let mut swarm = Swarm::with_service(Mode::Global);
    swarm.report("w1", TaskState::Running);
    swarm.join("w2");
    swarm.drain();
    assert_eq!(swarm.remaining(&[]), "task web.w1 is stopping");
    swarm.apply(membership::down(swarm.view(), &id("w1"), "", NOW));
    assert_eq!(swarm.remaining(&[]), "");
}

#[test]
fn workers_are_upgraded_first_and_the_leader_last() {
    let mut swarm = Swarm::of(&["m1", "m2", "m3", "w2", "w1", "w3"]);
    swarm.apply(membership::down(swarm.view(), &id("w3"), LEFT_THE_SWARM, NOW));
    let order = upgrade::order(swarm.view(), Some(&id("m2")));
    assert_eq!(Vec::from_iter(order.iter().map(|(_, node)| node.id.as_str())), ["w1", "w2", "m1", "m3", "m2"]);
}

#[test]
fn an_upgrade_needs_a_leader_and_all_nodes() {
    let mut swarm = Swarm::of(&["m1", "w1"]);
    assert!(upgrade::node_problems(swarm.view(), Some(&id("m1")), &|_: &Node| Reachability::Reachable).is_empty());
    swarm.apply(membership::down(swarm.view(), &id("w1"), "", NOW));
    let problems = upgrade::node_problems(swarm.view(), None, &|_: &Node| Reachability::Unreachable).join("; ");
    assert!(problems.starts_with("the swarm has no leader; manager m1 is unreachable; node w1 is down"), "{problems}");
}

#[test]
fn an_upgrade_waits_for_services_but_not_for_jobs() {
    let mut swarm = Swarm::with_service(Mode::Replicated { replicas: 1 });
    assert!(upgrade::service_problems(swarm.view(), NOW)[0].starts_with("service web runs 0 of 1 tasks"));
    swarm.report("w1", TaskState::Running);
    assert!(upgrade::service_problems(swarm.view(), NOW).is_empty());
    assert!(upgrade::service_problems(Swarm::with_service(Mode::GlobalJob).view(), NOW).is_empty());
}
