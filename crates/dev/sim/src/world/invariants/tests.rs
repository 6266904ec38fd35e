//! Tests that each invariant detects a simulated world that violates it.
//!
//! Bugs were also put into the real code on purpose, one at a time. The list names the invariant, the bug, and the
//! seeds that found the bug. Unless noted, the first 60 seeds were tried. `--model` marks runs with the simplified
//! replicated log. A volume's *home* is the node that has its data.
//!
//! - acknowledged: a refused proposal is answered as if it had been applied (37 seeds, the first is 3);
//! - one_leader: a vote is not written to disk (seed 39);
//! - prefixes: a snapshot lacks the restart counts (9 seeds, the first is 1); an append is reported as durable too
//!   early (seed 1). If an append is never flushed, managers do not start again (38 seeds);
//! - addresses: a task's address is released when the task is told to stop, and the lowest free address is assigned
//!   (`--model`, 25 seeds, the first is 4). With addresses assigned in turn, as in the real code, none of 460 seeds
//!   reused an address that early;
//! - ports: the store's check `ports_free` accepts every port (`--model`, seeds 24 and 48);
//! - status_up: a report is accepted whatever the task's state (`--model`, seed 7); an agent reports completed tasks as
//!   shut down after a restart, and is believed (`--model`, 5 seeds, the first is 5; this was a real fault);
//! - restarts: a slot's count of restarts is reset each time (`--model`, 28 seeds, the first is 4);
//! - replicas: an agent does not stop the container of a task that should shut down (`--model`, 32 seeds, the first is
//!   0); a task that was shut down or is complete keeps its address (`--model`, 5 seeds, the first is 17);
//! - orphans: a task that was never assigned stays when its service is removed (`--model`, seed 30; this was a real
//!   fault);
//! - jobs: a task that was lost with its node is replaced although another task of its slot was complete (`--model`,
//!   seed 73 of 120; this was a real fault);
//! - members: no manager is demoted (`--model`, 5 seeds, the first is 2);
//! - once: a repeated request is applied again. None of 500 seeds (`--model`) found this bug, because none removes an
//!   object between the request and its repetition. The test below and those of `store/src/requests.rs` find the bug;
//! - twice: the slot of a task is free as soon as its node is marked as down (`--model`, seeds 45 and 58);
//! - one_writer: every task of a node that is down is replaced at once, and hosts start what they are told (`--model`,
//!   10 seeds of 100, the first is 12; this was a real fault);
//! - places: a daemon detaches a container that is being started (`--model`, seed 89 of 160; the first is 3). Not
//!   found: a manager writes an attachment although another manager has become the leader; this happens in none of 160
//!   seeds;
//! - newest_data (`--model --from 1000`): a daemon starts tasks from the assignments on its disk (seed 1033; this was a
//!   real fault); a host does not check the volume's marker file (1006); a volume whose home is down gets a new home (6
//!   seeds of 24, the first is 1001); a move switches the home before the last round of copying, and does not keep the
//!   old copy (12 seeds of 24);
//! - homes: the tasks are not stopped for a move's last round of copying (1000). Seeds found three real faults: a move
//!   that was started and cancelled in an endless loop, a service without tasks that tied two groups of volumes
//!   together, and a start-first update that left its old task on a draining home;
//! - quiet: a plan keeps changes that have no effect (`--model`, 40 seeds, the first is 1).

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_control::membership;
use skep_model::nodes::node::{Availability, Role};
use skep_model::services::service::{EndpointSpec, PortConfig, Service, ServiceSpec};
use skep_model::services::task::{NetworkAttachment, RestartPolicy, Task, TaskState};
use skep_model::{NetworkId, ServiceId, TaskId, Timestamp};
use skep_store::{Batch, Change, Event, NewTask, Object, Store, View};

use super::*;

fn service_id() -> ServiceId {
    ServiceId::from_bits(1)
}

fn task_id(bits: u128) -> TaskId {
    TaskId::from_bits(bits)
}

/// A store with one service and one ready node, and the events of its entries.
struct Small {
    store: Store,
    index: u64,
}

