//! A small swarm for tests. It has a store, the leader's `tick`, and nodes that run the agent's real task state
//! machines.
//!
//! The containers are fakes that obey at once. The clock advances only when the test says so.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_agent::task::{ContainerFacts, Effect, Exit, Observation, Started, TaskEvent};
use skep_agent::worker::{Effects, Now, Worker};
use skep_model::networking::network::{Network, NetworkSpec};
use skep_model::nodes::cluster::Cluster;
use skep_model::nodes::node::{Availability, NodeDescription, Role};
use skep_model::services::service::{Mode, NetworkAttachmentConfig, Service, ServiceSpec, UpdateState, UpdateStatus};
use skep_model::services::task::{Task, TaskState};
use skep_model::worker::assignment::TaskReport;
use skep_model::worker::images::{HostImages, ImageOrder, ImageState};
use skep_model::{ClusterId, NodeId, ServiceId, TaskId, Timestamp};
use skep_store::{AddressOwner, Batch, Change, ObjectKey, Store, View};

use crate::dispatch::Assigner;
use crate::plan::split;
use crate::volumes::record_report;
use crate::volumes::tests::Disk;
use crate::{Ctx, Dirty, SeededIds, Timers, membership, tick};

pub(crate) mod automation;
pub(crate) mod away;
mod fence;
mod jobs;
mod life;
mod properties;
mod updates;
mod wrong_clock;

#[derive(Default)]
pub(crate) struct Host {
    worker: Worker,
    /// Running containers.
    running: BTreeSet<TaskId>,
    up: bool,
}

pub(crate) struct World {
    pub(crate) store: Store,
    pub(crate) now: Timestamp,
    /// When the current leader began.
    pub(crate) steady_since: Timestamp,
    pub(crate) hosts: BTreeMap<NodeId, Host>,
    ids: SeededIds,
    index: u64,
    dirty: Dirty,
    /// Collects events if it is set.
    pub(crate) events: Option<Vec<skep_store::Event>>,
    /// Number of log entries so far.
    pub(crate) entries: u64,
    pub(crate) timers: Timers,
    /// Replaces the leader before every step: everything is marked and nothing remembered.
    pub(crate) forgetful: bool,
    /// Images that cannot be pulled, and images whose containers exit at once, with their exit code.
    pub(crate) missing: BTreeSet<String>,
    pub(crate) exits: BTreeMap<String, i64>,
    /// True if the hosts find their volumes to be shared, whatever the specs say.
    pub(crate) has_shared_volumes: bool,
    /// The volumes of each host that reports them. They outlast its death.
    pub(crate) disks: BTreeMap<NodeId, Disk>,
}

pub(crate) fn node_id(name: &str) -> NodeId {
    name.parse().unwrap()
}

/// All hosts booted at the time zero.
fn on_a_host(wall: Timestamp) -> Now {
    Now { wall, since_boot: wall.since(Timestamp::ZERO) }
}

impl World {
    pub(crate) fn new(nodes: usize) -> Self {
        let mut ids = SeededIds(7);
        let begin = membership::found(Cluster::new(ClusterId::from_bits(1)), &mut ids);
        let mut world = Self {
            store: Store::new(),
            now: Timestamp::from_secs(1000),
            steady_since: Timestamp::ZERO,
            hosts: BTreeMap::new(),
            ids,
            index: 0,
            dirty: Dirty::all(),
            events: None,
            entries: 0,
            timers: Timers::default(),
            forgetful: false,
            missing: BTreeSet::new(),
            exits: BTreeMap::new(),
            has_shared_volumes: false,
            disks: BTreeMap::new(),
        };
        world.apply(begin);
        for number in 1..=nodes {
            world.join(&format!("n{number}"));
        }
        world
    }

    pub(crate) fn join(&mut self, name: &str) {
        let id = node_id(name);
        let admitted = membership::admit(self.view(), &id, Role::Worker, Availability::Active, name, self.now).unwrap();
        self.apply(vec![admitted]);
        self.hosts.insert(id.clone(), Host { up: true, ..Host::default() });
        self.come_up(name);
    }

    pub(crate) fn come_up(&mut self, name: &str) {
        let id = node_id(name);
        let number: u16 = name.trim_start_matches('n').parse().unwrap();
        let description = NodeDescription {
            hostname: name.into(),
            engine_version: env!("CARGO_PKG_VERSION").into(),
            os: "linux".into(),
            architecture: "x86_64".into(),
            nano_cpus: 4_000_000_000,
            memory_bytes: 8 << 30,
            ..NodeDescription::default()
        };
        let [high, low] = number.to_be_bytes();
        let address = Some([192, 168, high, low].into());
        let changes = membership::ready(self.view(), &id, &description, address, self.now);
        self.apply(changes);
        let host = self.hosts.get_mut(&id).unwrap();
        host.up = true;
        let reports = host.worker.reports();
        self.apply(vec![Change::SetTaskStatus(reports)]);
    }

