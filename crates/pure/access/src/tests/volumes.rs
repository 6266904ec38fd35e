//! Tests of moving a volume, making one of its copies the live copy, and abandoning its data.

use skep_model::data::volume::{Home, HostVolumes, LocalVolume, Marker, Origin, SetAsideCopy, Volume, VolumeStatus};
use skep_model::nodes::node::{Availability, Node, NodeDescription, NodeSpec, NodeState, NodeStatus, Role};
use skep_model::resource::Resource;
use skep_model::services::service::Mode;
use skep_model::services::task::{TaskState, TaskStatus};
use skep_model::worker::assignment::TaskReport;
use skep_model::{Meta, NodeId, TaskId, VolumeId};
use skep_store::NewTask;

use super::*;

pub(super) const DATA: &str = "shop_data";

pub(super) fn id(node: &str) -> NodeId {
    node.parse().unwrap()
}

pub(super) fn marker(epoch: u64) -> Marker {
    Marker { id: VolumeId::from_bits(1), epoch }
}

pub(super) fn move_to(name: &str, node: &str) -> Intent {
    Intent::MoveVolume { name: name.into(), node: node.into() }
}

pub(super) fn promote(node: &str, copy: Option<&str>) -> Intent {
    Intent::PromoteVolume { name: DATA.into(), node: node.into(), copy: copy.map(Into::into) }
}

fn forget() -> Intent {
    Intent::ForgetVolume { name: DATA.into() }
}

fn discard(node: &str, copy: Option<&str>) -> Intent {
    Intent::DiscardCopies { name: DATA.into(), node: node.into(), copy: copy.map(Into::into) }
}

impl Swarm {
    pub(super) fn change(&mut self, change: Change) {
        self.apply(&Batch::new(Timestamp::ZERO, vec![change])).unwrap();
    }

    /// Adds a node that is ready. It reports no volumes yet, like one of an older release.
    pub(super) fn join(&mut self, name: &str) {
        self.change(Change::CreateNode(Box::new(Node {
            id: id(name),
            meta: Meta::default(),
            spec: NodeSpec::default(),
            role: Role::Worker,
            description: NodeDescription {
                hostname: name.into(),
                engine_version: "0.1.0".into(),
                ..Default::default()
            },
            status: NodeStatus { state: NodeState::Ready, ..NodeStatus::default() },
            manager: None,
            attachments: Default::default(),
            mesh_index: None,
        })));
    }

    pub(super) fn report(&mut self, node: &str, edit: impl FnOnce(&mut HostVolumes)) {
        let mut report = self.view().get::<HostVolumes>(node).map(|stored| stored.spec.clone()).unwrap_or_default();
        edit(&mut report);
        self.change(self.view().put(Resource::new(node, report)));
    }

    /// Gives a volume its home on `n1`. The record claims the stack `shop`, whatever the host reports.
    pub(super) fn settle(&mut self, name: &str, stack: &str) {
        let spec = Volume { id: marker(1).id, labels: of_stack("shop"), move_to: None };
        let home = Home::Node { node: id("n1"), epoch: 1, origin: None };
        let status = VolumeStatus { home, last_epoch: 1, ..VolumeStatus::default() };
        self.change(self.view().put(Resource::with_status(name, spec, status)));
        let local = LocalVolume { marker: Some(marker(1)), stack: stack.into(), ..LocalVolume::default() };
        self.report("n1", |report| drop(report.volumes.insert(name.into(), local)));
    }

    pub(super) fn set_aside(&mut self, node: &str, key: &str, second: i64) {
        let copy = SetAsideCopy { name: DATA.into(), since: Timestamp::from_secs(second), ..SetAsideCopy::default() };
        self.report(node, |report| drop(report.set_aside.insert(key.into(), copy)));
    }

    pub(super) fn lose(&mut self, node: &str) {
        let status = NodeStatus { state: NodeState::Down, ..NodeStatus::default() };
        self.change(Change::SetNodeStatus { node_id: id(node), status });
    }

    pub(super) fn run_task(&mut self, service: &str, node: &str) {
        let (service, task_id) = (self.service(service), TaskId::from_bits(1));
        self.change(Change::CreateTask(Box::new(NewTask {
            is_on_probation: false,
            id: task_id.clone(),
            service_id: service.id.clone(),
            spec_version: service.spec_version,
            slot: Some(1),
            node_id: Some(id(node)),
            desired_state: TaskState::Running,
            state: TaskState::Assigned,
            message: String::new(),
            networks: Vec::new(),
            start_after: None,
            replaces: None,
            restart: false,
            generic: Vec::new(),
            job_iteration: None,
        })));
        let status = TaskStatus { state: TaskState::Running, ..TaskStatus::default() };
        self.change(Change::SetTaskStatus(vec![TaskReport { task_id, status }]));
    }