impl Small {
    fn new(edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        edit(&mut spec);
        let service = Service::new(service_id(), spec);
        let mut small = Self { store: Store::new(), index: 0 };
        let node = "n1".parse().unwrap();
        let admitted =
            membership::admit(small.store.read(), &node, Role::Worker, Availability::Active, "n1", Timestamp::ZERO);
        small.apply(vec![admitted.unwrap()]);
        let address = Some([192, 168, 0, 1].into());
        let description = small.store.read().node(&node).unwrap().description.clone();
        small.apply(membership::ready(&small.store.view(), &node, &description, address, Timestamp::ZERO));
        small.apply(vec![Change::CreateService(Box::new(service))]);
        small
    }

    fn apply(&mut self, changes: Vec<Change>) -> Vec<Event> {
        self.index += 1;
        self.store.apply(self.index, 1, &Batch::new(Timestamp::ZERO, changes)).unwrap()
    }

    fn task(&mut self, bits: u128, restart: bool) -> (Arc<Task>, Vec<Event>) {
        let new = NewTask {
            is_on_probation: false,
            id: task_id(bits),
            service_id: service_id(),
            spec_version: self.store.read().service(&service_id()).unwrap().spec_version,
            slot: Some(1),
            node_id: Some("n1".parse().unwrap()),
            desired_state: TaskState::Running,
            state: TaskState::Assigned,
            message: String::new(),
            networks: Vec::new(),
            start_after: None,
            replaces: None,
            restart,
            generic: Vec::new(),
            job_iteration: None,
        };
        let events = self.apply(vec![Change::CreateTask(Box::new(new))]);
        (self.store.read().task(&task_id(bits)).unwrap().clone(), events)
    }

    fn settled(&self) -> Settled {
        at_rest(self.store.view())
    }
}

fn at_rest(view: View) -> Settled {
    let (running, containers) = (BTreeMap::new(), BTreeMap::new());
    Settled {
        managers: vec![(HostId(0), view)],
        members: Vec::new(),
        running,
        containers,
        clock: Timestamp::from_secs(1),
        steady_since: Timestamp::ZERO,
    }
}

fn broken(holds: Holds, word: &str) {
    let why = holds.expect_err("it was not noticed");
    assert!(why.contains(word), "{why}");
}

fn entry<'a>(index: u64, events: &'a [Event], state: &'a State, view: &'a View) -> Entry<'a> {
    Entry { index, events, state, view }
}

#[test]
fn an_acknowledged_write_that_is_not_in_the_log_is_noticed() {
    let mut small = Small::new(|_| {});
    let (_, events) = small.task(1, false);
    let (state, view) = (State::default(), small.store.view());
    let mut invariant = acknowledged::Acknowledged::default();
    invariant.entry(&entry(4, &events, &state, &view)).unwrap();
    invariant.settled(&small.settled()).unwrap();
    invariant.acknowledged(4, &Evidence::ServiceGone { id: service_id() });
    broken(invariant.settled(&small.settled()), "not what was written");
}

#[test]
fn a_manager_that_lacks_an_acknowledged_write_is_noticed() {
    let small = Small::new(|_| {});
    let mut invariant = acknowledged::Acknowledged::default();
    let service = small.store.read().service(&service_id()).cloned();
    let event = Event { index: 9, at: Timestamp::ZERO, object: Object::Service(service, None) };
    let (state, view) = (State::default(), small.store.view());
    invariant.entry(&entry(9, &[event], &state, &view)).unwrap();
    invariant.acknowledged(9, &Evidence::ServiceGone { id: service_id() });
    broken(invariant.settled(&small.settled()), "lacks 9");
}

#[test]
fn two_leaders_of_one_term_are_noticed() {
    let mut invariant = one_leader::OneLeader::default();
    invariant.leads(HostId(0), 3).unwrap();
    invariant.leads(HostId(0), 3).unwrap();
    invariant.leads(HostId(1), 4).unwrap();
    broken(invariant.leads(HostId(1), 3), "both led term 3");
}

