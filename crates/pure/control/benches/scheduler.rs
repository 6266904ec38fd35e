//! A benchmark of the scheduler: measures how long it takes to assign many waiting tasks to many nodes, without Raft.
//!
//! The benchmark then marks a tenth of the nodes as down, and measures how long it takes to replace their tasks. It
//! prints one line of JSON per case.
//!
//! `cargo xtask bench scheduler` runs the benchmark, and compares the results with times recorded for swarmkit.

use std::time::{Duration, Instant};

use skep_control::{Ctx, Dirty, SeededIds, membership, tick};
use skep_model::nodes::cluster::Cluster;
use skep_model::nodes::node::{Availability, NodeDescription, NodeState, Role};
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_model::services::task::{ResourceRequirements, Resources, TaskState};
use skep_model::{ClusterId, MAX_CHANGES_PER_BATCH, NodeId, ServiceId, TaskId, Timestamp};
use skep_store::{Batch, Change, NewTask, Store};

/// Nodes, services, tasks per service, and swarmkit's time (`6e9e7b8e`, in memory, on a machine like this one).
const CASES: [(usize, usize, u64, Duration); 4] = [
    (1000, 10, 1000, Duration::from_millis(570)),
    (1000, 1000, 10, Duration::from_millis(710)),
    (1000, 100, 1000, Duration::from_millis(8000)),
    (5000, 100, 1000, Duration::from_millis(11_400)),
];

struct World {
    store: Store,
    ids: SeededIds,
    index: u64,
    now: Timestamp,
}

impl World {
    fn apply(&mut self, changes: Vec<Change>) {
        let mut changes = changes.into_iter().peekable();
        while changes.peek().is_some() {
            let batch = Batch::new(self.now, changes.by_ref().take(MAX_CHANGES_PER_BATCH).collect());
            self.index += 1;
            self.store.apply(self.index, 1, &batch).expect("the batch applies");
        }
    }

    fn id(&mut self) -> u128 {
        skep_control::IdSource::next_id(&mut self.ids)
    }

    fn new(nodes: usize, services: usize, tasks: u64) -> Self {
        let now = Timestamp::from_secs(1000);
        let mut world = Self { store: Store::new(), ids: SeededIds(7), index: 0, now };
        let begin = membership::found(Cluster::new(ClusterId::from_bits(1)), &mut world.ids);
        world.apply(begin);
        for number in 0..nodes {
            let id = NodeId::from_bits(world.id());
            let name = format!("node{number}");
            let view = world.store.view();
            let admitted = membership::admit(&view, &id, Role::Worker, Availability::Active, &name, now);
            world.apply(admitted.into_iter().collect());
            let description = NodeDescription {
                hostname: name,
                os: "linux".into(),
                architecture: "x86_64".into(),
                nano_cpus: 64_000_000_000,
                memory_bytes: 256 << 30,
                ..NodeDescription::default()
            };
            let address = Some(std::net::Ipv4Addr::from(0x0a00_0001 + u32::try_from(number).expect("few")).into());
            let ready = membership::ready(&world.store.view(), &id, &description, address, now);
            world.apply(ready);
        }
        for number in 0..services {
            world.service(number, tasks);
        }
        world
    }

    /// Decides and applies the decision. Returns the time of the first, and of both together.
    fn lead(&mut self, dirty: &Dirty) -> (Duration, Duration) {
        let started = Instant::now();
        let mut ctx = Ctx { now: self.now, steady_since: Timestamp::ZERO, ids: &mut self.ids };
        let decision = tick(&self.store.view(), dirty, &mut ctx);
        let decided = started.elapsed();
        self.apply(decision.changes);
        (decided, started.elapsed())
    }

    fn lose_a_tenth_of_the_nodes(&mut self) {
        let view = self.store.view();
        let lost = view.nodes().step_by(10).filter_map(|node| membership::down(&view, &node.id, "lost", self.now));
        self.apply(lost.collect());
    }

    /// Number of tasks that are assigned to a node that is up.
    fn placed(&self) -> usize {
        let view = self.store.read();
        let up = view.nodes().filter(|node| node.status.state == NodeState::Ready);
        up.flat_map(|node| view.tasks_of_node(&node.id)).filter(|task| task.status.state == TaskState::Assigned).count()
    }

    fn service(&mut self, number: usize, tasks: u64) {
        let id = ServiceId::from_bits(self.id());
        let mut spec = ServiceSpec { name: format!("service{number}"), ..ServiceSpec::default() };
        spec.mode = Mode::Replicated { replicas: tasks };
        spec.task.container.image = "nginx:1.27".into();
        let reservations = Some(Resources { nano_cpus: 10_000_000, memory_bytes: 4 << 20, pids: 0 });
        spec.task.resources = Some(ResourceRequirements { reservations, ..ResourceRequirements::default() });
        self.apply(vec![Change::CreateService(Box::new(Service::new(id.clone(), spec)))]);
        let spec_version = self.store.read().service(&id).expect("it was made").spec_version;
        let tasks = (1..=tasks).map(|slot| {
            Change::CreateTask(Box::new(NewTask {
                is_on_probation: false,
                id: TaskId::from_bits(skep_control::IdSource::next_id(&mut self.ids)),
                service_id: id.clone(),
                spec_version,
                slot: Some(slot),
                node_id: None,
                desired_state: TaskState::Running,
                state: TaskState::Pending,
                message: "pending task scheduling".into(),
                networks: Vec::new(),
                start_after: None,
                replaces: None,
                restart: false,
                generic: Vec::new(),
                job_iteration: None,
            }))
        });
        let tasks = tasks.collect();
        self.apply(tasks);
    }
}

fn main() {
    // `cargo test --benches` builds and runs this too. There the smallest case is enough.
    let smoke = !std::env::args().any(|word| word == "--bench");
    for (nodes, services, tasks, theirs) in CASES {
        let (nodes, services) = if smoke { (10, 2) } else { (nodes, services) };
        let mut world = World::new(nodes, services, tasks);
        let all = usize::try_from(tasks).expect("few") * services;
        let (decided, took) = world.lead(&Dirty::default());
        assert_eq!(world.placed(), all);
        // The first check of everything also gives each node its addresses, which is no part of a failover.
        world.lead(&Dirty::all());
        world.lose_a_tenth_of_the_nodes();
        let (again_decided, again) = world.lead(&Dirty::all());
        assert_eq!(world.placed(), all);
        let times = [
            ("decided", decided),
            ("placed", took),
            ("swarmkit", theirs),
            ("again_decided", again_decided),
            ("again_placed", again),
        ];
        let times = times.map(|(name, time)| format!("\"{name}_ms\":{}", time.as_millis())).join(",");
        println!("{{\"nodes\":{nodes},\"services\":{services},\"tasks\":{all},{times}}}");
        if smoke {
            return;
        }
    }
}
