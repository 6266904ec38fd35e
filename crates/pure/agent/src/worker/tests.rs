//! Tests of a host's decisions that concern several of its tasks: which task waits for which, and which tasks stop when
//! the host is cut off from the swarm.

use std::sync::Arc;

use skep_model::services::task::{Mount, NetworkAttachment};
use skep_model::worker::assignment::{Guard, NodeRecord, Predecessor};

use super::*;
use crate::task::{ContainerFacts, Exit, Observation, Started};

const OWN: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const PEER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
const SECOND_PEER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 3);
const DELAY: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(100);

/// A host whose containers start at once, and end only when they are killed or the test says so.
struct Host {
    worker: Worker,
    set: AssignmentSet,
    since_boot: Duration,
    /// The wall clock at the boot.
    booted_at: Timestamp,
    running: BTreeSet<TaskId>,
    /// Tasks that have their stop signal.
    signalled: BTreeSet<TaskId>,
    has_shared_volumes: bool,
    can_remove: bool,
    /// False while the engine fails to report on running containers.
    can_observe: bool,
    hears_leader: bool,
    /// The one other host that answers probes.
    reaches: Option<Ipv4Addr>,
    probe_rounds: usize,
}

fn id(name: &str) -> TaskId {
    name.parse().unwrap()
}

fn task(name: &str) -> Task {
    let mut task = Task { id: id(name), ..crate::spec::tests::task() };
    Arc::make_mut(&mut task.spec).container.mounts = vec![Mount { source: "data".into(), ..Mount::default() }];
    task
}

fn guard() -> Guard {
    Guard { delay: DELAY, is_shared: true, stops_when_alone: true, ..Guard::default() }
}

impl Host {
    fn new() -> Self {
        let node = |vtep| NodeRecord {
            vtep,
            ingress_address: None,
            mesh_index: None,
            weight: 1,
            link_mtu: None,
            proxy_addresses: BTreeMap::new(),
        };
        let nodes = [("nodea", OWN), ("peer", PEER), ("second", SECOND_PEER)];
        let nodes = nodes.map(|(name, address)| (name.parse().unwrap(), node(address))).into();
        Self {
            worker: Worker::default(),
            set: AssignmentSet { nodes, ..AssignmentSet::default() },
            since_boot: Duration::from_secs(1000),
            booted_at: Timestamp::ZERO,
            running: BTreeSet::new(),
            signalled: BTreeSet::new(),
            has_shared_volumes: false,
            can_remove: true,
            can_observe: true,
            hears_leader: true,
            reaches: Some(PEER),
            probe_rounds: 0,
        }
    }

    fn with(task: Task, guard: Option<Guard>) -> Self {
        let mut host = Self::new();
        host.set.guards.extend(guard.map(|guard| (task.id.clone(), guard)));
        host.add(task);
        host
    }

    fn now(&self) -> Now {
        Now { wall: self.booted_at.plus(self.since_boot), since_boot: self.since_boot }
    }

    fn act(&mut self, call: impl FnOnce(&mut Worker, Now, &mut Effects)) {
        let (now, mut effects) = (self.now(), Effects::new());
        if self.hears_leader {
            self.worker.answered(now.since_boot);
        }
        call(&mut self.worker, now, &mut effects);
        if let Some(addresses) = self.worker.probes(now) {
            assert!(!addresses.is_empty() && !addresses.contains(&OWN), "{addresses:?} are not other hosts");
            self.probe_rounds += 1;
            self.worker.probed(self.reaches.filter(|peer| addresses.contains(peer)), now, &mut effects);
        }
        while !effects.is_empty() {
            for (task, effect) in std::mem::take(&mut effects) {
                for event in self.perform(&task, &effect) {
                    self.worker.handle(&task, event, now, &mut effects);
                }
            }
        }
    }