#[test]
fn another_entry_and_a_skipped_one_are_noticed() {
    let mut small = Small::new(|_| {});
    let entries: Vec<Arc<[Event]>> = (1..4).map(|bits| small.task(bits, false).1.into()).collect();
    let mut invariant = prefixes::Prefixes::default();
    for (index, events) in (1..).zip(&entries) {
        invariant.applied(HostId(0), index, events).unwrap();
    }
    invariant.applied(HostId(1), 1, &entries[0]).unwrap();
    broken(invariant.applied(HostId(1), 3, &entries[2]), "without 2");
    broken(invariant.applied(HostId(2), 1, &entries[1]), "another entry 1");
}

#[test]
fn managers_that_differ_at_rest_are_noticed() {
    let mut small = Small::new(|_| {});
    let mut settled = small.settled();
    small.task(1, false);
    settled.managers.push((HostId(1), small.store.view()));
    broken(prefixes::Prefixes::default().settled(&settled), "do not have the same state");
}

#[test]
fn an_address_with_two_owners_is_noticed() {
    let mut small = Small::new(|_| {});
    let mut state = State::default();
    for bits in [1, 2] {
        let mut task = (*small.task(bits, false).0).clone();
        let (network_id, aliases) = (NetworkId::from_bits(1), Vec::new());
        task.networks = vec![NetworkAttachment { network_id, address: "10.0.1.5/24".parse().unwrap(), aliases }];
        state.tasks.insert(task.id.clone(), Arc::new(task));
    }
    let view = small.store.view();
    broken(addresses::Addresses.entry(&entry(5, &[], &state, &view)), "both have 10.0.1.5");
    let ended = state.tasks.get_mut(&task_id(1)).unwrap();
    Arc::make_mut(ended).status.state = TaskState::Shutdown;
    addresses::Addresses.entry(&entry(5, &[], &state, &view)).unwrap();
}

#[test]
fn a_port_published_twice_is_noticed() {
    let small = Small::new(|_| {});
    let view = small.store.view();
    let mut state = State::of(&view);
    let port = PortConfig { target_port: 80, published_port: 8080, ..PortConfig::default() };
    for bits in [1, 2] {
        ports::Ports.entry(&entry(3, &[], &state, &view)).unwrap();
        let mut service = (**view.service(&service_id()).unwrap()).clone();
        service.id = ServiceId::from_bits(bits);
        service.spec.endpoint = Some(EndpointSpec { ports: vec![port.clone()], ..EndpointSpec::default() });
        state.services.insert(service.id.clone(), Arc::new(service));
    }
    broken(ports::Ports.entry(&entry(3, &[], &state, &view)), "both publish 8080");
}

#[test]
fn a_status_that_falls_and_a_task_that_comes_back_are_noticed() {
    let mut small = Small::new(|_| {});
    let (task, _) = small.task(1, false);
    let (state, view) = (State::default(), small.store.view());
    let at = |status: TaskState| {
        let mut task = (*task).clone();
        task.status.state = status;
        Some(Arc::new(task))
    };
    let event = |old, new| [Event { index: 1, at: Timestamp::ZERO, object: Object::Task(old, new) }];
    let mut invariant = status_up::StatusUp::default();
    let failed = event(None, at(TaskState::Failed));
    invariant.entry(&entry(1, &failed, &state, &view)).unwrap();
    let running = event(at(TaskState::Failed), at(TaskState::Running));
    broken(invariant.entry(&entry(2, &running, &state, &view)), "from failed to running");
    let rejected = event(at(TaskState::Failed), at(TaskState::Rejected));
    let mut ended = status_up::StatusUp::default();
    ended.entry(&entry(1, &failed, &state, &view)).unwrap();
    broken(ended.entry(&entry(2, &rejected, &state, &view)), "from failed to rejected");
    let gone = event(at(TaskState::Running), None);
    invariant.entry(&entry(3, &gone, &state, &view)).unwrap();
    broken(invariant.entry(&entry(4, &failed, &state, &view)), "is back");
}

