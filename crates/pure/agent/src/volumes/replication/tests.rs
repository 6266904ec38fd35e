//! Tests that a host keeps the safety rules of replicated volumes, for every state of DRBD under every order of the
//! leader.

use std::net::Ipv4Addr;

use skep_model::VolumeId;
use skep_model::data::volume::replication::ReplicationOrder;

use super::*;

const KEY: &str = "copy";
const EPOCH: u64 = 5;
const NOW: Timestamp = Timestamp(1);
const DISKS: [DiskState; 4] = [DiskState::Failed, DiskState::Behind, DiskState::Consistent, DiskState::UpToDate];
const SEPARATING: PairPhase = PairPhase::Separating { was_in_sync: true };
const PHASES: [PairPhase; 7] = [
    PairPhase::Alone,
    SEPARATING,
    PairPhase::CatchingUp,
    PairPhase::InSync,
    PairPhase::Growing,
    PairPhase::HandingOver,
    PairPhase::Comparing,
];

fn order(role: CopyRole, phase: PairPhase) -> VolumeOrder {
    let (own, peer) = (Ipv4Addr::new(10, 0, 0, 1), Ipv4Addr::new(10, 0, 0, 2));
    let has_link = phase != PairPhase::Alone && phase != SEPARATING;
    let link = has_link.then(|| LinkOrder { epoch: EPOCH, own, peer, port: 7800, secret: Default::default() });
    let copy = CopyOrder {
        key: KEY.into(),
        role,
        phase,
        link,
        bytes: 0,
        wanted_bytes: 0,
        bars_writes: false,
        images: Vec::new(),
    };
    let kind = OrderKind::Keep { epoch: 1, origin: None, labels: Labels::new(), grant: None, standby: None };
    let replication = ReplicationOrder { epoch: EPOCH, copy: Some(Box::new(copy)) };
    VolumeOrder { replication, ..VolumeOrder::new(VolumeId::from_bits(1), kind) }
}

fn states() -> Vec<CopyState> {
    let Some(Step::Create(note)) = creation("data", &order(CopyRole::Second, PairPhase::Alone)) else {
        panic!("no copy is made")
    };
    let note = CopyNote { connected_in: EPOCH, ..note };
    let down =
        CopyState { note, device: None, is_mounted: false, offer: Offer::Absent, has_users: false, is_busy: false };
    let connected = DISKS.map(|peer_disk| PeerLink::Up { peer_disk, is_peer_primary: false, behind_bytes: 0 });
    let mut states = vec![down.clone()];
    for link in connected.into_iter().chain([PeerLink::Off, PeerLink::Connecting]) {
        for (is_primary, is_frozen) in [(false, false), (true, false), (true, true)] {
            let devices = DISKS.map(|disk| Some(DrbdDevice { is_primary, is_frozen, disk, link, bytes: 0 }));
            states.extend(devices.map(|device| CopyState { device, ..down.clone() }));
        }
    }
    states
}

#[test]
fn only_a_disconnected_home_that_is_alone_writes_without_its_peer() {
    let mut permitted = 0;
    for (role, phase) in PHASES.into_iter().flat_map(|phase| [(CopyRole::Home, phase), (CopyRole::Second, phase)]) {
        for mut state in states() {
            state.note.was_home = role == CopyRole::Home;
            match next_step(KEY, &order(role, phase), &state, NOW) {
                Some(Step::Thaw { .. } | Step::Promote { is_forced: true }) => {
                    assert_eq!(
                        (role, phase, state.device.unwrap().link),
                        (CopyRole::Home, PairPhase::Alone, PeerLink::Off)
                    );
                    permitted += 1;
                }
                Some(Step::Attach) => assert!(phase == PairPhase::Alone || phase == SEPARATING),
                Some(step @ (Step::Format(_) | Step::Delete)) => panic!("{step:?} destroys {state:?}"),
                _ => {}
            }
        }
    }
    assert!(permitted > 0);
}

#[test]
fn a_frozen_loser_is_aborted_even_while_a_mount_hangs() {
    let device =
        DrbdDevice { is_primary: true, is_frozen: true, disk: DiskState::UpToDate, link: PeerLink::Off, bytes: 0 };
    let state = CopyState { device: Some(device), is_busy: true, ..states().remove(0) };
    let mut order = order(CopyRole::Second, PairPhase::Alone);
    assert_eq!(next_step(KEY, &order, &state, NOW), Some(Step::Abort));
    order.replication.copy = None;
    assert_eq!(next_step(KEY, &order, &state, NOW), Some(Step::Abort));
}

#[test]
fn an_older_order_changes_nothing() {
    for mut state in states() {
        state.note.epoch = EPOCH + 1;
        let mut order = order(CopyRole::Home, PairPhase::Alone);
        assert_eq!(next_step(KEY, &order, &state, NOW), None);
        order.replication.copy = None;
        assert_eq!(next_step(KEY, &order, &state, NOW), None);
    }
}

#[test]
fn a_missing_copy_that_may_have_had_the_data_is_not_made_again() {
    assert_eq!(creation("data", &order(CopyRole::Home, PairPhase::Alone)), None);
    assert_eq!(creation("data", &order(CopyRole::Second, SEPARATING)), None);
}
