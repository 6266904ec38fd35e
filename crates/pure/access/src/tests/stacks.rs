//! Tests of admitting deploys and rollbacks of stacks. No leader runs here, so the tests write the stack's services and
//! set the deploy's outcome by hand.

use skep_model::deploys::stack::request::{BlobRequest, ServiceRequest, StackRequest};
use skep_model::deploys::stack::{Condition, Content, Ended, Failure, Gate, Origin, Outcome, Phase, Rollout, Stack};
use skep_model::networking::network::ENCRYPTED_OPTION;
use skep_model::resource::Resource;
use skep_model::services::service::{EndpointSpec, Mode, PortConfig, UpdateState, UpdateStatus};
use skep_model::services::task::{FileTarget, TaskState, TaskStatus};
use skep_model::{MAX_BATCH_BYTES, ServiceId, TaskId};
use skep_store::{NewTask, Refused};

use super::*;
use crate::{Deployment, StackRollback, WantedRevision, guard_rollbacks, stack_basis};

pub(super) fn service_request(name: &str, image: &str) -> ServiceRequest {
    let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
    spec.task.container.image = image.into();
    attach(&mut spec, "shop_default");
    ServiceRequest { spec, ..ServiceRequest::default() }
}

pub(super) fn content_of(text: &str) -> BlobRequest {
    BlobRequest { data: SecretBytes(text.into()), ..BlobRequest::default() }
}

/// A database with a password, a migration, and a web service that waits for it.
pub(super) fn shop(edit: impl FnOnce(&mut StackRequest)) -> StackRequest {
    let gate = |service: &str, condition| vec![Gate { service: service.into(), condition, restarts: false }];
    let mut db = service_request("shop_db", "registry.test/db:1");
    db.secrets.push(("shop_password".into(), FileTarget { name: "password".into(), ..FileTarget::default() }));
    let mut migrate = service_request("shop_migrate", "registry.test/tools:1");
    migrate.spec.mode = Mode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    migrate.gates = gate("shop_db", Condition::Healthy);
    let web = ServiceRequest {
        gates: gate("shop_migrate", Condition::Completed),
        ..service_request("shop_web", "registry.test/web:1")
    };
    let mut requested = StackRequest {
        name: "shop".into(),
        services: [db, migrate, web].into_iter().map(|service| (service.spec.name.clone(), service)).collect(),
        networks: vec![NetworkSpec { name: "shop_default".into(), driver: "overlay".into(), ..NetworkSpec::default() }],
        secrets: [("shop_password".into(), content_of("one"))].into(),
        ..StackRequest::default()
    };
    edit(&mut requested);
    requested
}

pub(super) fn spec_in<'a>(requested: &'a mut StackRequest, name: &str) -> &'a mut ServiceSpec {
    &mut requested.services.get_mut(name).unwrap().spec
}

pub(super) fn shop_with_web(image: &str) -> StackRequest {
    shop(|requested| spec_in(requested, "shop_web").task.container.image = image.into())
}

pub(super) fn deploying(requested: StackRequest) -> Intent {
    Intent::Deploy(Box::new(Deployment::new(requested, "ada")))
}

pub(super) fn rolling_back(stack: &str, to: Option<u64>) -> Intent {
    Intent::RollBackStack(StackRollback { stack: stack.into(), to, ..StackRollback::default() })
}

fn publish(spec: &mut ServiceSpec, published_port: u16) {
    let ports = vec![PortConfig { target_port: 80, published_port, ..PortConfig::default() }];
    spec.endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
}

#[track_caller]
pub(super) fn refusal(result: Result<Admitted, Denied>) -> String {
    match result {
        Err(
            Denied::BadRequest(text)
            | Denied::MissingImage(text)
            | Denied::Invalid(text)
            | Denied::Store(Refused::NameConflict(text)),
        ) => text,
        Err(other) => panic!("refused for another reason: {other:?}"),
        Ok(_) => panic!("admitted"),
    }
}

pub(super) fn failure() -> Failure {
    Failure { service: String::new(), task: None, reason: String::new() }
}

impl Swarm {
    pub(super) fn wanted(&self, stack: &str) -> Content {
        let number = self.view().get::<Stack>(stack).unwrap().spec.wanted;
        self.view().revision(stack, number).unwrap().content.clone()
    }