#[test]
fn a_restart_count_that_falls_or_is_passed_over_is_noticed() {
    let limited =
        |s: &mut ServiceSpec| s.task.restart = Some(RestartPolicy { max_attempts: 2, ..RestartPolicy::default() });
    let (mut small, mut forgetful) = (Small::new(limited), Small::new(limited));
    let state = State::default();
    let mut invariant = restarts::Restarts::default();
    for bits in [1, 2] {
        let (_, events) = small.task(bits, true);
        invariant.entry(&entry(bits as u64, &events, &state, small.store.read())).unwrap();
    }
    let (_, events) = forgetful.task(3, true);
    broken(invariant.entry(&entry(3, &events, &state, forgetful.store.read())), "restarted 2 times, and now 1");
    let (_, events) = small.task(4, true);
    let view = small.store.view();
    broken(restarts::Restarts::default().entry(&entry(4, &events, &state, &view)), "3 times of at most 2");
}

#[test]
fn a_missing_replica_and_one_that_should_not_run_are_noticed() {
    let small = Small::new(|_| {});
    broken(replicas::Replicas.settled(&small.settled()), "0 running tasks of 1");
    let mut settled = at_rest(View::default());
    replicas::Replicas.settled(&settled).unwrap();
    settled.running.insert("n1".parse().unwrap(), vec![task_id(7)]);
    broken(replicas::Replicas.settled(&settled), "runs on n1 and should not");
}

#[test]
fn a_container_and_a_task_without_an_owner_are_noticed() {
    let mut small = Small::new(|_| {});
    small.task(1, false);
    orphans::Orphans.settled(&small.settled()).unwrap();
    small.apply(vec![Change::RemoveService { service_id: service_id() }]);
    broken(orphans::Orphans.settled(&small.settled()), "whose service is gone");
    let mut settled = at_rest(View::default());
    settled.containers.insert("n1".parse().unwrap(), vec![task_id(7)]);
    broken(orphans::Orphans.settled(&settled), "which is gone");
}

#[test]
fn a_world_in_which_something_is_left_to_do_is_noticed() {
    quiet::Quiet.settled(&at_rest(View::default())).unwrap();
    broken(quiet::Quiet.settled(&Small::new(|_| {}).settled()), "would still do");
}

#[test]
fn what_was_removed_and_is_there_again_is_noticed() {
    let small = Small::new(|_| {});
    let (state, view) = (State::default(), small.store.view());
    let service = view.service(&service_id()).cloned();
    let event = |old, new| [Event { index: 1, at: Timestamp::ZERO, object: Object::Service(old, new) }];
    let (made, gone) = (event(None, service.clone()), event(service, None));
    let mut invariant = once::Once::default();
    invariant.entry(&entry(1, &made, &state, &view)).unwrap();
    invariant.entry(&entry(2, &gone, &state, &view)).unwrap();
    broken(invariant.entry(&entry(3, &made, &state, &view)), "took effect again");
}

#[test]
fn two_writers_are_noticed_where_one_is_promised() {
    use crate::world::storage::{FAILOVER_DELAY, Writer};
    let new = Writer {
        name: "db.1.new".into(),
        service: service_id(),
        host: HostId(0),
        storage: "nfs-db".into(),
        is_shared: true,
        away: std::time::Duration::ZERO,
        could_tell: false,
    };
    let holds = |old: Writer| one_writer::OneWriter.writes(&new, &[old]).is_ok();
    let elsewhere = Writer { host: HostId(1), ..new.clone() };
    assert!(!holds(Writer { away: FAILOVER_DELAY, ..new.clone() }), "on one host nothing excuses it");
    assert!(!holds(elsewhere.clone()));
    assert!(!holds(Writer { away: FAILOVER_DELAY, could_tell: true, ..elsewhere.clone() }));
    assert!(holds(Writer { away: FAILOVER_DELAY, ..elsewhere.clone() }));
    assert!(holds(Writer { is_shared: false, ..elsewhere.clone() }));
    assert!(holds(Writer { storage: "nfs-other".into(), ..elsewhere }));
}

#[test]
fn a_task_that_runs_twice_is_noticed() {
    let place = (service_id(), skep_store::SlotKey::Slot(1));
    let mut invariant = twice::Twice::default();
    invariant.started(&place, &task_id(1), HostId(0)).unwrap();
    invariant.ended(&task_id(1));
    invariant.started(&place, &task_id(2), HostId(1)).unwrap();
    broken(invariant.started(&place, &task_id(3), HostId(0)), "ran on n2");
}

