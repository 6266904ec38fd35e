//! An in-memory swarm for tests. Request handling, admission, the store and the leader are real, and the fake hosts do
//! whatever they are told.

use std::net::Ipv4Addr;
use std::time::Duration;

use serde_json::Value;
use skep_access::kubernetes::User;
use skep_access::{Caller, Denied, Facts, Intent, admit};
use skep_control::{Ctx, Dirty, IdSource, SeededIds, membership, tick};
use skep_kubeapi::patch::PatchType;
use skep_kubeapi::{Status, decode};
use skep_model::admin::access::Role;
use skep_model::nodes::cluster;
use skep_model::nodes::node::{self, Availability, NodeDescription};
use skep_model::services::task::{Task, TaskState, TaskStatus};
use skep_model::worker::assignment::TaskReport;
use skep_model::{ClusterId, NodeId, Timestamp};
use skep_store::{Batch, Change, Format, Store, View};

use crate::changes::{self, ChangeLog};
use crate::custom;
use crate::json::Json;
use crate::kind::Scope;
use crate::read;
use crate::verbs::{self, Request, Validation, Verb};

const START: Timestamp = Timestamp::from_secs(1_800_000_000);

/// It has the nodes `node1` to `node3`, of which the first is a manager.
pub(crate) struct Cluster {
    store: Store,
    pub(crate) log: ChangeLog,
    ids: SeededIds,
    pub(crate) now: Timestamp,
    /// The sender of the next requests: at first an admin.
    pub(crate) user: User,
    /// Those of the last request.
    pub(crate) warnings: Vec<String>,
}

pub(crate) fn yaml(text: &str) -> Value {
    decode::body("application/yaml", text.as_bytes()).unwrap()
}

impl Cluster {
    pub(crate) fn new() -> Self {
        Self::in_format(Format::NEWEST)
    }

    pub(crate) fn in_format(format: Format) -> Self {
        let user = User::Person { name: "tester".into(), role: Role::Admin };
        let mut swarm = Self {
            store: Store::new(),
            log: ChangeLog::default(),
            ids: SeededIds(1),
            now: START,
            user,
            warnings: Vec::new(),
        };
        let founding = membership::found(cluster::Cluster::new(ClusterId::from_bits(1)), &mut swarm.ids);
        let first = Batch::new(START, [founding, vec![Change::Migrate]].concat()).needing(format);
        swarm.store.apply(1, 1, &first).unwrap();
        (1..=3).for_each(|number| swarm.add_node(number));
        let switch = [("kubernetes.enabled".to_owned(), Some("true".to_owned()))];
        swarm.ask(&Caller::OWNER, &Intent::UpdateSettings(switch.into())).unwrap();
        swarm.settle();
        swarm
    }

    pub(crate) fn add_node(&mut self, number: u8) {
        let (id, hostname) = (NodeId::from_bits(number.into()), format!("node{number}"));
        let role = if number == 1 { node::Role::Manager } else { node::Role::Worker };
        self.commit(Vec::from_iter(membership::admit(
            self.view(),
            &id,
            role,
            Availability::Active,
            &hostname,
            self.now,
        )));
        let description = NodeDescription {
            hostname,
            os: "linux".into(),
            architecture: "x86_64".into(),
            nano_cpus: 16_000_000_000,
            memory_bytes: 64 << 30,
            ..NodeDescription::default()
        };
        let address = Ipv4Addr::new(192, 0, 2, number).into();
        self.commit(membership::ready(self.view(), &id, &description, Some(address), self.now));
    }

    pub(crate) fn view(&self) -> &View {
        self.store.read()
    }

    /// The next requests come from a person with this role, such as `operator:shop`.
    pub(crate) fn act_as(&mut self, role: &str) {
        self.user = User::Person { name: "tester".into(), role: role.parse().unwrap() };
    }

    #[track_caller]
    pub(crate) fn commit(&mut self, changes: Vec<Change>) {
        self.store_batch(&Batch::new(self.now, changes)).unwrap();
    }

    fn store_batch(&mut self, batch: &Batch) -> Result<(), skep_store::Refused> {
        let index = self.view().index();
        let events = self.store.apply(index + 1, 1, batch)?;
        self.log.record(self.view(), Some(events.into()), self.now.since(START));
        if std::env::var_os("CHECK_CHANGES").is_some() {
            changes::assert_complete(&self.log, index);
        }
        Ok(())
    }

    /// Does what the leader does once all managers run this release.
    pub(crate) fn finish_upgrade(&mut self) {
        let batch = Batch::new(self.now, Vec::new()).needing(Format::NEWEST);
        self.store_batch(&batch).unwrap();
    }

    /// Takes an intent through admission control.
    pub(crate) fn ask(&mut self, caller: &Caller, intent: &Intent) -> Result<(), Denied> {
        let mut facts = Facts { now: self.now, id: self.ids.next_id(), ..Facts::default() };
        let batch = loop {
            match admit(self.view(), caller, intent, &facts) {
                Err(Denied::Lacks(skep_access::FactRequest::FindImagesOnNodes(images))) => {
                    facts.images_on_nodes.extend(images.into_iter().map(|query| (query.image, Default::default())));
                }
                Err(Denied::Lacks(skep_access::FactRequest::FindMeanings(queries))) => {
                    facts
                        .meanings
                        .extend(queries.into_iter().map(|query| (query.image, skep_access::Meaning::Unknown)));
                }
                // No home answers, so every volume with a home may have data.
                Err(Denied::Lacks(skep_access::FactRequest::SurveyVolume { name, query, .. })) => {
                    facts.surveys.insert((name, query), None);
                }
                decided => break decided?.batch,
            }
        };
        if !batch.changes.is_empty() {
            self.store_batch(&batch).map_err(Denied::Store)?;
        }
        Ok(())
    }

