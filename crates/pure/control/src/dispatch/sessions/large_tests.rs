//! Tests of sessions in a large swarm: a change is sent only to the nodes that it concerns, and heartbeats become
//! rarer.

use skep_model::ServiceId;
use skep_model::nodes::node::{Availability, BUILDER_LABEL, ManagerInfo};
use skep_model::services::service::{EndpointSpec, PortConfig, ServiceSpec};

use super::*;
use crate::dispatch::Assigner;
use crate::large_swarm::{FAST_HEARTBEAT, MAX_SMALL};
use crate::tests::{World, join, node_id, overlay, replicas};

const NODES: usize = MAX_SMALL + 10;

struct Leader {
    world: World,
    sessions: Sessions<u32>,
    at: Duration,
}

impl Leader {
    fn new(nodes: usize) -> Self {
        let mut world = World::new(1);
        // Before the nodes have taken all addresses of the ingress network.
        world.create("published", publish);
        world.settle();
        (2..=nodes).for_each(|number| world.join(&format!("n{number}")));
        world.events = Some(Vec::new());
        let sessions = Sessions::new(LivenessTimeouts::default(), FAST_HEARTBEAT, Duration::ZERO);
        let mut leader = Self { world, sessions, at: Duration::ZERO };
        leader.settle();
        leader
    }

    /// Lets the swarm come to rest. Returns the number of nodes that were sent something.
    fn settle(&mut self) -> usize {
        let mut told = BTreeSet::new();
        loop {
            let has_changed = self.world.lead() || self.world.work();
            told.extend(self.tell());
            if !has_changed {
                return told.len();
            }
        }
    }

    /// Sends the news, and checks that every node then has what a fresh computation gives it.
    fn tell(&mut self) -> Vec<NodeId> {
        let view = self.world.store.view();
        for node in view.nodes() {
            if self.sessions.id(&node.id).is_none() {
                let opening = Opening { description: &node.description, address: node.status.address, role: node.role };
                self.sessions.opened(&view, &node.id, 1, opening, (self.at, self.world.now));
            }
        }
        self.sessions.note(&self.world.events.replace(Vec::new()).unwrap());
        let mut told = Vec::new();
        while self.sessions.has_news() {
            self.at += Duration::from_millis(10);
            told.extend(self.sessions.tell(&view, self.at).into_iter().map(|(node, _)| node));
            self.sessions.told(self.at, Duration::ZERO);
        }
        let mut assigner = Assigner::new(&view);
        for node in view.nodes() {
            let sent = &self.sessions.open[&node.id].sent;
            let due = AssignmentSet { left: sent.left.clone(), ..assigner.assignments(&node.id) };
            assert_eq!(sent.diff(&due), AssignmentChange::default(), "{} was not told", node.id);
        }
        told
    }

    fn sent(&self, node: &str) -> &AssignmentSet {
        &self.sessions.open[&node_id(node)].sent
    }

    fn create_on_overlay(&mut self) -> ServiceId {
        self.world.apply(vec![overlay("back", "back", "10.9.0.0/24")]);
        self.world.create("web", |spec| {
            replicas(spec, 20);
            join(spec, "back");
        })
    }

    /// Makes this a new leader, which all nodes but one find at once.
    fn begin_term_without(&mut self, absent: &NodeId) {
        self.sessions = Sessions::new(LivenessTimeouts::default(), FAST_HEARTBEAT, self.at);
        let view = self.world.store.view();
        for node in view.nodes().filter(|node| node.id != *absent) {
            let opening = Opening { description: &node.description, address: node.status.address, role: node.role };
            self.sessions.opened(&view, &node.id, 1, opening, (self.at, self.world.now));
        }
    }

    /// Lets time pass in which only `silent` sends no heartbeats. Returns the nodes that are called down.
    fn pass(&mut self, time: Duration, silent: &NodeId, probe: PortProbe) -> BTreeSet<NodeId> {
        const STEP: Duration = Duration::from_millis(150);
        const STEPS_PER_HEARTBEAT: u128 = 9;
        let view = self.world.store.view();
        for step in 0..time.as_millis() / STEP.as_millis() {
            self.at += STEP;
            let times = (self.at, self.world.now);
            for node in view.nodes().filter(|node| node.id != *silent && step % STEPS_PER_HEARTBEAT == 0) {
                self.sessions.heard::<()>(&view, &node.id, &1, Heard::Heartbeat(0), times);
            }
            let due = self.sessions.look(&view, None, &BTreeMap::new(), times);
            for (node, _) in due.probes {
                assert_eq!(node, *silent);
                self.sessions.probed(&node, self.at, probe, self.at);
            }
            if !due.changes.is_empty() {
                self.world.apply(due.changes);
                break;
            }
        }
        let down = self.world.view().nodes().filter(|node| node.status.state == NodeState::Down);
        down.map(|node| node.id.clone()).collect()
    }
}