    /// Gives the service a task that has ended in this state.
    fn end_task(&mut self, name: &str, slot: u64, state: TaskState) {
        let service = self.service(name);
        let task_id = TaskId::from_bits(self.index.into());
        let task = NewTask {
            is_on_probation: false,
            id: task_id.clone(),
            service_id: service.id.clone(),
            spec_version: service.spec_version,
            slot: Some(slot),
            node_id: None,
            desired_state: TaskState::Running,
            state: TaskState::New,
            message: String::new(),
            networks: Vec::new(),
            start_after: None,
            replaces: None,
            restart: false,
            generic: Vec::new(),
            job_iteration: None,
        };
        let status = TaskStatus { state, ..TaskStatus::default() };
        let changes = vec![
            Change::CreateTask(Box::new(task)),
            Change::SetTaskState { task_id: task_id.clone(), status },
            Change::SetTaskDesired { task_id, desired_state: TaskState::Shutdown },
        ];
        self.apply(&Batch::new(Timestamp::ZERO, changes)).unwrap();
    }

    /// Writes the specs that differ, completes the jobs among them, and returns their names.
    pub(super) fn write_services(&mut self, content: &Content) -> Vec<String> {
        let mut written = Vec::new();
        for (name, entry) in &content.services {
            let spec = entry.spec.clone();
            let change = match self.view().find_service(name) {
                Ok(live) if live.spec == spec => continue,
                Ok(live) => Change::SetServiceSpec { service_id: live.id.clone(), spec: Box::new(spec) },
                Err(_) => Change::CreateService(Box::new(Service::new(ServiceId::from_bits(self.index.into()), spec))),
            };
            self.apply(&Batch::new(Timestamp::ZERO, vec![change])).unwrap();
            if entry.spec.mode.is_job() {
                self.end_task(name, 0, TaskState::Complete);
            }
            written.push(name.clone());
        }
        written
    }

    /// Brings the stack to this content, and ends its wanted revision. Returns the services that it has written.
    pub(super) fn end_with(&mut self, stack: &str, content: &Content, outcome: Outcome) -> Vec<String> {
        let written = self.write_services(content);
        let surplus =
            self.view().services_of(stack).filter(|service| !content.services.contains_key(&service.spec.name));
        let mut changes =
            Vec::from_iter(surplus.map(|service| Change::RemoveService { service_id: service.id.clone() }));
        let stored = self.view().get::<Stack>(stack).unwrap();
        let mut status = stored.status.clone();
        status.ended.entry(stored.spec.wanted).or_insert(Ended { at: Timestamp::ZERO, outcome });
        changes.push(self.view().put(stored.with_status(status)));
        self.apply(&Batch::new(Timestamp::ZERO, changes)).unwrap();
        written
    }

    /// Returns the services that the intent changes.
    #[track_caller]
    pub(super) fn roll_out(&mut self, role: &str, intent: &Intent) -> Vec<String> {
        let revisions = self.ask(role, intent).unwrap().reply.revisions;
        let new = revisions.iter().filter(|revision| revision.is_new);
        new.flat_map(|new| self.end_with(&new.stack, &self.wanted(&new.stack), Outcome::Deployed)).collect()
    }

    pub(super) fn with_shop() -> Self {
        let mut swarm = Self::new();
        swarm.roll_out(ADMIN, &deploying(shop(|_| ())));
        swarm
    }

    fn enter(&mut self, phase: Phase) {
        let stored = self.view().get::<Stack>("shop").unwrap();
        let rollout =
            Rollout { revision: stored.spec.wanted, phase, since: Timestamp::ZERO, begun: Default::default() };
        let mut status = stored.status.clone();
        status.rollout = Some(rollout);
        let stack = Resource::with_status("shop", stored.spec.clone(), status);
        self.apply(&Batch::new(Timestamp::ZERO, vec![self.view().put(stack)])).unwrap();
    }

    fn origins(&self) -> Vec<Origin> {
        self.view().revisions("shop").iter().map(|revision| revision.origin.clone()).collect()
    }
}

const NOTHING: [&str; 0] = [];

