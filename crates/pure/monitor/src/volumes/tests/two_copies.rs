//! Tests of the status rows and alerts of replicated volumes.

use skep_model::VolumeId;
use skep_model::data::volume::replication::*;
use skep_model::nodes::node::NodeStatus;
use skep_model::services::task::TaskStatus;
use skep_model::worker::assignment::TaskReport;

use super::*;

const GIB: u64 = 1 << 30;

fn block_copy(disk: DiskState, link: PeerLink) -> BlockCopy {
    let note = CopyNote {
        name: "data".into(),
        id: VolumeId::from_bits(1),
        epoch: 5,
        was_home: false,
        attached_in: 2,
        connected_in: 4,
        content: CopyContent::Data,
        bytes: GIB,
        reserved_bytes: GIB,
        formatted_bytes: GIB,
        set_aside_at: None,
    };
    let device = DrbdDevice { is_primary: false, is_frozen: false, disk, link, bytes: GIB };
    BlockCopy { note, device: Some(device), used_bytes: None, plain_container: None, problem: None }
}

fn connected(peer_disk: DiskState, behind_bytes: u64) -> BlockCopy {
    block_copy(DiskState::UpToDate, PeerLink::Up { peer_disk, is_peer_primary: false, behind_bytes })
}

impl Swarm {
    /// The leader decides nothing after this change.
    fn force(&mut self, change: Change) {
        self.store.apply(self.view().index() + 1, 1, &Batch::new(NOW, vec![change])).unwrap();
    }

    /// Both nodes report `copy`, and the task runs.
    fn paired(phase: PairPhase, copy: &BlockCopy) -> Self {
        let mut swarm = Self::settled();
        let side = |node: &str| PairSide { node: id(node), key: node.into() };
        let pair = Pair { second: Some(side("n2")), phase, trusted_before: 4, ..Pair::alone(side("n1"), GIB, NOW) };
        let mut status = swarm.view().get::<Volume>("data").unwrap().status.clone();
        status.replication.pair = Some(Box::new(pair));
        swarm.force(swarm.view().put(Resource::with_status("data", swarm.spec(), status)));
        for node in ["n1", "n2"] {
            let mut volumes = report(swarm.view(), &id(node)).unwrap().clone();
            volumes.block_copies.insert(node.into(), copy.clone());
            swarm.force(swarm.view().put(Resource::new(node, volumes)));
        }
        let task_id = swarm.view().tasks().next().unwrap().id.clone();
        let status = TaskStatus { state: TaskState::Running, ..TaskStatus::default() };
        swarm.force(Change::SetTaskStatus(vec![TaskReport { task_id, status }]));
        swarm
    }
}

#[test]
fn copies_are_in_sync_only_on_the_word_of_a_node_that_is_up() {
    let mut swarm = Swarm::paired(PairPhase::InSync, &connected(DiskState::UpToDate, 0));
    assert_eq!((swarm.row().replication.unwrap().state.as_str(), &*swarm.alerts(NOW)), ("in-sync", ""));
    for (node, state, valid) in [("n2", "in-sync", 2), ("n1", "unknown", 0)] {
        let status = NodeStatus { state: NodeState::Down, ..NodeStatus::default() };
        swarm.force(Change::SetNodeStatus { node_id: id(node), status });
        let row = swarm.row().replication.unwrap();
        assert_eq!((row.state.as_str(), row.valid_copies, row.failing), (state, valid, true));
        assert!(row.summary.contains(&format!("{node} is down")), "{row:?}");
    }
}

#[test]
fn a_copy_that_catches_up_and_a_full_device_are_alerts() {
    let copy = BlockCopy { used_bytes: Some(GIB), ..connected(DiskState::Behind, GIB / 4) };
    let swarm = Swarm::paired(PairPhase::CatchingUp, &copy);
    let row = swarm.row().replication.unwrap();
    assert_eq!((row.valid_copies, row.copies[1].percent), (1, Some(75)));
    assert_eq!(swarm.alerts(NOW), "volume-copies/data volume-filling/data");
}

#[test]
fn a_second_copy_is_failing_only_after_it_has_been_connected() {
    for (connected_in, state, is_failing) in [(0, "catching-up", false), (4, "alone", true)] {
        let mut copy = block_copy(DiskState::UpToDate, PeerLink::Off);
        copy.note.connected_in = connected_in;
        let row = Swarm::paired(PairPhase::Alone, &copy).row().replication.unwrap();
        assert_eq!((row.state.as_str(), row.failing, row.valid_copies), (state, is_failing, 1));
    }
}

#[test]
fn a_service_on_a_frozen_volume_is_not_green() {
    let mut copy = block_copy(DiskState::UpToDate, PeerLink::Connecting);
    copy.device.as_mut().unwrap().is_frozen = true;
    let swarm = Swarm::paired(PairPhase::InSync, &copy);
    let health = crate::services::service_rows(swarm.view(), NOW).remove(0).1.health;
    assert_eq!(health.state.as_str(), "frozen");
    assert!(health.summary.contains("is frozen on n1"), "{health:?}");
    assert_eq!(swarm.alerts(NOW), "volume-copies/data volume-waiting/data");
}

#[test]
fn a_report_to_an_earlier_leader_is_not_shown_as_in_sync() {
    let mut swarm = Swarm::paired(PairPhase::InSync, &connected(DiskState::UpToDate, 0));
    let status = NodeStatus { state: NodeState::Unknown, ..NodeStatus::default() };
    swarm.force(Change::SetNodeStatus { node_id: id("n1"), status });
    assert_eq!((swarm.row().replication.unwrap().state.as_str(), &*swarm.alerts(NOW)), ("unknown", ""));
}

#[test]
fn nobody_is_told_to_switch_off_the_only_whole_copy() {
    let link = PeerLink::Up { peer_disk: DiskState::UpToDate, is_peer_primary: true, behind_bytes: 0 };
    for (phase, disk, advice) in [
        (PairPhase::InSync, DiskState::UpToDate, "switch that host off"),
        (PairPhase::CatchingUp, DiskState::Behind, "keep that host on"),
    ] {
        let mut swarm = Swarm::paired(phase, &block_copy(disk, link));
        let status = NodeStatus { state: NodeState::Down, ..NodeStatus::default() };
        swarm.force(Change::SetNodeStatus { node_id: id("n1"), status });
        let summary = swarm.row().replication.unwrap().summary;
        assert!(summary.contains(advice), "{summary}");
    }
}

#[test]
fn a_copy_without_a_connection_is_not_catching_up() {
    let swarm = Swarm::paired(PairPhase::CatchingUp, &block_copy(DiskState::UpToDate, PeerLink::Connecting));
    assert_eq!(swarm.row().replication.unwrap().state.as_str(), "alone");
    assert_eq!(swarm.alerts(NOW), "volume-copies/data");
}

#[test]
fn no_copies_are_shown_as_in_sync_without_a_leader() {
    let mut row = Swarm::paired(PairPhase::InSync, &connected(DiskState::UpToDate, 0)).row();
    crate::leaderless::doubt_volume(&mut row);
    assert!(row.replication.is_some_and(|copies| copies.failing && copies.state.as_str() == "unknown"));
}