    pub(super) fn data(&self) -> (Volume, VolumeStatus) {
        let stored = self.view().get::<Volume>(DATA).unwrap();
        (stored.spec.clone(), stored.status.clone())
    }

    #[track_caller]
    pub(super) fn refuses(&mut self, intent: &Intent, text: &str) {
        match self.ask(ADMIN, intent) {
            Err(Denied::BadRequest(reason) | Denied::WrongRecoveryKey(reason)) => {
                assert!(reason.contains(text), "{reason}")
            }
            other => panic!("expected a refusal with {text:?}, got {:?}", other.map(|admitted| admitted.audit)),
        }
    }
}

/// The nodes `n1` and `n2`, and the service `shop_web` with its volume on `n1`.
pub(super) fn shop() -> Swarm {
    let mut swarm = Swarm::new();
    for node in ["n1", "n2"] {
        swarm.join(node);
        swarm.report(node, |_| ());
    }
    swarm.deploy(ADMIN, web("shop", |spec| _ = add_mount(spec, DATA))).unwrap();
    swarm.settle(DATA, "shop");
    swarm
}

#[test]
fn a_move_is_recorded_as_a_request_unless_it_is_plainly_impossible() {
    let mut swarm = shop();
    for node in ["old", "down", "drained"] {
        swarm.join(node);
    }
    swarm.lose("down");
    swarm.report("drained", |_| ());
    let spec = NodeSpec { availability: Availability::Drain, ..NodeSpec::default() };
    swarm.change(Change::SetNodeSpec { node_id: id("drained"), spec });
    for (node, text) in [("n1", "already"), ("old", "upgrade it"), ("down", "is down"), ("drained", "takes no tasks")] {
        swarm.refuses(&move_to(DATA, node), text);
    }
    for unknown in [move_to(DATA, "nowhere"), move_to("nothing", "n2")] {
        assert!(matches!(swarm.ask(ADMIN, &unknown), Err(Denied::Lookup(_))));
    }
    let audit = swarm.ask(ADMIN, &move_to(DATA, "n2")).unwrap().audit;
    assert_eq!((audit[0].action.as_str(), audit[0].name.as_str()), ("volume.move", "shop_data to n2"));
    assert_eq!(swarm.data().0.move_to, Some(id("n2")));
    swarm.refuses(&move_to(DATA, "n2"), "is being moved to n2");

    swarm.ask(ADMIN, &forget()).unwrap();
    assert_eq!(swarm.data().0.move_to, None);
    swarm.refuses(&move_to(DATA, "n2"), "has no home");
    swarm.settle(DATA, "shop");
    swarm.report("n1", |report| report.volumes.clear());
    swarm.refuses(&move_to(DATA, "n2"), "does not have its data");
    swarm.lose("n1");
    swarm.refuses(&move_to(DATA, "n2"), "its home, n1, is down");
}

#[test]
fn an_operator_moves_a_volume_only_if_everything_that_the_move_touches_is_theirs() {
    let refusal = |prepare: fn(&mut Swarm)| {
        let mut swarm = shop();
        prepare(&mut swarm);
        forbidden(swarm.ask(SHOP, &move_to(DATA, "n2")))
    };
    assert_eq!(refusal(|swarm| swarm.settle(DATA, "bank")), "the volume shop_data belongs to the stack \"bank\"");
    assert_eq!(refusal(|swarm| swarm.settle(DATA, "")), "the volume shop_data belongs to no stack");
    let shared = refusal(|swarm| _ = swarm.deploy(ADMIN, web("bank", |spec| _ = add_mount(spec, DATA))).unwrap());
    assert!(shared.starts_with("the service bank_web uses shop_data"), "{shared}");
    let companion = refusal(|swarm| {
        swarm.update(ADMIN, "shop_web", |spec| add_mount(spec, "bank_data").target = "/bank".into()).unwrap();
        swarm.settle("bank_data", "bank");
    });
    assert_eq!(companion, "the volume bank_data belongs to the stack \"bank\"");
    let namesake =
        refusal(|swarm| swarm.report("n2", |report| drop(report.volumes.insert(DATA.into(), LocalVolume::default()))));
    assert!(namesake.starts_with("that node has a volume shop_data"), "{namesake}");

    let mut swarm = shop();
    forbidden(swarm.ask("read-only", &move_to(DATA, "n2")));
    for intent in [promote("n2", None), forget(), discard("n2", None)] {
        assert_eq!(forbidden(swarm.ask(SHOP, &intent)), "it needs the role admin");
    }
    swarm.ask(SHOP, &move_to(DATA, "n2")).unwrap();
}