#[test]
fn an_unchanged_deploy_writes_nothing_and_asks_no_registry() {
    let mut swarm = Swarm::new();
    let twins = || deploying(shop_with_web("registry.test/tools:1"));
    assert_eq!(swarm.roll_out(ADMIN, &twins()), ["shop_db", "shop_migrate", "shop_web"]);
    assert_eq!(swarm.resolved, ["registry.test/db:1", "registry.test/tools:1"]);
    swarm.pushes += 1;
    let again = swarm.ask(SHOP, &twins()).unwrap();
    assert_eq!(again.batch.changes, []);
    assert_eq!(again.reply.revisions, [WantedRevision { stack: "shop".into(), number: 1, is_new: false }]);
    assert_eq!(swarm.resolved.len(), 2);

    let pull = Deployment { pull: true, ..Deployment::new(shop_with_web("registry.test/tools:1"), "ada") };
    assert_eq!(swarm.roll_out(ADMIN, &Intent::Deploy(Box::new(pull))).len(), 3);
    assert!(swarm.service("shop_db").spec.task.container.image.ends_with("01"));
}

#[test]
fn the_tag_of_a_failed_release_is_looked_up_again() {
    let mut swarm = Swarm::with_shop();
    let good = swarm.wanted("shop");
    swarm.ask(ADMIN, &deploying(shop_with_web("registry.test/web:2"))).unwrap();
    swarm.end_with("shop", &good, Outcome::TakenBack { failure: failure(), migrations: Vec::new() });
    swarm.pushes = 7;
    swarm.roll_out(ADMIN, &deploying(shop_with_web("registry.test/web:2")));
    assert!(swarm.service("shop_web").spec.task.container.image.ends_with("07"));
}

#[test]
fn the_same_file_is_deployed_again_after_a_revision_that_did_not_end_well() {
    let rolled_back = Outcome::TakenBack { failure: failure(), migrations: Vec::new() };
    for outcome in [rolled_back, Outcome::Interrupted, Outcome::NotRestored { failure: failure(), left: Vec::new() }] {
        let mut swarm = Swarm::with_shop();
        let good = swarm.wanted("shop");
        swarm.ask(ADMIN, &deploying(shop_with_web("registry.test/web:2"))).unwrap();
        swarm.end_with("shop", &good, outcome);
        assert_eq!(swarm.roll_out(ADMIN, &deploying(shop(|_| ()))), NOTHING);
        assert_eq!(swarm.view().last_good("shop").unwrap().number, 3);
    }
}

#[test]
fn the_same_file_starts_again_what_has_failed_for_good_and_a_rollback_leaves_a_failed_job_out() {
    let mut swarm = Swarm::with_shop();
    for name in ["shop_db", "shop_migrate"] {
        swarm.end_task(name, 1, TaskState::Failed);
        assert_eq!(swarm.roll_out(ADMIN, &deploying(shop(|_| ()))), [name]);
    }
    swarm.end_task("shop_migrate", 1, TaskState::Failed);
    assert_eq!(swarm.roll_out(ADMIN, &rolling_back("shop", None)), NOTHING);
    let wanted = swarm.wanted("shop");
    assert!(!wanted.services.contains_key("shop_migrate") && wanted.services["shop_web"].gates.is_empty());
}

#[test]
fn a_rollback_leaves_out_a_migration_that_has_not_begun() {
    let mut swarm = Swarm::with_shop();
    swarm.roll_out(ADMIN, &deploying(shop_with_web("registry.test/web:2")));
    let tasks = swarm.view().tasks().map(|task| Change::RemoveTask { task_id: task.id.clone() });
    swarm.apply(&Batch::new(Timestamp::ZERO, tasks.collect())).unwrap();
    swarm.ask(ADMIN, &rolling_back("shop", None)).unwrap();
    assert!(!swarm.wanted("shop").services.contains_key("shop_migrate"));
}

#[test]
fn a_migration_runs_once_for_each_change_of_a_service_that_awaits_it() {
    let mut swarm = Swarm::with_shop();
    let scaled = shop(|requested| spec_in(requested, "shop_web").mode = Mode::Replicated { replicas: 3 });
    assert_eq!(swarm.roll_out(ADMIN, &deploying(scaled)), ["shop_web"]);

    let release = deploying(shop_with_web("registry.test/web:2"));
    swarm.ask(ADMIN, &release).unwrap();
    assert_eq!(swarm.ask(ADMIN, &release).unwrap().batch.changes, []);
    let mut first_part = swarm.wanted("shop");
    first_part.services.remove("shop_web");
    assert_eq!(swarm.write_services(&first_part), ["shop_migrate"]);
    assert_eq!(swarm.ask(ADMIN, &release).unwrap().batch.changes, []);

    let mut superseding = shop_with_web("registry.test/web:2");
    spec_in(&mut superseding, "shop_db").labels.insert("tier".into(), "data".into());
    assert_eq!(swarm.roll_out(ADMIN, &deploying(superseding)), ["shop_db", "shop_web"]);
}

