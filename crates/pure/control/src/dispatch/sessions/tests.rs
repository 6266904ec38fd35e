//! Tests of the leader's sessions: what each node is sent, and when a silent node is marked as down.

use skep_model::nodes::node::LEFT_THE_SWARM;

use super::*;
use crate::tests::{World, node_id};

const PERIOD: Duration = Duration::from_millis(300);

struct Leader {
    world: World,
    sessions: Sessions<u32>,
    at: Duration,
}

impl Leader {
    fn with_node() -> Self {
        let world = World::new(1);
        let mut leader =
            Self { world, sessions: Sessions::new(LivenessTimeouts::default(), PERIOD, Duration::ZERO), at: PERIOD };
        leader.open(1);
        leader
    }

    fn open(&mut self, session: u32) {
        let (view, times) = (self.world.store.view(), (self.at, self.world.now));
        let node = view.node(&node_id("n1")).unwrap();
        let opening = Opening { description: &node.description, address: node.status.address, role: Role::Worker };
        self.sessions.opened(&view, &node.id, session, opening, times);
    }

    fn hear(&mut self, session: u32, message: Heard) -> Option<Input<()>> {
        let (view, times) = (self.world.store.view(), (self.at, self.world.now));
        self.sessions.heard(&view, &node_id("n1"), &session, message, times)
    }

    fn tell(&mut self) -> Vec<Tell> {
        let messages = self.sessions.tell(self.world.view(), self.at);
        self.sessions.told(self.at, Duration::ZERO);
        messages.into_iter().map(|(_, message)| message).collect()
    }
}

#[test]
fn a_node_is_sent_everything_once_and_differences_after() {
    let mut leader = Leader::with_node();
    assert!(matches!(leader.tell()[..], [Tell::Complete { results_in: 1, .. }]));
    assert_eq!(leader.tell(), []);
    leader.hear(1, Heard::Resync);
    assert!(matches!(leader.tell()[..], [Tell::Complete { results_in: 2, .. }]));
    leader.sessions.unread(&node_id("n1"));
    assert!(matches!(leader.tell()[..], [Tell::Complete { results_in: 3, .. }]));
    leader.world.create("web", |_| {});
    leader.world.lead();
    leader.sessions.note_all();
    assert!(matches!(leader.tell()[..], [Tell::Incremental { applies_to: 3, results_in: 4, .. }]));
}

#[test]
fn a_replaced_session_is_not_listened_to() {
    let mut leader = Leader::with_node();
    leader.open(2);
    leader.tell();
    leader.hear(1, Heard::Resync);
    assert_eq!(leader.tell(), []);
    leader.sessions.closed(&node_id("n1"), &1, leader.at);
    assert_eq!(leader.sessions.id(&node_id("n1")), Some(&2));
    leader.hear(1, Heard::Heartbeat(7));
    assert_eq!(leader.sessions.answers(leader.at * 9), []);
    leader.hear(2, Heard::Heartbeat(8));
    assert_eq!(leader.sessions.answers(leader.at * 9), [(node_id("n1"), 8)]);
}

#[test]
fn a_nodes_inventory_is_recorded_once_all_managers_can_read_it() {
    let mut leader = Leader::with_node();
    let (view, times) = (leader.world.store.view(), (leader.at, leader.world.now));
    let node = view.node(&node_id("n1")).unwrap();
    let mut description = node.description.clone();
    description.inventory.devices.insert("/dev/fuse".into());
    let opening = Opening { description: &description, address: node.status.address, role: Role::Worker };
    let (changes, _) = leader.sessions.opened(&view, &node.id, 2, opening, times);
    leader.world.apply(changes);
    assert!(leader.world.view().node(&node.id).unwrap().description.inventory.is_empty());
    assert!(leader.hear(2, Heard::Heartbeat(1)).is_none());
    leader.world.apply(vec![Change::Migrate]);
    let Some(Input::Changes(changes)) = leader.hear(2, Heard::Heartbeat(2)) else { panic!("nothing to write") };
    leader.world.apply(changes);
    assert_eq!(leader.world.view().node(&node.id).unwrap().description, description);
    assert!(leader.hear(2, Heard::Heartbeat(3)).is_none());
}

#[test]
fn a_node_marked_down_that_still_speaks_is_ready_again() {
    let mut leader = Leader::with_node();
    assert!(leader.hear(1, Heard::Heartbeat(1)).is_none());
    leader.world.kill("n1");
    let Some(Input::Changes(changes)) = leader.hear(1, Heard::Heartbeat(2)) else { panic!("nothing to write") };
    leader.world.apply(changes);
    assert_eq!(leader.world.view().node(&node_id("n1")).unwrap().status.state, NodeState::Ready);
}