#[test]
fn a_promotion_takes_the_nodes_volume_or_its_newest_copy_once_the_home_lacks_the_data() {
    let promoted = |volume: Option<LocalVolume>, copy| {
        let mut swarm = shop();
        swarm.set_aside("n2", "newer", 2);
        swarm.set_aside("n2", "older", 1);
        swarm.report("n2", |report| report.volumes.extend(volume.map(|volume| (DATA.into(), volume))));
        swarm.refuses(&promote("n2", copy), "is up and has the data");
        swarm.lose("n1");
        swarm.refuses(&promote("n1", None), "n1 is down");
        swarm.refuses(&promote("n2", Some("other")), "no copy with the key other");
        let told = swarm.ask(ADMIN, &promote("n2", copy)).unwrap().reply.warnings.join(" ");
        assert!(told.contains("written on n1 and is not in this copy is given up"), "{told}");
        let Home::Node { node, epoch: 2, origin: Some(origin) } = swarm.data().1.home else { panic!("no new home") };
        assert_eq!(node, id("n2"));
        origin
    };
    let set_aside = |key: &str| Origin::SetAside(key.into());
    let filled = LocalVolume::default;
    assert_eq!(promoted(None, None), set_aside("newer"));
    assert_eq!(promoted(Some(filled()), Some("older")), set_aside("older"));
    assert_eq!(promoted(Some(filled()), None), Origin::Existing);
    assert_eq!(promoted(Some(LocalVolume { is_empty: true, ..filled() }), None), set_aside("newer"));
    assert_eq!(promoted(Some(LocalVolume { marker: Some(marker(0)), ..filled() }), None), set_aside(&marker(0).key()));
}

#[test]
fn a_volume_is_not_forgotten_under_a_running_task_unless_its_node_is_down() {
    let mut swarm = shop();
    swarm.run_task("shop_web", "n1");
    swarm.refuses(&forget(), "the task shop_web.1 uses it");
    swarm.lose("n1");
    let told = swarm.ask(ADMIN, &forget()).unwrap().reply.warnings.join(" ");
    assert!(told.contains("set aside, not deleted"), "{told}");
    assert_eq!(swarm.data().1.home, Home::Forgotten);
    swarm.refuses(&forget(), "forgotten already");
}

#[test]
fn a_copy_is_either_promoted_or_deleted() {
    let mut swarm = shop();
    swarm.refuses(&discard("n1", None), "n1 has set none aside");
    for key in ["a", "b", "c"] {
        swarm.set_aside("n2", key, 0);
    }
    let doomed = |swarm: &Swarm| Vec::from_iter(swarm.data().1.spent.into_iter().map(|copy| copy.key));
    swarm.ask(ADMIN, &discard("n2", Some("a"))).unwrap();
    assert_eq!(doomed(&swarm), ["a"]);
    swarm.lose("n1");
    swarm.refuses(&promote("n2", Some("a")), "is removing that copy");
    swarm.ask(ADMIN, &promote("n2", Some("b"))).unwrap();
    swarm.refuses(&promote("n2", Some("b")), "the copy b is becoming the volume's data already");
    swarm.refuses(&discard("n2", None), "the copy b is becoming the volume's data");
    let told = swarm.ask(ADMIN, &discard("n2", Some("c"))).unwrap().reply.warnings.join(" ");
    assert!(told.contains("may be the last of its data"), "{told}");
    assert_eq!(doomed(&swarm), ["c"]);
}

#[test]
fn before_the_conversion_the_hosts_to_upgrade_are_named() {
    let mut swarm = Swarm::of_format(Format::FIRST);
    swarm.join("n1");
    let Err(Denied::Rpc { text, .. }) = swarm.ask(ADMIN, &forget()) else { panic!("not refused as too early") };
    assert!(text.ends_with("upgrade n1 first (state format 2)"), "{text}");
}