    /// `plural` may have a subresource, as in `deployments/scale`.
    pub(crate) fn request(&mut self, plural: &str, namespace: &str, name: &str, verb: Verb) -> Request {
        let (plural, subresource) = plural.split_once('/').unwrap_or((plural, ""));
        Request {
            resource: custom::by_plural(self.view(), plural).unwrap(),
            namespace: namespace.into(),
            name: name.into(),
            subresource: subresource.into(),
            verb,
            manager: "test".into(),
            force: true,
            validation: Validation::Strict,
            user: self.user.clone(),
            now: self.now,
            random: self.ids.next_id(),
        }
    }

    pub(crate) fn run(&mut self, request: &Request) -> Result<Value, Status> {
        let outcome = verbs::decide(self.view(), request)?;
        self.warnings.clone_from(&outcome.warnings);
        match outcome.intent.as_ref().map_or(Ok(()), |intent| self.ask(&request.user.caller(), intent)) {
            Ok(()) => Ok(outcome.answer(self.view())),
            Err(Denied::Forbidden(why)) => Err(Status::forbidden(request.resource, &request.name, &why)),
            Err(other) => Err(Status::bad_request(format!("{other:?}"))),
        }
    }

    pub(crate) fn send(&mut self, plural: &str, namespace: &str, name: &str, verb: Verb) -> Result<Value, Status> {
        let request = self.request(plural, namespace, name, verb);
        self.run(&request)
    }

    /// Applies YAML or JSON on the server's side, by default in the namespace `default`. Returns the last object.
    pub(crate) fn apply(&mut self, text: &str) -> Result<Value, Status> {
        let mut last = Value::Null;
        for object in text.split("\n---").filter(|part| !part.trim().is_empty()).map(yaml) {
            let resource = custom::by_kind(self.view(), object["apiVersion"].text(), object["kind"].text()).unwrap();
            let namespace = object["metadata"]["namespace"].as_str().unwrap_or("default");
            let request = self.request(
                resource.stored_as(),
                namespace,
                object.name(),
                Verb::Patch(PatchType::Apply, object.clone()),
            );
            last = self.run(&Request { resource, ..request })?;
        }
        Ok(last)
    }

    /// Sends a merge patch.
    pub(crate) fn patch(&mut self, plural: &str, namespace: &str, name: &str, patch: Value) -> Result<Value, Status> {
        self.send(plural, namespace, name, Verb::Patch(PatchType::Merge, patch))
    }

    pub(crate) fn delete(&mut self, plural: &str, namespace: &str, name: &str) -> Result<Value, Status> {
        self.send(plural, namespace, name, Verb::Delete(Value::Null))
    }

    pub(crate) fn get(&self, plural: &str, namespace: &str, name: &str) -> Result<Value, Status> {
        read::get(self.view(), custom::by_plural(self.view(), plural).unwrap(), namespace, name)
    }

    pub(crate) fn list(&self, plural: &str, namespace: &str) -> Vec<Value> {
        read::list(
            self.view(),
            custom::by_plural(self.view(), plural).unwrap(),
            Scope { namespace: Some(namespace), name: None },
        )
    }

    /// Lets the leader decide and sweep once. Returns whether it changed something.
    pub(crate) fn tick(&mut self) -> bool {
        let before = self.store.view();
        let changes =
            tick(&before, &Dirty::all(), &mut Ctx { now: self.now, steady_since: START, ids: &mut self.ids }).changes;
        if !changes.is_empty() {
            self.commit(changes);
        }
        if let Some((_, deletion)) = verbs::sweep(self.view(), self.now, START, &Default::default()) {
            self.ask(&Caller::OWNER, &deletion).unwrap();
        }
        self.view().index() > before.index()
    }

    /// Runs until nothing changes. Tasks start and stop as they are told, and a tenth of a second passes in each round.
    pub(crate) fn settle(&mut self) {
        self.settle_with(&|_| TaskState::Running);
    }

    /// `fate` gives the state that a task reaches when it is told to run.
    pub(crate) fn settle_with(&mut self, fate: &dyn Fn(&Task) -> TaskState) {
        for _ in 0..1000 {
            self.now = self.now.plus(Duration::from_millis(100));
            let has_decided = self.tick();
            let reports = Vec::from_iter(self.view().tasks().filter_map(|task| report(task, fate, self.now)));
            match reports.is_empty() {
                false => self.commit(vec![Change::SetTaskStatus(reports)]),
                true if has_decided => {}
                true => return,
            }
        }
        panic!("the swarm does not come to rest");
    }
}

fn report(task: &Task, fate: &dyn Fn(&Task) -> TaskState, at: Timestamp) -> Option<TaskReport> {
    let state = match task.desired_state {
        TaskState::Running | TaskState::Complete => fate(task),
        desired => desired.min(TaskState::Shutdown),
    };
    let is_on_host = (TaskState::Assigned..=TaskState::Running).contains(&task.status.state);
    let status = TaskStatus { state, at, ..TaskStatus::default() };
    (is_on_host && state > task.status.state).then(|| TaskReport { task_id: task.id.clone(), status })
}