fn publish(spec: &mut ServiceSpec) {
    let port = PortConfig { target_port: 80, published_port: 8080, ..PortConfig::default() };
    spec.endpoint = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
}

#[test]
fn a_join_or_a_task_is_told_only_to_the_nodes_that_it_concerns() {
    let mut leader = Leader::new(NODES);
    leader.world.join("n999");
    assert_eq!(leader.settle(), 11 + 1, "its cell, and the node of the published task");
    leader.create_on_overlay();
    assert_eq!(leader.settle(), 20);
    assert_eq!(leader.sent("n1").nodes.len(), NODES + 1);
    assert_eq!(leader.sent("n999").nodes.len(), 11 + 1);
    for (id, session) in &leader.sessions.open {
        assert!(session.sent.endpoints.values().all(|endpoint| session.sent.nodes.contains_key(&endpoint.node_id)));
        let is_mutual = |peer| leader.sessions.open[peer].sent.nodes.contains_key(id);
        assert!(session.sent.nodes.keys().all(is_mutual), "a peer would refuse the packets of {id}");
    }
}

#[test]
fn no_node_misses_a_change_of_services_networks_or_peers() {
    let mut leader = Leader::new(NODES);
    let web = leader.create_on_overlay();
    leader.settle();
    let hosts = Vec::from_iter(leader.world.running(&web).into_iter().filter_map(|task| task.node_id));
    leader.world.kill(hosts[0].as_str());
    leader.tell();
    leader.world.availability(hosts[1].as_str(), Availability::Drain);
    leader.settle();
    leader.world.update(&web, |spec| _ = spec.labels.insert("skep.http".into(), "web.test".into()));
    leader.settle();
    let mut spec = leader.world.view().node(&node_id("n77")).unwrap().spec.clone();
    spec.labels.insert(BUILDER_LABEL.into(), "true".into());
    leader.world.apply(vec![Change::SetNodeSpec { node_id: node_id("n77"), spec }]);
    leader.settle();
    assert!(leader.sessions.open.values().all(|session| session.sent.nodes.contains_key(&node_id("n77"))));
    leader.world.update(&web, |spec| replicas(spec, 1));
    leader.settle();
}

#[test]
fn heartbeats_become_rare_with_the_node_that_makes_the_swarm_large() {
    let mut leader = Leader::new(MAX_SMALL);
    assert_eq!(leader.sent("n7").large_swarm_period(), None);
    assert_eq!(leader.sent("n7").nodes.len(), MAX_SMALL);
    let leased = leader.world.create("db", |spec| _ = spec.labels.insert("skep.stop-after".into(), "5s".into()));
    leader.world.join("n999");
    leader.settle();
    assert_eq!(leader.sent("n7").large_swarm_period(), Some(Duration::from_millis(900)));
    let host = leader.world.tasks(&leased)[0].node_id.clone().unwrap();
    assert_eq!(leader.sent(host.as_str()).large_swarm_period(), Some(FAST_HEARTBEAT));
}

#[test]
fn of_the_rarest_heartbeats_every_second_is_answered() {
    let Leader { world, mut sessions, mut at } = Leader::new(2);
    let node = node_id("n2");
    let mut answers = |slack_ms, pause_ms| {
        sessions.open.get_mut(&node).unwrap().slack = Duration::from_millis(slack_ms);
        [(); 4].map(|()| {
            sessions.clock.rests(Duration::from_millis(pause_ms));
            at += Duration::from_millis(pause_ms);
            sessions.heard::<()>(world.view(), &node, &1, Heard::Heartbeat(0), (at, world.now));
            sessions.answers(at).len()
        })
    };
    assert_eq!(answers(2700, 2700), [1, 0, 1, 0]);
    assert_eq!(answers(2700, 300), [1; 4], "a host of 0.1.0 keeps its period");
    assert_eq!(answers(0, 2700), [1; 4], "a host with a lease was late");
}