    /// Switches a node off: its containers and task machines are gone, and the leader notices.
    pub(crate) fn kill(&mut self, name: &str) {
        let id = node_id(name);
        self.hosts.insert(id.clone(), Host::default());
        let down = membership::down(self.view(), &id, "heartbeat failure", self.now);
        self.apply(down.into_iter().collect());
    }

    /// Cuts a node off: its containers run on, and the leader notices.
    pub(crate) fn cut_off(&mut self, name: &str) {
        let id = node_id(name);
        self.hosts.get_mut(&id).unwrap().up = false;
        let down = membership::down(self.view(), &id, "heartbeat failure", self.now).unwrap();
        self.apply(vec![down]);
        self.settle();
    }

    pub(crate) fn view(&self) -> &View {
        self.store.read()
    }

    pub(crate) fn apply(&mut self, changes: Vec<Change>) {
        self.try_apply(Batch::new(self.now, changes)).unwrap();
    }

    pub(crate) fn try_apply(&mut self, batch: Batch) -> Result<(), skep_store::Refused> {
        if batch.changes.is_empty() {
            return Ok(());
        }
        self.index += 1;
        // Encoded and decoded, as in the log.
        let batch = Batch::decode(&batch.encode().unwrap()).unwrap();
        let format = self.view().format();
        let events = self.store.apply(self.index, 1, &batch)?;
        self.dirty.everything |= self.view().format() != format;
        events.iter().for_each(|event| self.dirty.mark(event));
        self.events.iter_mut().for_each(|kept| kept.extend(events.iter().cloned()));
        self.entries += 1;
        Ok(())
    }

    /// Runs the leader once. Returns whether it changed anything.
    pub(crate) fn lead(&mut self) -> bool {
        self.timers.fire(self.now, &mut self.dirty);
        let dirty = if self.forgetful { Dirty::all() } else { self.dirty.take() };
        let before = self.store.view();
        let decision =
            tick(&before, &dirty, &mut Ctx { now: self.now, steady_since: self.steady_since, ids: &mut self.ids });
        self.timers.update(&decision.timers, &dirty);
        assert_eq!(decision.faults, BTreeSet::new());
        let changed = !decision.changes.is_empty();
        for batch in split(decision.changes, self.now, 1) {
            self.try_apply(batch).unwrap();
        }
        self.check_safety();
        changed
    }

    /// Runs every host that is up once. Returns whether any did anything.
    pub(crate) fn work(&mut self) -> bool {
        let view = self.store.view();
        let mut assigner = Assigner::new(&view);
        let mut reports: BTreeMap<TaskId, TaskReport> = BTreeMap::new();
        let mut acted = false;
        let mut volume_reports = Vec::new();
        let now = on_a_host(self.now);
        for (id, host) in self.hosts.iter_mut().filter(|(_, host)| host.up) {
            let mut set = assigner.assignments(id);
            // Here the balancers of every host always comply at once.
            set.left = set.tasks.keys().cloned().collect();
            if let Some(disk) = self.disks.get_mut(id).filter(|_| view.is_converted()) {
                let running = host.running.iter().filter_map(|task| set.homed.get(task));
                disk.in_use = running.flatten().cloned().collect();
                disk.obey(&set);
                volume_reports.extend(record_report(&view, id, disk.report.clone()));
            }
            let images =
                HostImages::of(&set.images, |image| match (&set.images[image], self.missing.contains(image)) {
                    (_, false) => Some(ImageState::Present),
                    (ImageOrder::Fetch { attempt, .. }, true) => {
                        Some(ImageState::failed(*attempt, &format!("No such image: {image}")))
                    }
                    (ImageOrder::Watch, true) => None,
                });
            volume_reports.extend(crate::stacks::images::record_report(&view, id, images));
            let mut effects = Effects::new();
            host.worker.answered(now.since_boot);
            host.worker.assign(&set, now, &mut effects);
            host.worker.due(now, &mut effects);
            while !effects.is_empty() {
                for (task, effect) in std::mem::take(&mut effects) {
                    acted = true;
                    if let Effect::Report(status) = &effect {
                        reports.insert(task.clone(), TaskReport { task_id: task.clone(), status: status.clone() });
                    }
                    let image = host.worker.task(&task).map(|t| t.spec.container.image.clone()).unwrap_or_default();
                    if effect == Effect::Create && self.has_shared_volumes {
                        host.worker.handle(&task, TaskEvent::HasSharedVolume, now, &mut effects);
                    }
                    let verdict = self.disks.get(id).map_or(Ok(()), |disk| disk.may_start(&set, &task));
                    if let (Effect::Create, Err(reason)) = (&effect, verdict) {
                        host.worker.handle(&task, TaskEvent::Created(Err(reason)), now, &mut effects);
                        continue;
                    }
                    for event in perform(&mut host.running, &task, &effect, &image, &self.missing, &self.exits) {
                        host.worker.handle(&task, event, now, &mut effects);
                    }
                }
            }
        }
        acted |= !volume_reports.is_empty();
        self.apply(volume_reports);
        if !reports.is_empty() {
            self.apply(vec![Change::SetTaskStatus(reports.into_values().collect())]);
        }
        acted
    }

