//! A test fixture: a swarm in memory whose hosts do at once what they are told. Tasks of the image `broken` fail, and
//! those of `one-shot` exit with 0. The image `postgres` has a `VOLUME`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use serde_json::Value;
use skep_access::kubernetes::User;
use skep_access::{
    Caller, Chore, ChoreRequest, Consent, Denied, Deployment, FactRequest, Facts, FoundImage, Intent, Meaning,
    NewJoinToken, Reply, TargetContent, admit,
};
use skep_compose::{MemoryFiles, Options};
use skep_control::dispatch::Assigner;
use skep_control::stacks::sealed;
use skep_control::{Ctx, Decision, Dirty, IdSource, SeededIds, Timers, membership, tick};
use skep_kube::json::Json;
use skep_kube::verbs::{Request, Validation, Verb, decide};
use skep_kubeapi::catalog;
use skep_model::admin::settings::KUBERNETES_ENABLED;
use skep_model::data::backup::Loader;
use skep_model::data::seed::Survey;
use skep_model::data::volume::database::{Examination, facts_of_image};
use skep_model::data::volume::search::{SearchOutcome, answer};
use skep_model::data::volume::{HostVolumes, LocalVolume, OrderKind};
use skep_model::deploys::stack::plan::StackPlan;
use skep_model::deploys::stack::{Outcome, Stack};
use skep_model::monitoring::usage::{Sample, Usage};
use skep_model::nodes::cluster::Cluster;
use skep_model::nodes::inventory::Inventory;
use skep_model::nodes::node::{Availability, NodeDescription, Role};
use skep_model::resource::Resource;
use skep_model::services::task::{ContainerStatus, TaskState, TaskStatus};
use skep_model::worker::assignment::TaskReport;
use skep_model::worker::images::{HostImages, ImageState};
use skep_model::{ClusterId, NodeId, Timestamp};
use skep_store::{Batch, Change, Format, Store, View};

pub(crate) const STACK: &str = "shop";
/// The `VOLUME` of the image `postgres`.
pub(crate) const DATABASE_FOLDER: &str = "/var/lib/postgresql/data";

#[derive(Clone)]
pub(crate) struct Swarm {
    store: Store,
    ids: SeededIds,
    dirty: Dirty,
    timers: Timers,
    pub(crate) now: Timestamp,
    /// Every task fails on this node.
    pub(crate) failing_node: Option<NodeId>,
    /// New tasks never pass their health check.
    pub(crate) stays_starting: bool,
    /// The memory in use on each node, as the leader measures it for a sealed copy.
    pub(crate) used_memory: u64,
    /// `--monitor` of the deploys.
    pub(crate) monitor: Option<Duration>,
    /// The versions that the files of every database name. Without any, its node does not answer.
    pub(crate) database_files: Option<Vec<String>>,
    /// The answer of a PostgreSQL before its major upgrade.
    pub(crate) examination: Result<Examination, String>,
    /// The exit code of the new image's check. Without one, it runs on.
    pub(crate) upgrade_check: Option<i64>,
    /// Allocations in the decisions so far.
    pub(crate) leaders_allocations: u64,
}

pub(crate) fn node_id(number: u8) -> NodeId {
    NodeId::from_bits(number.into())
}

pub(crate) fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, number)
}

impl Swarm {
    /// The nodes are `node1` and so on. The first is the manager.
    pub(crate) fn new(nodes: u8) -> Self {
        let now = Timestamp::from_secs(1_800_000_000);
        let mut swarm = Self {
            store: Store::new(),
            ids: SeededIds(1),
            dirty: Dirty::all(),
            timers: Timers::default(),
            now,
            failing_node: None,
            stays_starting: false,
            used_memory: 0,
            monitor: None,
            database_files: None,
            examination: Ok(Examination { report: "extension plpgsql".to_owned(), ..Examination::default() }),
            upgrade_check: Some(0),
            leaders_allocations: 0,
        };
        let founding = membership::found(Cluster::new(ClusterId::from_bits(1)), &mut swarm.ids);
        swarm.apply(&Batch::new(now, [founding, vec![Change::Migrate]].concat()).needing(Format::NEWEST));
        (1..=nodes).for_each(|number| swarm.join(number));
        swarm.now = now.plus(Duration::from_secs(1));
        swarm.settle();
        swarm
    }