#[test]
fn a_silent_worker_is_down_soon_only_if_its_host_does_not_answer() {
    let mut leader = Leader::new(NODES);
    let (paused, dead) = (node_id("n7"), node_id("n8"));
    assert_eq!(leader.pass(Duration::from_secs(20), &paused, PortProbe::Open), BTreeSet::new());
    assert_eq!(leader.pass(Duration::from_secs(3), &dead, PortProbe::Unanswered), BTreeSet::from([dead]));
}

#[test]
fn a_node_that_died_with_the_old_leader_is_down_although_all_others_are_punctual() {
    let mut leader = Leader::new(NODES);
    let dead = node_id("n8");
    leader.begin_term_without(&dead);
    assert_eq!(leader.pass(Duration::from_secs(29), &dead, PortProbe::Unanswered), BTreeSet::new());
    assert_eq!(leader.pass(Duration::from_secs(4), &dead, PortProbe::Unanswered), BTreeSet::from([dead]));
}

#[test]
fn the_old_leader_is_down_within_four_seconds_only_if_its_host_does_not_answer() {
    let mut leader = Leader::new(NODES);
    let old = node_id("n8");
    let manager = Some(ManagerInfo { raft_id: 8, address: ([192, 168, 0, 8], 2377).into() });
    leader.world.apply(vec![Change::SetNodeManager { node_id: old.clone(), manager }]);
    // Its daemon restarts, or hangs.
    for probe in [PortProbe::Refused, PortProbe::Open] {
        leader.begin_term_without(&old);
        assert_eq!(leader.pass(Duration::from_secs(29), &old, probe), BTreeSet::new());
    }
    leader.begin_term_without(&old);
    assert_eq!(leader.pass(Duration::from_secs(3), &old, PortProbe::Unanswered), BTreeSet::new());
    assert_eq!(leader.pass(Duration::from_secs(1), &old, PortProbe::Unanswered), BTreeSet::from([old]));
}

#[test]
fn a_node_whose_farewell_did_not_reach_the_log_is_down_later() {
    let mut leader = Leader::new(NODES);
    let gone = node_id("n8");
    assert_eq!(leader.pass(Duration::from_millis(150), &gone, PortProbe::Refused), BTreeSet::new());
    let unwritten = leader.sessions.left(leader.world.view(), &gone, "left", leader.world.now);
    assert!(unwritten.is_some());
    assert_eq!(leader.pass(Duration::from_secs(35), &gone, PortProbe::Refused), BTreeSet::from([gone]));
}

#[test]
fn a_leader_that_hears_nobody_waits_and_probes_few_hosts_at_a_time() {
    let mut leader = Leader::new(NODES);
    let view = leader.world.store.view();
    for _ in 0..50 {
        leader.at += LARGE_LOOK_PERIOD;
        let due = leader.sessions.look(&view, None, &BTreeMap::new(), (leader.at, leader.world.now));
        assert_eq!(due.changes, []);
        assert!(due.probes.len() <= PROBES_PER_LOOK);
        for (node, _) in due.probes {
            leader.sessions.probed(&node, leader.at, PortProbe::Unanswered, leader.at);
        }
    }
    assert!(view.nodes().all(|node| leader.sessions.liveness.has_probe_result(&node.id)));
}

#[test]
fn a_new_leader_waits_for_workers_while_others_still_arrive() {
    let world = Leader::new(NODES).world;
    let at = |seconds| world.now.plus(Duration::from_secs(seconds));
    let mut liveness = Liveness::with(at(0), LivenessTimeouts::default());
    liveness.heard(&node_id("n1"), at(55));
    let down = |liveness: &Liveness, seconds| liveness.expire(world.view(), at(seconds)).0.len();
    assert_eq!([down(&liveness, 84), down(&liveness, 85)], [0, NODES]);
    liveness.heard(&node_id("n2"), at(329));
    assert_eq!(down(&liveness, 330), NODES - 1, "but not for ever");
}

#[test]
fn a_living_worker_that_lost_its_first_session_is_not_down_while_others_still_arrive() {
    let world = Leader::new(NODES).world;
    let at = |seconds| world.now.plus(Duration::from_secs(seconds));
    let mut liveness = Liveness::with(at(0), LivenessTimeouts::default());
    liveness.heard(&node_id("n1"), at(5));
    liveness.probed(&node_id("n1"), PortProbe::Open);
    liveness.heard(&node_id("n2"), at(55));
    let down = |seconds| liveness.expire(world.view(), at(seconds)).0.len();
    assert_eq!([down(84), down(85)], [0, NODES]);
}