#[test]
fn new_credentials_do_not_run_a_job_again() {
    let mut swarm = Swarm::with_shop();
    let credentials = [("registry.test".to_owned(), SecretBytes(b"login".to_vec()))].into();
    let deployment = Deployment { credentials, ..Deployment::new(shop(|_| ()), "ada") };
    assert_eq!(swarm.roll_out(ADMIN, &Intent::Deploy(Box::new(deployment))), ["shop_db", "shop_web"]);
    swarm.roll_out(ADMIN, &deploying(shop_with_web("registry.test/web:2")));
    assert!(swarm.service("shop_web").spec.task.container.pull_auth.is_some());
    swarm.roll_out(ADMIN, &deploying(shop_with_web("registry.test/other:1")));
    assert_eq!(swarm.service("shop_web").spec.task.container.pull_auth, None);
}

#[test]
fn a_service_restarts_with_a_dependency_that_asks_for_it() {
    let with_db = |image: &str| {
        deploying(shop(|requested| {
            spec_in(requested, "shop_db").task.container.image = image.into();
            let gate = Gate { service: "shop_db".into(), condition: Condition::Healthy, restarts: true };
            requested.services.get_mut("shop_web").unwrap().gates.push(gate);
        }))
    };
    let mut swarm = Swarm::with_shop();
    assert_eq!(swarm.roll_out(ADMIN, &with_db("registry.test/db:1")), NOTHING);
    assert_eq!(swarm.roll_out(ADMIN, &with_db("registry.test/db:2")), ["shop_db", "shop_web"]);
    assert_eq!(swarm.roll_out(ADMIN, &with_db("registry.test/db:2")), NOTHING);
}

#[test]
fn a_scaled_count_stays_until_the_file_changes_it_and_other_edits_are_overwritten() {
    let mut swarm = Swarm::with_shop();
    swarm.update(SHOP, "shop_web", |spec| spec.mode = Mode::Replicated { replicas: 5 }).unwrap();
    assert_eq!(swarm.ask(ADMIN, &deploying(shop(|_| ()))).unwrap().batch.changes, []);
    swarm.update(SHOP, "shop_db", |spec| spec.task.container.env.push("DEBUG=1".into())).unwrap();
    assert_eq!(swarm.roll_out(ADMIN, &deploying(shop(|_| ()))), ["shop_db"]);
    assert_eq!(swarm.origins(), [Origin::Files, Origin::Found, Origin::Files]);

    swarm.roll_out(ADMIN, &deploying(shop_with_web("registry.test/web:2")));
    assert_eq!(swarm.service("shop_web").spec.mode, Mode::Replicated { replicas: 5 });
    swarm.roll_out(
        ADMIN,
        &deploying(shop(|requested| spec_in(requested, "shop_web").mode = Mode::Replicated { replicas: 2 })),
    );
    assert_eq!(swarm.service("shop_web").spec.mode, Mode::Replicated { replicas: 2 });
}

#[test]
fn of_two_deploys_from_one_plan_the_second_is_refused() {
    let mut swarm = Swarm::with_shop();
    let from = |basis: &str, image: &str| {
        Intent::Deploy(Box::new(Deployment { basis: basis.into(), ..Deployment::new(shop_with_web(image), "ada") }))
    };
    let basis = stack_basis(swarm.view(), "shop");
    swarm.roll_out(ADMIN, &from(&basis, "registry.test/web:2"));
    assert!(refusal(swarm.ask(ADMIN, &from(&basis, "registry.test/web:3"))).contains("has changed since this plan"));
    for replicas in [2, 3] {
        let basis = stack_basis(swarm.view(), "shop");
        swarm.update(ADMIN, "shop_web", |spec| spec.mode = Mode::Replicated { replicas }).unwrap();
        refusal(swarm.ask(ADMIN, &from(&basis, "registry.test/web:3")));
    }
}