    /// Runs the leader and the hosts until none has anything to do at this instant.
    pub(crate) fn settle(&mut self) {
        for _ in 0..1000 {
            let led = self.lead();
            if !self.work() && !led {
                return self.assert_no_mark_was_missed();
            }
        }
        panic!("the world does not come to rest");
    }

    /// Lets time pass, and runs the leader whenever it asked for it.
    pub(crate) fn pass(&mut self, time: Duration) {
        let end = self.now.plus(time);
        self.settle();
        while let Some(at) = self.next_wake().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.settle();
        }
        self.now = end;
        self.dirty.mark_all();
        self.settle();
    }

    /// The leader's periodic check would hide a missed mark, as a delay of some seconds.
    fn assert_no_mark_was_missed(&self) {
        let mut ctx = Ctx { now: self.now, steady_since: self.steady_since, ids: &mut self.ids.clone() };
        assert_eq!(tick(self.view(), &Dirty::all(), &mut ctx).changes, [], "a mark was missed");
    }

    fn next_wake(&self) -> Option<Timestamp> {
        let rests = self.hosts.values().filter(|h| h.up).filter_map(|h| h.worker.rest(on_a_host(self.now)));
        rests.map(|rest| self.now.plus(rest)).chain(self.timers.next()).min()
    }

    /// Checks what must hold at any time, whatever the test does.
    fn check_safety(&self) {
        let view = self.view();
        let mut held = BTreeSet::new();
        for task in view.tasks().filter(|t| !t.status.state.is_terminal()) {
            for attachment in &task.networks {
                let key = (attachment.network_id.clone(), attachment.address.addr());
                assert!(held.insert(key), "{} has an address of another", task.name());
                let owner = view.addresses(&attachment.network_id).and_then(|a| a.owner(attachment.address.addr()));
                assert_eq!(owner, Some(&AddressOwner::Task(task.id.clone())));
            }
        }
        for service in view.services() {
            for vip in service.endpoint.iter().flat_map(|e| &e.virtual_ips) {
                assert!(held.insert((vip.network_id.clone(), vip.ip())), "{} shares its VIP", service.spec.name);
            }
        }
        for node in view.nodes() {
            let reserved: i64 = view
                .tasks_of_node(&node.id)
                .filter(|t| !t.status.state.is_terminal())
                .filter_map(|t| t.spec.resources.as_ref()?.reservations)
                .map(|r| r.nano_cpus)
                .sum();
            assert!(reserved <= node.description.nano_cpus || reserved == 0, "{} is overrun", node.id);
        }
    }

    pub(crate) fn create(&mut self, name: &str, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceId {
        let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
        spec.task.container.image = "ok".into();
        edit(&mut spec);
        let id = ServiceId::from_bits(crate::IdSource::next_id(&mut self.ids));
        let service = Service::new(id.clone(), spec);
        self.apply(vec![Change::CreateService(Box::new(service))]);
        id
    }

    pub(crate) fn update(&mut self, id: &ServiceId, edit: impl FnOnce(&mut ServiceSpec)) {
        let service = self.view().service(id).unwrap();
        let (mut spec, version) = (service.spec.clone(), service.meta.version);
        edit(&mut spec);
        let change = Change::SetServiceSpec { service_id: id.clone(), spec: Box::new(spec) };
        let batch = Batch::new(self.now, vec![change]).if_version(ObjectKey::Service(id.clone()), version);
        self.try_apply(batch).unwrap();
    }

    pub(crate) fn roll_back_service(&mut self, id: &ServiceId) {
        let status = UpdateStatus {
            state: UpdateState::RollbackStarted,
            started_at: self.now,
            completed_at: None,
            message: "manually requested rollback".into(),
        };
        self.apply(vec![Change::RollbackService { service_id: id.clone(), status, automatic: false }]);
    }

    pub(crate) fn availability(&mut self, name: &str, availability: Availability) {
        let id = node_id(name);
        let mut spec = self.view().node(&id).unwrap().spec.clone();
        spec.availability = availability;
        self.apply(vec![Change::SetNodeSpec { node_id: id, spec }]);
    }

    /// Ends a container by itself.
    pub(crate) fn exit(&mut self, task: &TaskId, code: i64) {
        let node = self.view().task(task).unwrap().node_id.clone().unwrap();
        let host = self.hosts.get_mut(&node).unwrap();
        assert!(host.running.remove(task), "it does not run");
        let mut effects = Effects::new();
        host.worker.handle(
            task,
            TaskEvent::Exited(Exit { code, cause: String::new() }),
            on_a_host(self.now),
            &mut effects,
        );
        let reports = effects.into_iter().filter_map(|(task_id, effect)| match effect {
            Effect::Report(status) => Some(TaskReport { task_id, status }),
            _ => None,
        });
        let reports = reports.collect();
        self.apply(vec![Change::SetTaskStatus(reports)]);
    }

    pub(crate) fn tasks(&self, service: &ServiceId) -> Vec<Task> {
        self.view().tasks_of_service(service).map(|t| (**t).clone()).collect()
    }

    pub(crate) fn running(&self, service: &ServiceId) -> Vec<Task> {
        let runs = |t: &Task| t.status.state == TaskState::Running && t.desired_state == TaskState::Running;
        let mut tasks: Vec<_> = self.tasks(service).into_iter().filter(runs).collect();
        tasks.sort_by_key(|t| (t.slot, t.node_id.clone()));
        tasks
    }

    /// Number of running tasks per node, as in `n1:2 n2:1`.
    pub(crate) fn spread(&self, service: &ServiceId) -> String {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for task in self.running(service) {
            *counts.entry(task.node_id.unwrap().to_string()).or_default() += 1;
        }
        counts.iter().map(|(node, count)| format!("{node}:{count}")).collect::<Vec<_>>().join(" ")
    }

    /// Number of containers that really run, on hosts that are up.
    pub(crate) fn containers(&self) -> usize {
        self.hosts.values().map(|host| host.running.len()).sum()
    }
}