#[test]
fn replicas_that_write_to_one_name_are_warned_of() {
    let mut swarm = Swarm::new();
    let spec = web("shop", |spec| {
        spec.mode = Mode::Replicated { replicas: 2 };
        add_mount(spec, DATA);
    });
    let told = swarm.deploy(ADMIN, spec).unwrap().reply.warnings.join(" ");
    assert!(told.contains("shop_data-{{.Task.Slot}}") && told.contains("skep.volume.scope=node"), "{told}");
    let scoped =
        swarm.update(ADMIN, "shop_web", |spec| _ = spec.labels.insert("skep.volume.scope".into(), "node".into()));
    assert_eq!(scoped.unwrap().reply.warnings, [""; 0]);
}

pub(super) fn undo(copy: Option<&str>) -> Intent {
    Intent::UndoVolume { name: DATA.into(), copy: copy.map(Into::into) }
}

#[test]
fn undo_takes_the_newest_copy_that_is_not_purged_and_keeps_what_it_displaces() {
    let mut swarm = shop();
    swarm.refuses(&undo(None), "no copy of it is set aside");
    for (node, key, second) in [("n1", "old", 1), ("n2", "new", 2), ("n1", "purged", 3)] {
        swarm.set_aside(node, key, second);
    }
    swarm.ask(ADMIN, &Intent::PurgeVolume { name: DATA.into(), copy: Some("purged".into()) }).unwrap();
    swarm.ask(ADMIN, &undo(None)).unwrap();
    let (_, status) = swarm.data();
    assert_eq!(status.home, Home::Node { node: id("n2"), epoch: 2, origin: Some(Origin::SetAside("new".into())) });
    assert!(status.spent.iter().any(|copy| copy.key == marker(1).key() && copy.kept_until.is_some()));
    swarm.refuses(&Intent::PurgeVolume { name: DATA.into(), copy: None }, "is becoming its data");
}

#[test]
fn undo_refuses_the_source_of_a_move_also_when_its_day_has_been_extended() {
    use skep_model::data::volume::{SPENT_KEPT, SpentCopy};
    let moved_at = Timestamp::from_secs(1);
    for days in [1, 3] {
        let mut swarm = shop();
        let source = marker(7);
        let copy =
            SetAsideCopy { name: DATA.into(), since: moved_at, marker: Some(source.clone()), ..Default::default() };
        swarm.report("n2", |report| drop(report.set_aside.insert(source.key(), copy)));
        let spent = SpentCopy::new(id("n2"), source.key(), Some(moved_at.plus(SPENT_KEPT * days)));
        let status = VolumeStatus { moved_at: Some(moved_at), spent: vec![spent], ..swarm.data().1 };
        let moved = swarm.view().get::<Volume>(DATA).unwrap().with_status(status);
        swarm.change(swarm.view().put(moved));
        swarm.refuses(&undo(None), "lacks all later writes");
    }
}

#[test]
fn undo_takes_no_older_copy_while_the_host_has_yet_to_set_the_data_aside() {
    let mut swarm = shop();
    swarm.set_aside("n2", "old", -1);
    swarm.ask(ADMIN, &forget()).unwrap();
    swarm.lose("n1");
    swarm.refuses(&undo(None), "n1 is down");
    swarm.ask(ADMIN, &undo(Some("old"))).unwrap();
}

#[test]
fn a_running_service_gets_no_twin_on_its_volume_under_another_name() {
    let another = |name: &str, edit: fn(&mut ServiceSpec)| {
        web("shop", |spec| {
            spec.name = name.into();
            add_mount(spec, DATA);
            edit(spec);
        })
    };
    let mut swarm = shop();
    let at_once = swarm.deployment(another("shop_second", |_| ()));
    swarm.admit(&caller(ADMIN), &at_once).expect("the services of one file begin together");
    // The index is the clock.
    swarm.index += 60;
    let renamed = another("shop_site", |spec| spec.task.container.image = "registry.test/web:2".into());
    swarm.refuses(&swarm.deployment(renamed), "the service shop_web runs the same program on the volume shop_data");
    let harmless: [fn(&mut ServiceSpec); 4] = [
        |spec| spec.task.container.args.push("work".into()),
        |spec| spec.task.container.env.push("ROLE=worker".into()),
        |spec| spec.task.container.mounts[0].read_only = true,
        |spec| _ = spec.labels.insert("skep.volume.replicas".into(), "together".into()),
    ];
    for edit in harmless {
        swarm.admit(&caller(ADMIN), &swarm.deployment(another("shop_second", edit))).unwrap();
    }
}