#[test]
fn a_stack_of_the_stock_cli_is_taken_over_with_its_tasks_network_and_secret() {
    let mut swarm = Swarm::new();
    let stock = web("shop", |spec| {
        spec.task.container.image = format!("registry.test/web:1@sha256:{}", "b".repeat(64));
        attach(spec, "shop_net");
        let secret_id = swarm.view().find_secret("shop_key").unwrap().id.clone();
        let file = FileTarget { name: "key".into(), ..FileTarget::default() };
        spec.task.container.secrets.push(skep_model::services::task::SecretReference {
            secret_id,
            secret_name: "shop_key".into(),
            file,
        });
    });
    swarm.deploy(ADMIN, stock).unwrap();
    let mut service = service_request("shop_web", "registry.test/web:1");
    service.spec.task.networks[0].target = "shop_net".into();
    service.spec.task.container.extras =
        skep_model::services::extras::Extras { patient_start: true, ..Default::default() }.into_field();
    service.secrets.push(("shop_key".into(), FileTarget { name: "key".into(), ..FileTarget::default() }));
    let requested = StackRequest {
        name: "shop".into(),
        services: [("shop_web".into(), service)].into(),
        networks: vec![NetworkSpec { name: "shop_net".into(), attachable: true, ..NetworkSpec::default() }],
        secrets: [("shop_key".into(), content_of("text"))].into(),
        ..StackRequest::default()
    };
    assert_eq!(swarm.roll_out(SHOP, &deploying(requested)), NOTHING);
    assert_eq!(swarm.origins(), [Origin::Found, Origin::Files]);
    assert_eq!((swarm.view().networks().count(), swarm.view().secrets().count()), (4, 2));
}

#[test]
fn whatever_the_leader_could_not_write_is_refused_before_any_write() {
    let mut swarm = Swarm::with_shop();
    swarm.deploy(ADMIN, web("bank", |spec| publish(spec, 8080))).unwrap();
    let mut post = StackRequest { name: "post".into(), ..StackRequest::default() };
    let mut mail = service_request("post_mail", "registry.test/mail:1");
    publish(&mut mail.spec, 25);
    post.services.insert("post_mail".into(), mail);
    swarm.ask(ADMIN, &deploying(post)).unwrap();
    type Edit = fn(&mut StackRequest);
    let cases: [(Edit, &str); 13] = [
        (
            |requested| publish(spec_in(requested, "shop_web"), 8080),
            "8080/tcp, because the service bank_web of the stack bank",
        ),
        (|requested| publish(spec_in(requested, "shop_web"), 25), "the service post_mail"),
        (|requested| publish(spec_in(requested, "shop_web"), 443), "skep's proxy"),
        (
            |requested| ["shop_web", "shop_db"].iter().for_each(|name| publish(spec_in(requested, name), 81)),
            "the service shop_db",
        ),
        (
            |requested| _ = requested.services.insert("Bank_web".into(), service_request("", "web")),
            "the name Bank_web is taken",
        ),
        (
            |requested| requested.networks[0].name = "bank_net".into(),
            "belongs to the stack bank: declare it with `external",
        ),
        (|requested| requested.networks[0].name = "mine".into(), "docker compose down"),
        (
            |requested| requested.networks[0].internal = true,
            "another `internal`, and a network cannot change: give it a new",
        ),
        (|requested| _ = requested.secrets.insert("bank_key".into(), content_of("text")), "the secret bank_key exists"),
        (
            |requested| requested.services.get_mut("shop_db").unwrap().secrets[0].0 = "absent".into(),
            "skep secret set absent",
        ),
        (
            |requested| spec_in(requested, "shop_web").task.container.image = "lost:1".into(),
            "shop_web: cannot find the image lost:1",
        ),
        (|requested| _ = requested.services.remove("shop_db"), "shop_migrate depends on shop_db"),
        (|requested| spec_in(requested, "shop_web").task.container.args.push("x".repeat(720_000)), "may take 700"),
    ];
    for (edit, text) in cases {
        let mut requested = shop(edit);
        // Two batches of uploads would come before the revision.
        requested.configs =
            (0..2).map(|number| (format!("shop_big{number}"), content_of(&"x".repeat(900_000)))).collect();
        let reason = refusal(swarm.admit(&caller(ADMIN), &deploying(requested)));
        assert!(reason.contains(text), "{reason}");
    }
}