    pub(crate) fn join(&mut self, number: u8) {
        let (id, hostname) = (node_id(number), format!("node{number}"));
        let role = if number == 1 { Role::Manager } else { Role::Worker };
        let admitted = membership::admit(self.view(), &id, role, Availability::Active, &hostname, self.now);
        self.commit(Vec::from_iter(admitted));
        let description = NodeDescription {
            hostname,
            engine_version: env!("CARGO_PKG_VERSION").into(),
            os: "linux".into(),
            architecture: "x86_64".into(),
            nano_cpus: 16_000_000_000,
            memory_bytes: 64 << 30,
            inventory: Inventory { addresses: [address(number).into()].into(), ..Inventory::default() },
            ..NodeDescription::default()
        };
        self.commit(membership::ready(self.view(), &id, &description, Some(address(number).into()), self.now));
    }

    pub(crate) fn view(&self) -> &View {
        self.store.read()
    }

    pub(crate) fn commit(&mut self, changes: Vec<Change>) {
        self.apply(&Batch::new(self.now, changes));
    }

    fn apply(&mut self, batch: &Batch) {
        let events = self.store.apply(self.view().index() + 1, 1, batch).expect("the batch is valid");
        events.iter().for_each(|event| self.dirty.mark(event));
    }

    /// Loads a Compose file, which has `password.txt` beside it, and takes it through admission control.
    pub(crate) fn submit(&mut self, compose: &str, consent: Consent, is_plan: bool) -> Result<Reply, Denied> {
        let files =
            MemoryFiles::new().with_file("/shop/compose.yaml", compose).with_file("/shop/password.txt", "honey");
        let options = Options { working_directory: "/shop".to_owned(), ..Options::default() };
        let request = skep_translate::Request { options, ..Default::default() };
        let (bundle, mut translation) = skep_translate::collect(&files, &request).expect("the file is valid");
        if self.monitor.is_some() {
            translation = skep_translate::translate(&bundle, self.monitor).expect("the file is valid");
        }
        let deployment = Deployment { consent, ..Deployment::new(translation.requested, "root") };
        self.try_write(&Intent::Deploy(Box::new(deployment)), is_plan)
    }

    /// Does what `skep restart SERVICE` does.
    pub(crate) fn restart(&mut self, service: &str) {
        let (stack, services) = ("shop".to_owned(), vec![service.to_owned()]);
        let requested = ChoreRequest { chore: Chore::Restart, stack, services, no_deps: false, grace: None };
        self.write(&Intent::Chore(requested), false);
    }

    pub(crate) fn enable_kubernetes(&mut self) {
        let setting = (KUBERNETES_ENABLED.key.to_owned(), Some("true".to_owned()));
        self.write(&Intent::UpdateSettings([setting].into()), false);
        self.settle();
    }

    /// Changes the object of this kind and name in the namespace `default`, and lets the swarm act on it.
    pub(crate) fn kubectl(&mut self, object: &Value, verb: Verb) {
        let request = Request {
            resource: catalog::by_kind(object["apiVersion"].text(), object["kind"].text()).expect("the kind is known"),
            namespace: "default".to_owned(),
            name: object.name().to_owned(),
            subresource: String::new(),
            verb,
            manager: "user".to_owned(),
            force: true,
            validation: Validation::Strict,
            user: User::Person { name: "user".to_owned(), role: skep_model::admin::access::Role::Admin },
            now: self.now,
            random: self.ids.next_id(),
        };
        let outcome = decide(self.view(), &request).unwrap_or_else(|status| panic!("{status}"));
        self.write(&outcome.intent.expect("the request changes something"), false);
        self.settle();
    }

    #[track_caller]
    pub(crate) fn write(&mut self, intent: &Intent, is_plan: bool) -> Reply {
        self.try_write(intent, is_plan).expect("the change is admitted")
    }