    fn perform(&mut self, task: &TaskId, effect: &Effect) -> Vec<TaskEvent> {
        let shared = self.has_shared_volumes.then_some(TaskEvent::HasSharedVolume).into_iter();
        match effect {
            Effect::Observe if self.running.contains(task) && !self.can_observe => {
                vec![TaskEvent::Observed(Observation::Unknown)]
            }
            Effect::Observe if self.running.contains(task) => {
                let state = ContainerFacts::Running {
                    pid: 1,
                    health: None,
                    host_ports: Vec::new(),
                    addresses: BTreeMap::new(),
                };
                shared.chain([TaskEvent::Observed(Observation::Known { container_id: "c".into(), state })]).collect()
            }
            Effect::Observe => vec![TaskEvent::Observed(Observation::Absent)],
            Effect::Pod(_) => unreachable!("pods have their own tests"),
            Effect::Pull => vec![TaskEvent::Pulled(Ok(()))],
            Effect::Create => shared.chain([TaskEvent::Created(Ok("c".into()))]).collect(),
            Effect::Start => {
                self.running.insert(task.clone());
                vec![TaskEvent::Started(Ok(Started::default()))]
            }
            Effect::Stop { .. } => {
                self.signalled.insert(task.clone());
                Vec::new()
            }
            Effect::Kill => {
                self.running.remove(task);
                vec![TaskEvent::Exited(Exit::default())]
            }
            Effect::Remove | Effect::RemoveStray if self.can_remove => {
                self.running.remove(task);
                vec![TaskEvent::Removed(Ok(()))]
            }
            Effect::Remove | Effect::RemoveStray => vec![TaskEvent::Removed(Err("busy".into()))],
            Effect::Wait | Effect::Report(_) | Effect::Forget => Vec::new(),
        }
    }

    fn tell(&mut self) {
        let set = self.set.clone();
        self.act(|worker, now, out| worker.assign(&set, now, out));
    }

    fn add(&mut self, task: Task) {
        self.set.tasks.insert(task.id.clone(), task.into());
        self.tell();
    }

    fn shut_down(&mut self, name: &str) {
        std::sync::Arc::make_mut(self.set.tasks.get_mut(&id(name)).unwrap()).desired_state = TaskState::Shutdown;
    }

    /// Starts a new daemon, which has `saved` on its disk.
    fn restart(&mut self, saved: AssignmentSet) {
        let found = |id: &TaskId| Found { task_id: id.clone(), task_name: task(id.as_str()).name(), is_running: true };
        self.worker = Worker::new(self.running.iter().map(found).collect());
        self.act(|worker, now, out| worker.resume(saved, now, out));
    }

    /// Lets time pass. The worker is called only when it asks for that.
    fn pass(&mut self, seconds: f64) {
        let end = self.since_boot + Duration::from_secs_f64(seconds);
        while self.since_boot < end {
            self.since_boot += STEP;
            let is_answered = self.hears_leader && self.worker.awaits_answers();
            if is_answered || self.worker.rest(self.now()) == Some(Duration::ZERO) {
                self.act(Worker::due);
            }
        }
    }

    fn cut_off(&mut self) {
        self.act(Worker::due);
        self.hears_leader = false;
        self.reaches = None;
    }

    fn runs(&self) -> Vec<&str> {
        self.running.iter().map(TaskId::as_str).collect()
    }
}

fn slow_to_stop(name: &str) -> Task {
    let mut task = task(name);
    Arc::make_mut(&mut task.spec).container.stop_grace_period = Some(Duration::from_secs(600));
    task
}

#[test]
fn a_task_waits_for_the_container_of_its_slot_however_long_that_stops() {
    let mut host = Host::with(slow_to_stop("old"), None);
    host.shut_down("old");
    host.add(task("new"));
    host.pass(590.0);
    assert_eq!(host.runs(), ["old"]);
    host.restart(host.set.clone());
    host.tell();
    host.pass(590.0);
    assert_eq!(host.runs(), ["old"], "a new daemon waits too");
    host.pass(20.0);
    assert_eq!(host.runs(), ["new"]);
}