#[test]
fn large_uploads_and_encrypted_networks_come_in_earlier_batches() {
    let mut swarm = Swarm::new();
    let intent = deploying(shop(|requested| {
        requested.configs =
            (0..3).map(|number| (format!("shop_big{number}"), content_of(&"x".repeat(900_000)))).collect();
        requested.networks[0].driver_options.insert(ENCRYPTED_OPTION.into(), String::new());
        requested.networks.push(NetworkSpec { name: "shop_back".into(), ..requested.networks[0].clone() });
    }));
    let mut batches = 0;
    while swarm.view().get::<Stack>("shop").is_none() {
        let admitted = swarm.admit(&caller(SHOP), &intent).unwrap();
        assert!(admitted.batch.encode().unwrap().len() <= MAX_BATCH_BYTES);
        assert_eq!(admitted.batch.needs().workers, Format::RESOURCES);
        swarm.apply(&admitted.batch).unwrap();
        assert_eq!(admitted.reply.is_partial, swarm.view().get::<Stack>("shop").is_none());
        batches += 1;
    }
    assert_eq!((batches, swarm.view().configs().count()), (4, 3));
    let keys = |name| swarm.view().find_network(name).unwrap().keys.clone().unwrap();
    assert_ne!(keys("shop_default"), keys("shop_back"));
}

#[test]
fn a_rollback_brings_back_networks_keeps_secrets_and_runs_no_job() {
    let mut swarm = Swarm::with_shop();
    let second = shop(|requested| {
        requested.secrets.insert("shop_password".into(), content_of("two"));
        requested.networks[0].name = "shop_new".into();
        requested.services.values_mut().for_each(|service| service.spec.task.networks[0].target = "shop_new".into());
    });
    swarm.roll_out(ADMIN, &deploying(second));
    let with_new_secret = swarm.service("shop_db").spec.task.container.clone();
    swarm.ask(ADMIN, &Intent::RemoveNetwork { reference: "shop_default".into() }).unwrap();
    let warnings = swarm.admit(&caller(SHOP), &rolling_back("shop", None)).unwrap().reply.warnings;
    assert!(warnings[0].contains("shop_migrate has made to the data stay"), "{warnings:?}");
    assert_eq!(swarm.roll_out(SHOP, &rolling_back("shop", None)), ["shop_db", "shop_web"]);
    let db = &swarm.service("shop_db").spec.task;
    assert_eq!(db.container, with_new_secret);
    assert_eq!(db.networks[0].target, swarm.view().find_network("shop_default").unwrap().id.as_str());
    assert_eq!(swarm.origins()[2], Origin::Rollback { to: 1 });
    assert!(refusal(swarm.ask(SHOP, &rolling_back("shop", Some(9)))).contains("no revision 9"));
}

#[test]
fn the_leader_and_a_user_cannot_overwrite_each_other() {
    let mut swarm = Swarm::with_shop();
    swarm.ask(ADMIN, &deploying(shop_with_web("registry.test/web:2"))).unwrap();
    swarm.enter(Phase::Applying);
    let spec = Box::new(swarm.wanted("shop").services["shop_web"].spec.clone());
    let service_id = swarm.service("shop_web").id.clone();
    let decided = Batch::new(Timestamp::ZERO, vec![Change::SetServiceSpec { service_id, spec }]);
    let mut guarded = decided.clone();
    guard_rollbacks(swarm.view(), &mut guarded).unwrap();
    let decided_deploy = swarm.admit(&caller(ADMIN), &deploying(shop_with_web("registry.test/web:3"))).unwrap();

    swarm.update(SHOP, "shop_db", |spec| spec.task.container.env.push("DEBUG=1".into())).unwrap();
    for late in [&guarded, &decided_deploy.batch] {
        assert!(matches!(swarm.apply(late), Err(Denied::Store(Refused::OutOfSequence))));
    }
    assert!(guard_rollbacks(swarm.view(), &mut decided.clone()).is_err());
    swarm.ask(ADMIN, &deploying(shop_with_web("registry.test/web:3"))).unwrap();
    assert!(guard_rollbacks(swarm.view(), &mut decided.clone()).is_err());
}