    pub(crate) fn try_write(&mut self, intent: &Intent, is_plan: bool) -> Result<Reply, Denied> {
        let mut facts = Facts { now: self.now, is_plan, proxy_ports: Some(Default::default()), ..Facts::default() };
        facts.target_content = Some(TargetContent::New);
        loop {
            facts.id = self.ids.next_id();
            match admit(self.view(), &Caller::OWNER, intent, &facts) {
                Ok(admitted) => {
                    self.apply(&admitted.batch);
                    if !admitted.reply.is_partial {
                        return Ok(admitted.reply);
                    }
                }
                Err(Denied::Lacks(FactRequest::FindLocalNetworks(names))) => {
                    facts.local_networks.extend(names.into_iter().map(|name| (name, None)));
                }
                Err(Denied::Lacks(FactRequest::LookUpImages(queries))) => {
                    for query in queries.into_keys() {
                        let is_18 = query.image.tag.as_deref() == Some("18");
                        let folder = if is_18 { "/var/lib/postgresql" } else { DATABASE_FOLDER };
                        let volume = query.image.to_string().contains("postgres").then(|| folder.to_owned());
                        let database_variables = match query.image.tag.as_deref().filter(|_| volume.is_some()) {
                            Some("17") => vec!["PG_MAJOR=17".to_owned(), format!("PGDATA={DATABASE_FOLDER}")],
                            Some("18") => {
                                vec!["PG_MAJOR=18".to_owned(), "PGDATA=/var/lib/postgresql/18/docker".to_owned()]
                            }
                            Some(_) | None if query.image.name().ends_with("mongo") => {
                                vec![format!("MONGO_VERSION={}.0", query.image.tag.as_deref().unwrap_or_default())]
                            }
                            Some(_) | None if query.image.name().ends_with("mariadb") => {
                                Vec::from_iter(query.image.tag.iter().map(|tag| format!("MARIADB_VERSION={tag}")))
                            }
                            Some(_) | None => Vec::new(),
                        };
                        let database_variables = match query.image.name().ends_with("own-db") {
                            true => {
                                let major = format!("PG_MAJOR={}", query.image.tag.as_deref().unwrap_or_default());
                                facts_of_image(&[major], &[], &["postgres".to_owned()])
                            }
                            false => database_variables,
                        };
                        let digest = query.image.path.starts_with("built/").then(|| format!("sha256:{:064}", 1));
                        let volumes = Vec::from_iter(volume);
                        let found = FoundImage { digest, volumes, database_variables, ..FoundImage::default() };
                        facts.images.insert(query, Ok(found));
                    }
                }
                Err(Denied::Lacks(FactRequest::FindImagesOnNodes(queries))) => {
                    facts.images_on_nodes.extend(queries.into_iter().map(|query| (query.image, Default::default())));
                }
                Err(Denied::Lacks(FactRequest::FindMeanings(queries))) => {
                    facts.meanings.extend(queries.into_iter().map(|query| (query.image, Meaning::Unknown)));
                }
                // Without an answer, every volume that has a home counts as one with data.
                Err(Denied::Lacks(FactRequest::SurveyVolume { name, query, is_needed: false, .. })) => {
                    let folder = query.database_folders.first().cloned();
                    let versions = folder.zip(self.database_files.clone()).map(|found| [found].into());
                    facts
                        .surveys
                        .insert((name, query), versions.map(|versions| Survey { versions, ..Survey::default() }));
                }
                Err(Denied::Lacks(FactRequest::ExamineDatabase { service, .. })) => {
                    facts.examinations.insert(service, self.examination.clone());
                }
                Err(Denied::Lacks(FactRequest::MakeJoinToken { .. })) => {
                    facts.join_token = Some(NewJoinToken { text: "token".into(), secret_digest: facts.id.to_string() });
                }
                Err(denied) => return Err(denied),
            }
        }
    }

    pub(crate) fn plan(&self, compose: &str) -> StackPlan {
        self.plan_until(compose, || false)
    }

    pub(crate) fn plan_until(&self, compose: &str, is_abandoned: impl Fn() -> bool + 'static) -> StackPlan {
        let mut after = self.clone();
        let data = after.submit(compose, Consent::default(), true).expect("the plan is admitted").data;
        skep_control::deploy_plan::plan_deploy(self.view(), after.view(), STACK, data, self.now, is_abandoned)
    }

    /// Deploys a Compose file, and lets time pass until the deploy has ended.
    pub(crate) fn deploy(&mut self, compose: &str) -> Outcome {
        self.submit(compose, Consent::default(), false).expect("the deploy is admitted");
        self.finish_deploy()
    }

    /// Lets time pass until the deploy that was submitted last has ended.
    pub(crate) fn finish_deploy(&mut self) -> Outcome {
        loop {
            self.settle();
            if let Some(outcome) = self.outcome() {
                return outcome;
            }
            self.now = self.timers.next().expect("a deploy under way has a deadline");
            self.timers.fire(self.now, &mut self.dirty);
        }
    }

    /// The outcome of the last deploy, once it has ended.
    pub(crate) fn outcome(&self) -> Option<Outcome> {
        let stack = self.view().get::<Stack>(STACK).expect("the stack exists");
        Some(stack.status.ended.get(&stack.spec.wanted)?.outcome.clone())
    }

    /// Moves the clock in one step, and lets the swarm act on what has become due.
    pub(crate) fn pass(&mut self, time: Duration) {
        self.now = self.now.plus(time);
        self.timers.fire(self.now, &mut self.dirty);
        self.settle();
    }

    /// Fails the task of a service with one replica, and lets time pass until the next one runs.
    pub(crate) fn crash(&mut self, name: &str) {
        let service = self.view().find_service(&format!("{STACK}_{name}")).expect("the service exists").id.clone();
        let running = |view: &View| Some(view.tasks_of_service(&service).find(|task| view.is_up(task))?.id.clone());
        let task_id = running(self.view()).expect("a task runs");
        let status = TaskStatus { state: TaskState::Failed, at: self.now, ..TaskStatus::default() };
        self.commit(vec![Change::SetTaskStatus(vec![TaskReport { task_id, status }])]);
        self.settle();
        while running(self.view()).is_none() {
            self.now = self.timers.next().expect("the restart has a time");
            self.timers.fire(self.now, &mut self.dirty);
            self.settle();
        }
    }