#[test]
fn a_stop_keeps_its_grace_period_when_the_clock_is_set() {
    let right = Timestamp::from_secs(1_800_000_000);
    let half_a_year = Duration::from_hours(182 * 24);
    for shown in [right.plus(half_a_year), right.minus(half_a_year)] {
        let mut host = Host::with(slow_to_stop("old"), None);
        host.booted_at = shown;
        host.shut_down("old");
        host.tell();
        host.booted_at = right;
        host.pass(590.0);
        assert_eq!(host.runs(), ["old"]);
        host.pass(20.0);
        assert_eq!(host.runs(), [""; 0]);
    }
}

#[test]
fn other_slots_and_start_first_tasks_do_not_wait() {
    let mut host = Host::with(task("old"), None);
    host.shut_down("old");
    host.add(Task { slot: Some(4), ..task("other") });
    host.set.start_first.insert(id("new"));
    host.add(task("new"));
    assert_eq!(host.runs(), ["new", "old", "other"]);
}

#[test]
fn tasks_that_an_older_leader_wants_side_by_side_do_not_wait() {
    let mut host = Host::with(task("old"), None);
    host.add(task("new"));
    assert_eq!(host.runs(), ["new", "old"]);
}

#[test]
fn a_service_with_storage_waits_for_the_removed_service_of_its_name_or_its_program() {
    let recreated = |task: Task| Task { service_id: "svc2".parse().unwrap(), ..task };
    let stateless = Task { id: id("new"), ..crate::spec::tests::task() };
    let global = Task { slot: None, ..task("new") };
    let renamed = Task { service_name: "renamed".into(), ..task("new") };
    let mut worker = renamed.clone();
    std::sync::Arc::make_mut(&mut worker.spec).container.args.push("work".into());
    let (waits, starts) = (&["old"][..], &["new", "old"][..]);
    for (new, expected) in
        [(task("new"), waits), (global, waits), (renamed, waits), (stateless, starts), (worker, starts)]
    {
        let mut host = Host::with(task("old"), None);
        host.set.tasks.clear();
        host.add(recreated(new));
        assert_eq!(host.runs(), expected);
    }
}

#[test]
fn a_task_waits_for_a_container_that_the_assignments_on_disk_do_not_know() {
    let mut host = Host::with(task("stray"), None);
    host.set.tasks = [(id("new"), task("new").into())].into();
    host.restart(host.set.clone());
    host.pass(60.0);
    assert_eq!(host.runs(), ["stray"], "only a manager can say that it is unwanted");
    host.can_remove = false;
    host.tell();
    assert_eq!(host.runs(), ["stray"]);
    host.can_remove = true;
    host.pass(1.0);
    assert_eq!(host.runs(), ["new"]);
}

#[test]
fn a_host_that_has_lost_everybody_stops_the_only_writer_before_the_delay_ends() {
    let mut host = Host::with(slow_to_stop("db"), Some(guard()));
    host.pass(100.0);
    assert_eq!(host.probe_rounds, 0, "a host in touch with the leader asks nobody");
    host.cut_off();
    host.pass(14.9);
    assert!(host.signalled.is_empty(), "a short cut restarts nothing");
    host.pass(0.2);
    assert!(host.signalled.contains(&id("db")));
    host.pass(10.0);
    assert_eq!(host.runs(), [""; 0]);
    let status = &host.worker.task(&id("db")).unwrap().status;
    assert_eq!((status.state, status.error.as_str()), (TaskState::Shutdown, CUT_OFF));
}

#[test]
fn a_cut_shortens_a_long_stop_that_is_under_way() {
    let mut host = Host::with(slow_to_stop("db"), Some(guard()));
    host.shut_down("db");
    host.tell();
    host.cut_off();
    host.pass(25.1);
    assert_eq!(host.runs(), [""; 0]);
}

#[test]
fn a_daemon_that_starts_on_a_host_that_is_cut_off_stops_the_only_writer() {
    let mut host = Host::with(task("db"), Some(guard()));
    host.cut_off();
    host.restart(host.set.clone());
    host.pass(13.0);
    assert_eq!(host.runs(), [""; 0]);
}