pub(crate) fn replicas(spec: &mut ServiceSpec, replicas: u64) {
    spec.mode = Mode::Replicated { replicas };
}

/// An engine that obeys at once.
fn perform(
    running: &mut BTreeSet<TaskId>,
    task: &TaskId,
    effect: &Effect,
    image: &str,
    missing: &BTreeSet<String>,
    exits: &BTreeMap<String, i64>,
) -> Vec<TaskEvent> {
    let ended = |code| TaskEvent::Exited(Exit { code, cause: String::new() });
    match effect {
        Effect::Observe if running.contains(task) => vec![TaskEvent::Observed(Observation::Known {
            container_id: task.to_string(),
            state: ContainerFacts::Running { pid: 1, health: None, host_ports: Vec::new(), addresses: BTreeMap::new() },
        })],
        Effect::Observe => vec![TaskEvent::Observed(Observation::Absent)],
        Effect::Pod(_) => unreachable!("the simulator has pods"),
        Effect::Pull if missing.contains(image) => vec![TaskEvent::Pulled(Err(format!("No such image: {image}")))],
        Effect::Pull => vec![TaskEvent::Pulled(Ok(()))],
        Effect::Create => vec![TaskEvent::Created(Ok(task.to_string()))],
        Effect::Start => {
            let started = TaskEvent::Started(Ok(Started { pid: 1, ..Started::default() }));
            match exits.get(image) {
                Some(code) => vec![started, ended(*code)],
                None => {
                    running.insert(task.clone());
                    vec![started]
                }
            }
        }
        Effect::Stop { .. } | Effect::Kill => {
            running.remove(task);
            vec![ended(143)]
        }
        Effect::Remove | Effect::RemoveStray => {
            running.remove(task);
            vec![TaskEvent::Removed(Ok(()))]
        }
        Effect::Wait | Effect::Report(_) | Effect::Forget => Vec::new(),
    }
}

pub(crate) fn overlay(id: &str, name: &str, subnet: &str) -> Change {
    let (driver, subnet) = ("overlay".into(), Some(subnet.parse().unwrap()));
    let spec = NetworkSpec { name: name.into(), driver, subnet, attachable: true, ..NetworkSpec::default() };
    Change::CreateNetwork(Box::new(Network::new(id.parse().unwrap(), spec)))
}

pub(crate) fn join(spec: &mut ServiceSpec, network: &str) {
    let (aliases, driver_options) = (vec!["db".into()], BTreeMap::new());
    spec.task.networks.push(NetworkAttachmentConfig { target: network.into(), aliases, driver_options, address: None });
}