#[test]
fn a_manager_without_a_vote_and_a_vote_without_a_manager_are_noticed() {
    let mut small = Small::new(|_| {});
    let node = small.store.read().nodes().next().unwrap().clone();
    members::Members.settled(&Settled { managers: Vec::new(), ..small.settled() }).unwrap_err();
    broken(members::Members.settled(&small.settled()), "1 hosts manage, of 0");
    let spec = skep_model::nodes::node::NodeSpec { role: Role::Manager, ..node.spec.clone() };
    small.apply(vec![Change::SetNodeSpec { node_id: node.id.clone(), spec }]);
    broken(members::Members.settled(&small.settled()), "n1 shall be a Manager and is not");
    small.apply(membership::joined(&node, crate::world::roles::manager_info(HostId(0), 1)));
    broken(members::Members.settled(&small.settled()), "consensus has []");
    members::Members.settled(&Settled { members: vec![(1, true)], ..small.settled() }).unwrap();
    broken(
        members::Members.settled(&Settled { members: vec![(1, false)], ..small.settled() }),
        "consensus has [(1, false)]",
    );
}

#[test]
fn a_job_that_runs_again_and_one_that_is_not_completed_are_noticed() {
    let mut small = Small::new(|s| {
        s.mode = skep_model::services::service::Mode::ReplicatedJob { max_concurrent: 1, total_completions: 1 }
    });
    let (task, made) = small.task(1, false);
    let mut done = (*task).clone();
    done.status.state = TaskState::Complete;
    let (state, view) = (State::default(), small.store.view());
    let done = [Event { index: 2, at: Timestamp::ZERO, object: Object::Task(Some(task), Some(Arc::new(done))) }];
    let mut invariant = jobs::Jobs::default();
    invariant.entry(&entry(1, &made, &state, &view)).unwrap();
    broken(invariant.settled(&small.settled()), "has completed 0 of 1");
    invariant.entry(&entry(2, &done, &state, &view)).unwrap();
    invariant.settled(&small.settled()).unwrap();
    broken(invariant.entry(&entry(3, &made, &state, &view)), "is made again");
}

#[test]
fn a_container_that_lives_without_its_address_is_noticed() {
    let small = Small::new(|_| {});
    let (network, container) = (NetworkId::from_bits(1), skep_model::ContainerId::from_bits([1, 1]));
    let (key, address) = ((network.clone(), container.clone()), Ipv4Addr::new(10, 0, 1, 2));
    let spec = skep_model::networking::network::NetworkSpec { name: "net".into(), ..Default::default() };
    let mut with = Network::new(network.clone(), spec);
    let state = |network: &Network| State {
        networks: [(network.id.clone(), Arc::new(network.clone()))].into(),
        ..State::of(&small.store.view())
    };
    let (without, view) = (state(&with), small.store.view());
    let node: NodeId = "n1".parse().unwrap();
    let attachment = skep_model::networking::network::Attachment {
        node_id: "n1".parse().unwrap(),
        address: Some(address),
        names: Vec::new(),
    };
    with.attachments.insert(container.clone(), attachment);
    let with = state(&with);

    let mut places = places::Places::default();
    broken(places.placed(&key, address, &node, &without), "is not its own");
    places.placed(&key, address, &node, &with).unwrap();
    broken(places.placed(&(network, skep_model::ContainerId::from_bits([1, 2])), address, &node, &with), "both have");
    places.entry(&entry(1, &[], &with, &view)).unwrap();
    broken(places.entry(&entry(2, &[], &without, &view)), "lost 10.0.1.2");
    broken(places.settled(&small.settled()), "there are");
    places.left(&key);
    places.entry(&entry(2, &[], &without, &view)).unwrap();
    places.settled(&small.settled()).unwrap();

    places.placed(&key, address, &node, &with).unwrap();
    let removed = State { nodes: BTreeMap::new(), ..without };
    places.entry(&entry(3, &[], &removed, &view)).unwrap();
}