#[test]
fn a_task_runs_on_unless_its_host_is_alone_and_may_stop_it() {
    let pinned = Guard { stops_when_alone: false, ..guard() };
    let local_volume = Guard { is_shared: false, ..guard() };
    for (guard, reaches) in [(guard(), Some(PEER)), (pinned, None), (local_volume, None)] {
        let mut host = Host::with(task("db"), Some(guard));
        host.cut_off();
        host.reaches = reaches;
        host.pass(300.0);
        assert!(host.signalled.is_empty(), "{guard:?}");
        assert_eq!(host.runs(), ["db"]);
    }
}

#[test]
fn the_only_writer_does_not_start_from_the_assignments_on_disk() {
    let mut host = Host::new();
    host.set.tasks.insert(id("db"), task("db").into());
    host.set.guards.insert(id("db"), guard());
    host.restart(host.set.clone());
    host.pass(60.0);
    assert_eq!(host.runs(), [""; 0], "it may have been replaced meanwhile");
    host.tell();
    assert_eq!(host.runs(), ["db"]);
}

#[test]
fn a_host_waits_for_the_predecessor_if_it_finds_the_volume_to_be_shared() {
    let waiting = |predecessor, has_shared_volumes| {
        let mut host = Host { has_shared_volumes, ..Host::new() };
        host.set.guards.insert(id("db"), Guard { is_shared: false, predecessor, ..guard() });
        host.add(task("db"));
        host
    };
    let away = Predecessor::Away(Timestamp::ZERO);
    assert_eq!(waiting(away, false).runs(), ["db"]);
    let mut host = waiting(away, true);
    host.pass(29.9);
    assert_eq!(host.runs(), [""; 0]);
    host.pass(0.2);
    assert_eq!(host.runs(), ["db"]);

    let mut host = waiting(Predecessor::Stopping, true);
    host.pass(300.0);
    assert_eq!(host.runs(), [""; 0]);
    host.set.guards.get_mut(&id("db")).unwrap().predecessor = Predecessor::Ended;
    host.tell();
    assert_eq!(host.runs(), ["db"]);
}

#[test]
fn a_writer_whose_replacement_runs_already_gets_no_grace_period() {
    let mut host = Host::with(slow_to_stop("db"), Some(guard()));
    host.shut_down("db");
    host.set.guards.insert(id("db"), Guard { is_replaced: true, ..guard() });
    host.tell();
    host.pass(0.1);
    assert_eq!(host.runs(), [""; 0]);
    assert_eq!(host.worker.task(&id("db")).unwrap().status.error, REPLACED);
}

#[test]
fn a_stray_container_holds_back_its_slot_and_with_storage_its_whole_service() {
    let stateless = Task { id: id("new"), ..crate::spec::tests::task() };
    for (stray, is_running, new, starts) in [
        ("web.3.stray", true, stateless.clone(), false),
        ("web.3.stray", false, stateless.clone(), true),
        ("web.30.stray", true, stateless, true),
        ("web.30.stray", true, task("new"), false),
        ("webmail.3.stray", true, task("new"), true),
    ] {
        let worker = Worker::new(vec![Found { task_id: id("stray"), task_name: stray.to_owned(), is_running }]);
        let mut host = Host { worker, can_remove: false, ..Host::new() };
        host.add(new);
        assert_eq!(host.runs() == ["new"], starts, "beside {stray}, running: {is_running}");
    }
}

#[test]
fn a_task_waits_for_a_container_that_still_runs_although_the_leader_has_given_it_up() {
    let mut host = Host::with(task("old"), None);
    std::sync::Arc::make_mut(host.set.tasks.get_mut(&id("old")).unwrap()).status.state = TaskState::Orphaned;
    host.add(task("new"));
    assert_eq!(host.runs(), ["old"]);
}