#[test]
fn a_silent_node_is_asked_for_a_connection_and_then_down() {
    let mut leader = Leader::with_node();
    let (mut probes, mut down) = (0, None);
    while down.is_none() {
        leader.at += Duration::from_millis(50);
        let view = leader.world.store.view();
        let due = leader.sessions.look(&view, None, &BTreeMap::new(), (leader.at, leader.world.now));
        for (node, _) in &due.probes {
            probes += 1;
            leader.sessions.probed(node, leader.at, PortProbe::Unanswered, leader.at);
        }
        down = (!due.ended.is_empty()).then_some(due);
    }
    let silent = leader.at - PERIOD;
    assert!(probes > 3 && (Duration::from_millis(700)..=Duration::from_millis(1100)).contains(&silent), "{silent:?}");
    let due = down.unwrap();
    assert_eq!((due.ended, due.missed), (vec![1], [node_id("n1")].into()));
    assert!(matches!(&due.changes[..], [Change::SetNodeStatus { status, .. }] if status.state == NodeState::Down));
}

#[test]
fn a_state_is_confirmed_once_every_connected_host_has_applied_its_message() {
    let mut leader = Leader::with_node();
    leader.tell();
    leader.hear(1, Heard::Applied(1));
    leader.world.create("web", |_| {});
    leader.world.lead();
    let index = leader.world.view().index();
    let mut asked = Confirmation::new(index);
    let mut lags = |leader: &Leader, noted| !leader.sessions.lagging(leader.world.view(), noted, &mut asked).is_empty();
    assert!(lags(&leader, index - 1), "the change is not noted");
    leader.sessions.note_all();
    assert!(lags(&leader, index), "it is not sent");
    leader.tell();
    assert!(lags(&leader, index), "it is not applied");
    leader.hear(1, Heard::Applied(2));
    assert!(!lags(&leader, index));
    leader.open(2);
    leader.tell();
    assert!(lags(&leader, index), "a new session has applied nothing");
    leader.world.kill("n1");
    assert!(!lags(&leader, index));
}

#[test]
fn a_broken_session_does_not_undo_the_verdict_that_its_node_is_down() {
    let Leader { mut world, mut sessions, at } = Leader::with_node();
    let (node, silence) = (node_id("n1"), Duration::from_secs(4));
    sessions.closed(&node, &1, at);
    sessions.clock.rests(silence);
    let due = sessions.look(world.view(), None, &BTreeMap::new(), (at + silence, world.now));
    world.apply(due.changes);
    assert!(world.view().is_down(&node));
}

#[test]
fn a_look_at_a_view_that_lags_does_not_take_a_node_that_has_left_for_failed() {
    let mut leader = Leader::with_node();
    let (view, now) = (leader.world.store.view(), leader.world.now);
    leader.sessions.closed(&node_id("n1"), &1, leader.at);
    let mut changes = Vec::from_iter(leader.sessions.left(&view, &node_id("n1"), LEFT_THE_SWARM, now));
    for look in 1..=200 {
        changes.extend(leader.sessions.look(&view, None, &BTreeMap::new(), (leader.at + PERIOD * look, now)).changes);
    }
    assert!(changes.len() > 1, "the silence is noticed");
    assert!(changes.iter().all(|change| matches!(change, Change::SetNodeStatus { status, .. } if status.has_left())));
}

#[test]
fn a_host_that_answers_without_its_daemon_is_probed_until_it_falls_silent() {
    let mut leader = Leader::with_node();
    let upgrade = skep_store::Batch::new(leader.world.now, vec![Change::Migrate]).needing(Format::NEWEST);
    leader.world.try_apply(upgrade).unwrap();
    let mut status_after_a_minute = |probe| {
        for _ in 0..1_200 {
            leader.at += Duration::from_millis(50);
            let view = leader.world.store.view();
            let due = leader.sessions.look(&view, None, &BTreeMap::new(), (leader.at, leader.world.now));
            due.probes.iter().for_each(|(node, _)| leader.sessions.probed(node, leader.at, probe, leader.at));
            leader.world.apply(due.changes);
        }
        let status = &leader.world.view().node(&node_id("n1")).unwrap().status;
        (status.state, status.host_answers)
    };
    assert_eq!(status_after_a_minute(PortProbe::Open), (NodeState::Down, true));
    assert_eq!(status_after_a_minute(PortProbe::Refused), (NodeState::Down, true));
    assert_eq!(status_after_a_minute(PortProbe::Unanswered), (NodeState::Down, false));
    // The host has rebooted, so its containers have ended.
    assert_eq!(status_after_a_minute(PortProbe::Refused), (NodeState::Down, false));
}