    /// Lets the restart delays pass.
    pub(crate) fn rest(&mut self) {
        for _ in 0..3 {
            self.settle();
            self.now = self.now.plus(Duration::from_mins(10));
            self.dirty.mark_all();
        }
        self.settle();
    }

    /// Runs the leader and the hosts until none has anything to do at this instant.
    pub(crate) fn settle(&mut self) {
        while !self.dirty.is_empty() {
            let mut ctx = Ctx { now: self.now, steady_since: Timestamp::ZERO, ids: &mut self.ids };
            let dirty = self.dirty.take();
            let mut decision = Decision::default();
            self.leaders_allocations +=
                allocation_counter::measure(|| decision = tick(self.store.read(), &dirty, &mut ctx)).count_total;
            assert_eq!(decision.faults, [].into());
            self.timers.update(&decision.timers, &dirty);
            self.commit(decision.changes);
            self.obey();
        }
    }

    /// Every host that is up reports what its assignments ask for.
    fn obey(&mut self) {
        let view = self.store.view();
        let mut assigner = Assigner::new(&view);
        let mut changes = Vec::new();
        for node in view.nodes().filter(|node| !view.is_down(&node.id)) {
            let (name, set) = (node.id.as_str(), assigner.assignments(&node.id));
            let images = HostImages::of(&set.images, |_| Some(ImageState::Present));
            if view.get::<HostImages>(name).map(|stored| stored.spec) != Some(&images) {
                changes.push(view.put(Resource::new(name, images)));
            }
            let kept = set.volumes.iter().filter_map(|(name, order)| match order.kind {
                OrderKind::Keep { epoch, .. } => {
                    Some((name.clone(), LocalVolume { marker: Some(order.marker(epoch)), ..LocalVolume::default() }))
                }
                _ => None,
            });
            let found = answer(&set.searches, |_| SearchOutcome::Nothing);
            let volumes = HostVolumes { volumes: BTreeMap::from_iter(kept), found, ..HostVolumes::default() };
            if view.get::<HostVolumes>(name).map(|stored| stored.spec) != Some(&volumes) {
                changes.push(view.put(Resource::new(name, volumes)));
            }
            let reports = Vec::from_iter(set.tasks.values().filter_map(|task| {
                let is_failing = self.failing_node.as_ref() == Some(&node.id);
                let image = &task.spec.container.image;
                let is_check = task.service_name.starts_with(&Loader::service_name("upgrade"));
                let exit_code = self.upgrade_check.filter(|_| is_check);
                let state = match task.desired_state {
                    _ if is_failing => TaskState::Failed,
                    TaskState::Running if exit_code == Some(0) => TaskState::Complete,
                    TaskState::Running if exit_code.is_some() => TaskState::Failed,
                    TaskState::Running | TaskState::Complete if image.starts_with("broken") => TaskState::Failed,
                    TaskState::Running if image.starts_with("one-shot") => TaskState::Complete,
                    TaskState::Complete if image.starts_with("slow-on-workers") && node.id != node_id(1) => {
                        TaskState::Running
                    }
                    TaskState::Running if self.stays_starting => TaskState::Starting,
                    desired => desired.min(TaskState::Shutdown),
                };
                let has_container = [crate::website::IMAGE, "mariadb", "own-db"].iter().any(|it| image.starts_with(it));
                let container = (has_container || is_check).then(|| ContainerStatus {
                    pid: 1,
                    exit_code: exit_code.unwrap_or_default(),
                    container_id: task.id.to_string(),
                    exposed_port: Some(crate::website::EXPOSED_PORT),
                    ..ContainerStatus::default()
                });
                let status = TaskStatus { state, at: self.now, container, ..TaskStatus::default() };
                let is_due = !task.status.state.is_terminal() && task.status.state < state;
                is_due.then(|| TaskReport { task_id: task.id.clone(), status })
            }));
            changes.extend((!reports.is_empty()).then_some(Change::SetTaskStatus(reports)));
        }
        let sample =
            Sample { host: Usage { memory: self.used_memory as f64, ..Usage::default() }, ..Sample::default() };
        if sealed::awaiting_measurement(&view).is_some() {
            changes.extend(sealed::measured(&view, &view.nodes().map(|it| (it.id.clone(), sample.clone())).collect()));
        }
        self.commit(changes);
    }
}