#[test]
fn a_task_waits_while_it_is_unknown_whether_its_predecessor_runs() {
    let mut host = Host::with(task("old"), None);
    host.shut_down("old");
    host.set.tasks.insert(id("new"), task("new").into());
    host.can_observe = false;
    host.restart(host.set.clone());
    host.tell();
    host.pass(60.0);
    assert_eq!(host.runs(), ["old"]);
    host.can_observe = true;
    host.pass(60.0);
    assert_eq!(host.runs(), ["new"]);
}

#[test]
fn a_task_with_a_lease_does_not_start_from_the_assignments_on_disk() {
    let mut leased = task("db");
    leased.service_labels.insert("skep.stop-after".into(), "5s".into());
    let mut host = Host::new();
    host.set.tasks.insert(id("db"), leased.into());
    host.restart(host.set.clone());
    assert_eq!(host.runs(), [""; 0]);
    host.tell();
    assert_eq!(host.runs(), ["db"]);
}

/// Returns a host with a writer that waits for a predecessor whose node is down.
fn waiting_for_a_lost_node() -> Host {
    Host::with(task("db"), Some(Guard { predecessor: Predecessor::Away(Timestamp::ZERO), ..guard() }))
}

#[test]
fn a_writer_does_not_start_while_its_host_is_out_of_touch_with_the_leader() {
    let mut host = waiting_for_a_lost_node();
    host.hears_leader = false;
    host.pass(60.0);
    host.act(Worker::due);
    assert_eq!(host.runs(), [""; 0], "it may have been replaced meanwhile");
    host.hears_leader = true;
    host.pass(0.1);
    assert_eq!(host.runs(), ["db"]);
}

#[test]
fn the_wait_for_a_predecessor_starts_again_only_if_its_node_is_lost_again() {
    for (lost_at, starts) in [(Timestamp::ZERO, true), (Timestamp::from_secs(20), false)] {
        let mut host = waiting_for_a_lost_node();
        host.pass(20.0);
        host.set.guards.get_mut(&id("db")).unwrap().predecessor = Predecessor::Away(lost_at);
        host.tell();
        host.pass(10.1);
        assert_eq!(host.runs() == ["db"], starts);
        host.pass(20.0);
        assert_eq!(host.runs(), ["db"]);
    }
}

#[test]
fn a_writer_that_is_cut_off_does_not_wait_for_other_hosts_to_stop_sending_it_clients() {
    let mut serving = slow_to_stop("db");
    let address = "10.0.0.7/24".parse().unwrap();
    serving.networks = vec![NetworkAttachment { network_id: "net".parse().unwrap(), address, aliases: Vec::new() }];
    let mut host = Host::with(serving, Some(guard()));
    host.cut_off();
    host.pass(25.1);
    assert_eq!(host.runs(), [""; 0]);
}

#[test]
fn lost_probes_stop_no_writer_unless_three_rounds_in_a_row_are_lost() {
    let mut host = Host::with(task("db"), Some(guard()));
    host.cut_off();
    for _ in 0..30 {
        host.reaches = None;
        host.pass(2.0);
        host.reaches = Some(PEER);
        host.pass(1.0);
    }
    assert!(host.probe_rounds > 60 && host.signalled.is_empty());
}

#[test]
fn a_host_is_not_alone_while_any_other_host_answers() {
    let mut host = Host::with(task("db"), Some(guard()));
    host.cut_off();
    for peer in [PEER, SECOND_PEER] {
        host.reaches = Some(peer);
        host.pass(60.0);
    }
    assert!(host.signalled.is_empty());
}

#[test]
fn the_only_host_of_a_swarm_never_stops_its_writer_even_after_an_earlier_cut() {
    let mut host = Host::with(task("db"), Some(guard()));
    host.cut_off();
    host.pass(14.9);
    host.hears_leader = true;
    host.set.nodes.retain(|_, node| node.vtep == OWN);
    host.tell();
    host.cut_off();
    host.pass(300.0);
    assert!(host.signalled.is_empty());
}
