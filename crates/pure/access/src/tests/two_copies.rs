//! Tests of replicated volumes: the label that asks for two copies, and the commands on such a volume.

use skep_model::VolumeId;
use skep_model::data::volume::replication::labels::{COPIES_LABEL, SIZE_LABEL};
use skep_model::data::volume::replication::*;
use skep_model::data::volume::{Home, Origin};
use skep_model::resource::Resource;

use super::volumes::{DATA, id, promote, shop};
use super::*;

const GIB: u64 = 1 << 30;

fn block_copy(disk: DiskState, link: PeerLink) -> BlockCopy {
    let note = CopyNote {
        name: DATA.into(),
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

fn replicated(edit: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    web("shop", |spec| {
        add_mount(spec, DATA).volume.get_or_insert_default().labels.insert(COPIES_LABEL.into(), "2".into());
        edit(spec);
    })
}

impl Swarm {
    fn install_drbd(&mut self, node: &str) {
        self.report(node, |report| report.drbd = Some(DrbdSupport::Ready { address: [10, 0, 0, 1].into() }));
    }

    /// Each copy has the name of its node as its key.
    fn pair(&mut self, phase: PairPhase) {
        let side = |node: &str| PairSide { node: id(node), key: node.into() };
        let pair = Pair {
            second: Some(side("n2")),
            phase,
            trusted_before: 4,
            ..Pair::alone(side("n1"), GIB, Timestamp::ZERO)
        };
        let (spec, mut status) = self.data();
        status.replication = Replication {
            requested: Some(CopiesRequest::default()),
            epoch: 5,
            pair: Some(Box::new(pair)),
            ..Replication::default()
        };
        self.change(self.view().put(Resource::with_status(DATA, spec, status)));
    }

    fn has_copy(&mut self, node: &str, copy: BlockCopy) {
        self.report(node, |report| {
            report.block_copies.insert(node.into(), copy);
            report.list_block_copies_set_aside();
        });
    }

    fn goes_on_with(&self, key: &str) -> bool {
        matches!(self.data().1.home, Home::Node { origin: Some(Origin::SetAside(chosen)), .. } if chosen == key)
    }
}

#[test]
fn only_a_new_request_for_two_copies_is_refused() {
    let mut swarm = shop();
    let lacks = |swarm: &mut Swarm| {
        swarm.report("n1", |report| report.drbd = Some(DrbdSupport::Lacking("lacks drbd-utils".into())))
    };
    let refuses = |swarm: &mut Swarm, spec, text| swarm.refuses(&swarm.deployment(spec), text);
    let small = || replicated(|spec| _ = spec.labels.insert(SIZE_LABEL.into(), "128M".into()));
    lacks(&mut swarm);
    swarm.install_drbd("n2");
    refuses(&mut swarm, replicated(|_| ()), "n1 lacks drbd-utils");
    swarm.join("n3");
    swarm.install_drbd("n3");
    refuses(&mut swarm, replicated(|_| ()), "skep volume move");
    swarm.install_drbd("n1");
    let pinned =
        replicated(|spec| spec.task.placement.get_or_insert_default().constraints.push("node.hostname==n1".into()));
    refuses(&mut swarm, pinned, "constraints");
    swarm.report("n1", |report| report.volumes.get_mut(DATA).unwrap().bytes = Some(GIB / 2));
    refuses(&mut swarm, small(), "raise the label");

    let warnings = |swarm: &mut Swarm, spec| swarm.deploy(ADMIN, spec).unwrap().reply.warnings.join(" ");
    assert!(warnings(&mut swarm, replicated(|_| ())).contains("restarts its tasks once"));
    lacks(&mut swarm);
    swarm.lose("n2");
    assert_eq!(warnings(&mut swarm, replicated(|_| ())), "");
    swarm.pair(PairPhase::Alone);
    assert!(warnings(&mut swarm, small()).contains("keeps its size"));
    assert!(warnings(&mut swarm, web("shop", |spec| _ = add_mount(spec, DATA))).contains("keeps its two copies"));
}

#[test]
fn a_volume_with_one_copy_beside_one_with_two_needs_consent() {
    let mut swarm = shop();
    swarm.install_drbd("n1");
    swarm.install_drbd("n2");
    let mut spec = replicated(|spec| add_mount(spec, "shop_log").target = "/log".into());
    swarm.refuses(&swarm.deployment(spec.clone()), "also write to the volume shop_log");
    spec.labels.insert(COPIES_LABEL.into(), "1".into());
    assert!(swarm.deploy(ADMIN, spec).is_ok());
}

#[test]
fn a_block_copy_is_promoted_only_if_it_is_whole_and_the_pair_is_stuck() {
    let mut swarm = shop();
    swarm.pair(PairPhase::Separating { was_in_sync: true });
    swarm.lose("n1");
    let connected = PeerLink::Up { peer_disk: DiskState::UpToDate, is_peer_primary: true, behind_bytes: 0 };
    for (disk, link, text) in [
        (DiskState::UpToDate, connected, "still connected"),
        (DiskState::UpToDate, PeerLink::Off, "by itself"),
        (DiskState::Behind, PeerLink::Off, "has not caught up"),
        (DiskState::Failed, PeerLink::Off, "has failed"),
    ] {
        swarm.has_copy("n2", block_copy(disk, link));
        swarm.refuses(&promote("", None), text);
        swarm.refuses(&promote("n2", Some("n2")), text);
    }
    swarm.has_copy("n2", block_copy(DiskState::Consistent, PeerLink::Off));
    let removal = swarm.ask(ADMIN, &Intent::RemoveNode { reference: "n2".into(), force: false });
    assert!(format!("{:?}", removal.err()).contains("the second copy of shop_data"));
    assert!(swarm.ask(ADMIN, &promote("", None)).unwrap().reply.warnings[1].contains("is given up"));
    assert!(swarm.goes_on_with("n2"));
}

#[test]
fn an_undo_takes_the_copy_of_the_home_although_the_second_was_set_aside_later() {
    let mut swarm = shop();
    swarm.pair(PairPhase::Alone);
    swarm.ask(ADMIN, &Intent::ForgetVolume { name: DATA.into() }).unwrap();
    swarm.report("n1", |report| report.volumes.clear());
    let set_aside = |second| {
        let mut copy = block_copy(DiskState::UpToDate, PeerLink::Off);
        copy.note.set_aside_at = Some(Timestamp::from_secs(second));
        copy
    };
    let undo = Intent::UndoVolume { name: DATA.into(), copy: None };
    swarm.has_copy("n2", set_aside(2));
    swarm.refuses(&undo, "may lack writes");
    swarm.has_copy("n1", set_aside(1));
    swarm.ask(ADMIN, &undo).unwrap();
    assert!(swarm.goes_on_with("n1"));
}

#[test]
fn a_new_constraint_must_leave_two_hosts_for_the_copies() {
    let mut swarm = shop_in_sync();
    let constrained = |text: &str| {
        web("shop", |spec| {
            add_mount(spec, DATA);
            spec.task.placement.get_or_insert_default().constraints.push(text.into());
        })
    };
    swarm.deploy(ADMIN, constrained("node.hostname!=n3")).unwrap();
    swarm.refuses(&swarm.deployment(constrained("node.hostname==n1")), "constraints");
}

fn shop_in_sync() -> Swarm {
    let mut swarm = shop();
    swarm.install_drbd("n1");
    swarm.install_drbd("n2");
    swarm.deploy(ADMIN, replicated(|_| ())).unwrap();
    swarm.pair(PairPhase::InSync);
    swarm
}

#[test]
fn a_new_writer_that_is_tied_to_one_host_gets_a_warning_also_with_a_template() {
    for source in [DATA, "{{.Service.Name}}"] {
        let mut swarm = shop_in_sync();
        swarm.ask(ADMIN, &Intent::RemoveService { reference: replicated(|_| ()).name }).unwrap();
        let pinned = web("shop", |spec| {
            spec.name = DATA.into();
            add_mount(spec, source);
            spec.task.placement.get_or_insert_default().constraints.push("node.hostname==n1".into());
        });
        let warnings = swarm.deploy(ADMIN, pinned).unwrap().reply.warnings.join(" ");
        assert!(warnings.contains("could not follow the volume shop_data"), "{source}: {warnings}");
    }
}

#[test]
fn a_rollback_says_that_it_converts_a_volume() {
    let mut swarm = shop_in_sync();
    let single = web("shop", |spec| {
        add_mount(spec, DATA);
        spec.labels.insert(COPIES_LABEL.into(), "1".into());
    });
    swarm.deploy(ADMIN, single.clone()).unwrap();
    swarm.deploy(ADMIN, replicated(|_| ())).unwrap();
    assert!(swarm.roll_back(ADMIN, &single.name).unwrap().reply.warnings.join(" ").contains("converted to one copy"));
}

#[test]
fn the_removal_of_a_home_advises_a_drain_only_while_the_second_copy_can_take_over() {
    let mut swarm = shop_in_sync();
    let objection = |swarm: &mut Swarm| {
        format!("{:?}", swarm.ask(ADMIN, &Intent::RemoveNode { reference: "n1".into(), force: false }).err())
    };
    let in_sync = objection(&mut swarm);
    assert!(in_sync.contains("Drain it first") && !in_sync.contains("tasks wait"), "{in_sync}");
    swarm.lose("n2");
    assert!(objection(&mut swarm).contains("tasks wait"));
}