#[test]
fn an_edit_that_was_decided_before_the_first_deploy_is_decided_again() {
    let mut swarm = Swarm::new();
    let edit = swarm.admit(&caller(ADMIN), &swarm.deployment(web("shop", |spec| spec.name = "shop_x".into()))).unwrap();
    swarm.ask(ADMIN, &deploying(shop(|_| ()))).unwrap();
    assert!(matches!(swarm.apply(&edit.batch), Err(Denied::Store(Refused::OutOfSequence))));
}

#[test]
fn only_a_failed_deploy_may_roll_back_a_service_without_that_failure_action() {
    let mut swarm = Swarm::with_shop();
    swarm.ask(ADMIN, &deploying(shop_with_web("registry.test/web:2"))).unwrap();
    swarm.write_services(&swarm.wanted("shop"));
    let Intent::RollBackFailedUpdate { service_id, status } = swarm.failure("shop_web") else { unreachable!() };
    let rollback = Batch::new(Timestamp::ZERO, vec![Change::RollbackService { service_id, status, automatic: true }]);
    assert!(guard_rollbacks(swarm.view(), &mut rollback.clone()).is_err());
    swarm.enter(Phase::TakingBack { to: 1, failure: failure() });
    assert_eq!(guard_rollbacks(swarm.view(), &mut rollback.clone()).unwrap()[0].action, "service.rollback");
}

#[test]
fn a_stack_that_is_being_removed_takes_no_deploy_and_no_service() {
    let mut swarm = Swarm::new();
    swarm.deploy(ADMIN, web("shop", |_| ())).unwrap();
    let removal = swarm.ask(SHOP, &Intent::RemoveStack { name: "shop".into() }).unwrap();
    assert_eq!(removal.audit[0].action, "stack.remove");
    assert!(swarm.view().get::<Stack>("shop").unwrap().spec.is_removed);
    assert!(refusal(swarm.ask(ADMIN, &deploying(shop(|_| ())))).contains("is being removed"));
    assert!(refusal(swarm.deploy(ADMIN, web("shop", |_| ()))).contains("is being removed"));
    assert!(matches!(swarm.ask(ADMIN, &Intent::RemoveStack { name: "post".into() }), Err(Denied::Lookup(_))));
}

#[test]
fn an_external_volume_that_no_node_has_is_refused() {
    let mut swarm = Swarm::new();
    swarm.join("n1");
    let deploy = deploying(shop(|requested| requested.external_volumes = ["orders".into()].into()));
    assert!(swarm.admit(&caller("admin"), &deploy).is_ok(), "a node that has not reported may have it");
    swarm.report("n1", |_| {});
    assert!(refusal(swarm.ask("admin", &deploy)).contains("no node has the external volume orders"));
    swarm.report("n1", |report| drop(report.volumes.insert("orders".into(), Default::default())));
    assert!(swarm.ask("admin", &deploy).is_ok());
}

#[test]
fn a_stack_that_takes_the_dashboards_port_is_warned() {
    let mut swarm = Swarm::new();
    swarm.ask(ADMIN, &Intent::UpdateSettings([("dashboard.port".into(), Some("9443".into()))].into())).unwrap();
    let deploy = deploying(shop(|requested| publish(spec_in(requested, "shop_web"), 9443)));
    let is_warned = |swarm: &mut Swarm| {
        let warnings = swarm.admit(&caller("admin"), &deploy).unwrap().reply.warnings;
        warnings.iter().any(|warning| warning.starts_with("shop_web: the dashboard is off"))
    };
    assert!(!is_warned(&mut swarm), "without an account there is no dashboard");
    let account = Intent::CreateAccount { name: "ada".into(), role: caller(ADMIN).role, password_hash: "hash".into() };
    swarm.ask("admin", &account).unwrap();
    assert!(is_warned(&mut swarm));
}

#[test]
fn the_end_of_an_update_outdates_no_plan() {
    let mut swarm = Swarm::with_shop();
    swarm.update(ADMIN, "shop_web", |spec| spec.task.force_update += 1).unwrap();
    let basis = stack_basis(swarm.view(), "shop");
    let status = UpdateStatus {
        state: UpdateState::Completed,
        started_at: Timestamp::ZERO,
        completed_at: None,
        message: String::new(),
    };
    let change = Change::SetUpdateStatus { service_id: swarm.service("shop_web").id.clone(), status: Some(status) };
    swarm.apply(&Batch::new(Timestamp::ZERO, vec![change])).unwrap();
    assert_eq!(stack_basis(swarm.view(), "shop"), basis);
}
